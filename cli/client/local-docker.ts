/** The only module that accesses the user's Docker. It runs the `docker` CLI, so contexts and DOCKER_HOST apply. */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { stat } from 'node:fs/promises';
import { text } from 'node:stream/consumers';
import { isDigest } from '../../proto/images/cluster-images.ts';
import type { Platform } from '../../proto/objects/objects.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { lendingTerminal } from './waiting-line.ts';

export interface LocalImage {
  /** The image's id. It depends on the image store, so it is valid only on the engine that reported it. */
  readonly id: string;
  readonly platform: Platform;
  readonly variant: string;
  /** The digests of the uncompressed layers, as the image's configuration lists them. */
  readonly layers: readonly string[];
  /** The digest of the image's configuration. The containerd image store does not always report it. */
  readonly config: string | undefined;
  /** Whether the name refers to an image index, which may include images for other platforms. */
  readonly isIndex: boolean;
}

/** The output of `docker image inspect`. */
export interface InspectedImage {
  readonly Id: string;
  readonly Os?: string;
  readonly Architecture?: string;
  readonly Variant?: string;
  readonly RootFS?: { readonly Layers?: readonly string[] | null };
  readonly GraphDriver?: { readonly Name?: string } | null;
  readonly Descriptor?: { readonly mediaType?: string; readonly annotations?: Record<string, string> } | null;
}

/** Storage drivers of the classic image store, where an image's id is its configuration's digest. The containerd store uses other names. */
const classicDrivers = ['overlay2', 'fuse-overlayfs', 'vfs', 'aufs', 'devicemapper'];

export function localImageOf(inspected: InspectedImage): LocalImage {
  const { Id, Os = '', Architecture = '', Variant = '', RootFS, GraphDriver, Descriptor } = inspected;
  const isClassic = !Descriptor && classicDrivers.includes(GraphDriver?.Name ?? '');
  const config = isClassic ? Id : Descriptor?.annotations?.['config.digest'];
  return {
    id: Id,
    platform: { OS: Os, Architecture },
    variant: Variant,
    layers: RootFS?.Layers ?? [],
    config: isDigest(config) ? config : undefined,
    isIndex: /index|list/.test(Descriptor?.mediaType ?? ''),
  };
}

/** Throws 'not-found' when the engine has no such image. */
export async function inspectImage(name: string): Promise<LocalImage> {
  const { status, stdout, stderr } = await run(['image', 'inspect', '--', name]);
  if (status === 0) return localImageOf(JSON.parse(stdout)[0]);
  if (!/no such (image|object)|image not known/i.test(stderr)) throw noEngine(stderr);
  throw new ShoalError(
    'not-found',
    `Docker on this machine has no image ${name}: build or pull it first. "docker image ls" lists its images`,
  );
}

/**
 * Returns the image for `platform`, such as `linux/arm64`, from an index. Returns undefined when the index lacks that platform or
 * Docker is older than 28.1.
 */
export async function inspectPlatform(index: LocalImage, platform: string): Promise<LocalImage | undefined> {
  const { status, stdout } = await run(['image', 'inspect', `--platform=${platform}`, '--', index.id]);
  const image = status === 0 ? localImageOf(JSON.parse(stdout)[0]) : undefined;
  return image?.layers.length ? { ...image, id: index.id, isIndex: true } : undefined;
}

/** Streams the output of `docker save`, and throws when Docker fails. If the reader stops early, the `docker` process is stopped. */
export async function* saveImage({ id, isIndex, platform, variant }: LocalImage): AsyncGenerator<Buffer> {
  const own = [platform.OS, platform.Architecture, variant].filter(Boolean).join('/');
  // Docker can't save an index whose image for the engine's platform was never pulled. Only Docker 28 and newer have the flag.
  const attempts = isIndex ? [[], [`--platform=${own}`]] : [[]];
  let firstError: string | undefined;
  for (const flags of attempts) {
    const { child, exited } = start(['image', 'save', ...flags, '--', id]);
    let hasOutput = false;
    try {
      for await (const bytes of child.stdout) {
        hasOutput = true;
        yield bytes;
      }
      const { status, stderr } = await exited;
      if (status === 0) return;
      firstError ??= stderr;
    } finally {
      child.kill();
    }
    if (hasOutput) break;
  }
  throw new ShoalError('failed-precondition', `docker save failed: ${firstError}`);
}

/** Runs `docker cp` with this process's streams against the API on `socket`. Resolves with its exit status. */
export async function copyFiles(socket: string, words: readonly string[]): Promise<number> {
  const env = Object.fromEntries(
    Object.entries(process.env).filter(([name]) => !/^DOCKER_(TLS|CONTEXT|API_VERSION)/.test(name)),
  );
  const child = spawn('docker', [`--host=unix://${socket}`, 'cp', ...words], { env, stdio: 'inherit' });
  const [status] = await lendingTerminal('Copying', () => once(child, 'close')).catch(() => {
    throw new ShoalError(
      'failed-precondition',
      'copying files needs the program docker on this machine: install the package docker-ce-cli or docker-cli',
    );
  });
  return status ?? 1;
}

