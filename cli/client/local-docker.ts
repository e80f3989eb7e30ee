/** The one adapter for the user's Docker. It runs the `docker` CLI, so contexts and DOCKER_HOST apply. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { stat } from 'node:fs/promises';
import { text } from 'node:stream/consumers';
import { isDigest } from '../../proto/images/cluster-images.ts';
import type { Platform } from '../../proto/objects/objects.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';

export interface LocalImage {
  /** It differs between image stores, so it is only for naming the image to the same engine. */
  readonly id: string;
  readonly platform: Platform;
  readonly variant: string;
  /** The digests of the uncompressed layers, as the image's configuration lists them. */
  readonly layers: readonly string[];
  /** The digest of the configuration. The containerd store does not always tell it. */
  readonly config: string | undefined;
  /** Whether the name may also stand for images of other platforms. */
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

/** The classic store's id is the digest of the configuration. The containerd store's drivers have other names. */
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

/** The image of an index for `platform`, such as `linux/arm64`. Undefined when it has none, or Docker is older than 28.1. */
export async function inspectPlatform(index: LocalImage, platform: string): Promise<LocalImage | undefined> {
  const { status, stdout } = await run(['image', 'inspect', `--platform=${platform}`, '--', index.id]);
  const image = status === 0 ? localImageOf(JSON.parse(stdout)[0]) : undefined;
  return image?.layers.length ? { ...image, id: index.id } : undefined;
}

/** The output of `docker save`. It fails instead of ending when Docker fails. A reader that stops early ends Docker. */
export async function* saveImage({ id }: LocalImage): AsyncGenerator<Buffer> {
  const { child, exited } = start(['image', 'save', '--', id]);
  try {
    yield* child.stdout;
    const { status, stderr } = await exited;
    if (status !== 0) throw new ShoalError('failed-precondition', `docker save failed: ${stderr}`);
  } finally {
    child.kill();
  }
}

/** The sizes of the image's layers, if the engine can push to this machine's 127.0.0.1. It never fails. */
export async function pushableSizes(image: LocalImage): Promise<readonly number[] | undefined> {
  const [isLocal, sizes] = await Promise.all([isEngineLocal(), layerSizes(image)]).catch(() => []);
  return isLocal ? sizes : undefined;
}

/** Whether the engine is root's on this machine. The sockets of a rootless engine and of Docker Desktop are the user's. */
async function isEngineLocal(): Promise<boolean> {
  if (process.platform !== 'linux') return false;
  const { stdout } = await run(['context', 'inspect', '--format={{.Endpoints.docker.Host}}']);
  // Older CLIs don't show DOCKER_HOST there.
  const hosts = [stdout.trim(), process.env.DOCKER_HOST || stdout.trim()];
  if (!hosts.every((host) => host.startsWith('unix://'))) return false;
  return (await stat(hosts[1]!.slice('unix://'.length))).uid === 0;
}

/** Steps of a build that add no layer. */
const settingStep =
  /(^|#\(nop\) +)(ARG|CMD|ENTRYPOINT|ENV|EXPOSE|HEALTHCHECK|LABEL|MAINTAINER|ONBUILD|SHELL|STOPSIGNAL|USER|VOLUME)\b/;

/** The bytes of each of the image's layers. It is an estimate, because the history does not say which steps have a layer. */
async function layerSizes({ id, layers }: LocalImage): Promise<number[]> {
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
 * Gives the image another name until `remove` is called or this process ends in any way. A shell outside of the terminal's
 * process group sets the name, and removes it when its input closes.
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

/** Runs `docker push`, whatever its result. If this process is killed, Docker ends at its next line of progress. */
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
      const message = `the docker CLI ${reason}, and images are read and built with it: see https://docs.docker.com/engine/install/`;
      reject(new ShoalError('failed-precondition', message, { cause }));
    });
  });
  const exited = Promise.all([status, text(child.stderr)]).then(([code, stderr]) => ({
    status: code,
    stderr: stderr.trim(),
  }));
  // It is not awaited when the reader has stopped early.
  exited.catch(() => {});
  return { child, exited };
}