/**
 * Whether the engine runs as root on this machine, and can therefore push to its 127.0.0.1. The sockets of a rootless engine and of Docker Desktop
 * belong to the user.
 */
export async function isEngineLocal(): Promise<boolean> {
  if (process.platform !== 'linux') return false;
  const { stdout } = await run(['context', 'inspect', '--format={{.Endpoints.docker.Host}}']);
  // Older docker CLIs don't reflect DOCKER_HOST in `context inspect`.
  const hosts = [stdout.trim(), process.env.DOCKER_HOST || stdout.trim()];
  if (!hosts.every((host) => host.startsWith('unix://'))) return false;
  return (await stat(hosts[1]!.slice('unix://'.length))).uid === 0;
}

/** Matches the build steps that add no layer. */
const settingStep =
  /(^|#\(nop\) +)(ARG|CMD|ENTRYPOINT|ENV|EXPOSE|HEALTHCHECK|LABEL|MAINTAINER|ONBUILD|SHELL|STOPSIGNAL|USER|VOLUME)\b/;

/** Estimates the size of each layer in bytes. The image's history does not say which build steps have a layer. */
export async function layerSizes({ id, layers }: LocalImage): Promise<number[]> {
  const flags = ['--human=false', '--no-trunc', '--format={{.Size}} {{json .CreatedBy}}'];
  const { status, stdout, stderr } = await run(['image', 'history', ...flags, '--', id]);
  if (status !== 0) throw noEngine(stderr);
  const newestFirst = [...stdout.matchAll(/^(\d+) "(.*)"$/gm)]
    .filter(([, size, step]) => size !== '0' || !settingStep.test(step!))
    .map(([, size]) => Number(size));
  const sizes = layers.map((_, at) => newestFirst[layers.length - 1 - at] ?? 0);
  return sizes.with(
    0,
    newestFirst.slice(layers.length - 1).reduce((a, b) => a + b, 0),
  );
}

/**
 * Tags the image until `remove` is called or this process exits for any reason. A helper shell outside the terminal's process group creates the tag, and
 * removes the tag when its standard input closes.
 */
export function temporaryTag({ id }: LocalImage, name: string) {
  const script = `trap '' HUP INT PIPE TERM
docker image tag -- "$1" "$2" || exit
echo; read -r _
docker image rm --no-prune -- "$2" >/dev/null`;
  const shell = spawn('sh', ['-c', script, 'sh', id, name], {
    stdio: ['pipe', 'pipe', 'ignore'],
    detached: true,
  });
  const ended = once(shell, 'close').then(
    () => false,
    () => false,
  );
  shell.stdin.on('error', () => {});
  return {
    isSet: Promise.race([once(shell.stdout, 'data').then(() => true), ended]),
    async remove(): Promise<void> {
      shell.stdin.end();
      await ended;
    },
  };
}

/** Runs `docker push` and ignores its result. If this process is killed, `docker` exits when it writes its next line of progress. */
export async function pushTag(name: string, signal: AbortSignal): Promise<void> {
  const { child, exited } = start(['image', 'push', '--', name]);
  child.stdout.resume();
  signal.addEventListener('abort', () => child.kill('SIGKILL'));
  await exited;
}

/** The platform that the engine runs without emulation. */
export async function enginePlatform(): Promise<Platform> {
  const { status, stdout, stderr } = await run(['version', '--format={{.Server.Os}}/{{.Server.Arch}}']);
  if (status !== 0) throw noEngine(stderr);
  const [OS = '', Architecture = ''] = stdout.trim().split('/');
  return { OS, Architecture };
}

export async function hasBuildx(): Promise<boolean> {
  return (await run(['buildx', 'version'])).status === 0;
}

function noEngine(stderr: string): ShoalError {
  return new ShoalError(
    'failed-precondition',
    `Docker on this machine can't be used: ${stderr}\nStart its engine, or select another engine with "docker context use" or DOCKER_HOST`,
  );
}

async function run(args: readonly string[]) {
  const { child, exited } = start(args);
  const [stdout, result] = await Promise.all([text(child.stdout), exited]);
  return { stdout, ...result };
}

function start(args: readonly string[]) {
  const child = spawn('docker', args, { stdio: ['ignore', 'pipe', 'pipe'] });
  const status = new Promise<number | null>((resolve, reject) => {
    child.once('close', resolve).once('error', (cause: NodeJS.ErrnoException) => {
      const reason = cause.code === 'ENOENT' ? 'is not installed' : `can't be started (${cause.message})`;
      const message = `the docker CLI ${reason}, but Shoal needs it to read and build images: see https://docs.docker.com/engine/install/`;
      reject(new ShoalError('failed-precondition', message, { cause }));
    });
  });
  const exited = Promise.all([status, text(child.stderr)]).then(([code, stderr]) => ({
    status: code,
    stderr: stderr.trim(),
  }));
  // docker may use ssh, which may ask for a password. The catch is for a reader that stops early, and never awaits `exited`.
  lendingTerminal('Working', () => exited).catch(() => {});
  return { child, exited };
}
