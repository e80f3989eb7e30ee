/** What the demo needs on this machine: an engine (a running one, or one started for the demo) and an image. */
import { execFileSync, spawn } from 'node:child_process';
import {
  cpSync,
  existsSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { waitFor } from './local-daemon.ts';
import type { Screen } from './screen.ts';

export const repositoryRoot = join(dirname(fileURLToPath(import.meta.url)), '..', '..', '..');
/** All files of the demo are in this directory. */
export const demoFolder = process.env.SHOAL_DEMO_FOLDER ?? '/tmp/shoal-demo';
export const imageName = 'shoal-demo';

export interface DemoEngine {
  readonly kind: 'docker' | 'simulated';
  /** Value of shoald's --engine. */
  readonly flag: string;
}

/** Makes each daemon simulate an engine in memory, so that nothing has to be installed or removed. */
export function simulatedEngine(): DemoEngine {
  return { kind: 'simulated', flag: 'simulated' };
}

/** An engine that takes longer than this is treated as hung. */
const engineTimeoutMs = 60_000;

function docker(socket: string, ...args: string[]): string {
  return execFileSync('docker', ['-H', `unix://${socket}`, ...args], {
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'pipe'],
    timeout: engineTimeoutMs,
    env: { ...process.env, DOCKER_BUILDKIT: '0' },
  });
}

function answers(socket: string): boolean {
  try {
    docker(socket, 'version', '--format', '{{.Server.Version}}');
    return true;
  } catch {
    return false;
  }
}

/** This file records the demo's engine, so that a later run can clean up after a killed run. */
const socketFile = join(demoFolder, 'engine-socket');

/** Returns this machine's engine, after building the demo's images on it. */
export async function findEngine(screen: Screen): Promise<DemoEngine> {
  const standard = '/var/run/docker.sock';
  const socket = answers(standard) ? standard : await startEngine(screen);
  mkdirSync(demoFolder, { recursive: true });
  writeFileSync(socketFile, socket);
  await screen.step('build the demo’s images (busybox and one page)', async () => buildImages(socket));
  return { kind: 'docker', flag: `unix://${socket}` };
}

/** Removes the demo's containers, networks and images, and also the engine if the demo started it. */
export async function releaseEngine(): Promise<void> {
  if (existsSync(socketFile)) {
    const socket = readFileSync(socketFile, 'utf8');
    try {
      removeContainers(socket);
      for (const tag of ['1', '2']) removeImage(socket, `${imageName}:${tag}`);
    } catch (error) {
      // If the demo started the engine, the error doesn't matter: the engine is removed with all its contents, even when it
      // hangs.
      if (!existsSync(pidFile)) throw error;
    }
  }
  await stopOwnEngine();
}

/** Removes the containers and networks of daemons that the demo killed and did not restart. Nothing else would remove them. */
function removeContainers(socket: string): void {
  const filters = ['1', '2'].flatMap((tag) => ['--filter', `ancestor=${imageName}:${tag}`]);
  const containers = docker(socket, 'ps', '-aq', ...filters)
    .split('\n')
    .filter(Boolean);
  if (containers.length > 0) docker(socket, 'rm', '-f', ...containers);
  const networks = docker(
    socket,
    'network',
    'ls',
    '-q',
    '--filter',
    'label=shoal.network.id',
    '--filter',
    'name=^app_',
  );
  for (const network of networks.split('\n').filter(Boolean)) docker(socket, 'network', 'rm', network);
}

function removeImage(socket: string, image: string): void {
  try {
    docker(socket, 'image', 'rm', '-f', image);
  } catch {
    // The image was never built, or something else uses it.
  }
}

function buildImages(socket: string): string {
  const context = join(demoFolder, 'image');
  mkdirSync(join(context, 'bin'), { recursive: true });
  mkdirSync(join(context, 'www'), { recursive: true });
  const busybox = ['/bin/busybox', '/usr/bin/busybox'].find((path) => existsSync(path));
  if (!busybox)
    throw new ShoalError(
      'failed-precondition',
      'busybox is missing. Run: sudo apt-get install busybox-static',
    );
  cpSync(busybox, join(context, 'bin', 'busybox'), { dereference: true });
  for (const applet of ['sh', 'httpd', 'wget', 'sleep', 'echo', 'cat', 'hostname']) {
    rmSync(join(context, 'bin', applet), { force: true });
    symlinkSync('busybox', join(context, 'bin', applet));
  }
  cpSync(join(repositoryRoot, 'deploy', 'demo', 'Dockerfile'), join(context, 'Dockerfile'));
  for (const version of ['1', '2']) {
    writeFileSync(join(context, 'www', 'index.html'), `Shoal demo, version ${version}\n`);
    docker(socket, 'build', '-q', '-t', `${imageName}:${version}`, context);
  }
  return `${imageName}:1 and :2`;
}

const engineFolder = join(demoFolder, 'engine');
const pidFile = join(engineFolder, 'pid');
/** The host's network state before the engine started, so that the engine's additions can be removed. */
const beforeFile = join(demoFolder, 'before.json');

interface NetworkState {
  readonly links: string[];
  readonly tables: string[];
  readonly forwarding: string;
}

function networkState(): NetworkState {
  const lines = (command: string, ...args: string[]): string[] => {
    try {
      return execFileSync(command, args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'ignore'] })
        .split('\n')
        .filter(Boolean);
    } catch {
      return [];
    }
  };
  return {
    links: lines('ip', '-br', 'link').map((line) => line.split(/[\s@]/)[0]!),
    tables: lines('nft', 'list', 'tables'),
    forwarding: readFileSync('/proc/sys/net/ipv4/ip_forward', 'utf8'),
  };
}

/** Starts a dedicated engine for the demo and returns its socket. The engine's changes to the host are undone when it stops. */
async function startEngine(screen: Screen): Promise<string> {
  if (process.getuid?.() !== 0) {
    throw new ShoalError(
      'permission-denied',
      'no Docker Engine answers at /var/run/docker.sock, and starting one needs root.\nRun: sudo npm run demo\nOr, without root and without an engine: npm run demo -- --simulate',
    );
  }
  const socket = join(engineFolder, 'docker.sock');
  await screen.step('start a Docker Engine, because none is running', async () => {
    mkdirSync(engineFolder, { recursive: true });
    writeFileSync(beforeFile, JSON.stringify(networkState()));
    const log = openSync(join(engineFolder, 'log'), 'a');
    const folders = ['--data-root', join(engineFolder, 'data'), '--exec-root', join(engineFolder, 'exec')];
    const args = ['-H', `unix://${socket}`, ...folders, '--pidfile', pidFile];
    spawn('dockerd', args, { stdio: ['ignore', log, log], detached: true }).unref();
    await waitFor(`the engine (its log is ${join(engineFolder, 'log')})`, 30_000, () => answers(socket));
  });
  return socket;
}

/** Whether the process is running. A zombie process counts as not running. */
function isAlive(pid: number): boolean {
  try {
    return !/^State:\s+Z/m.test(readFileSync(`/proc/${pid}/status`, 'utf8'));
  } catch {
    return false;
  }
}

/** Kills a hung engine and unmounts its file systems. It finds the processes whose command lines name the engine's directory. */
function killEngineProcesses(): void {
  for (const entry of readdirSync('/proc').filter((name) => /^\d+$/.test(name))) {
    try {
      if (readFileSync(`/proc/${entry}/cmdline`, 'utf8').includes(engineFolder))
        process.kill(Number(entry), 'SIGKILL');
    } catch {
      // The process has already exited.
    }
  }
  const mounts = readFileSync('/proc/self/mounts', 'utf8')
    .split('\n')
    .map((line) => line.split(' ')[1] ?? '')
    .filter((path) => path.startsWith(`${demoFolder}/`));
  for (const path of mounts.reverse()) run('umount', '-l', path);
}

/** Runs a cleanup command and ignores its failure, which only means that there was nothing to do. */
function run(command: string, ...args: string[]): void {
  try {
    execFileSync(command, args, { stdio: 'ignore' });
  } catch {
    // There was nothing to do.
  }
}

/** Stops the engine that was started for the demo, if any, and removes what it added to the host. */
async function stopOwnEngine(): Promise<void> {
  if (!existsSync(pidFile) || !existsSync(beforeFile)) return;
  const pid = Number(readFileSync(pidFile, 'utf8'));
  const before = JSON.parse(readFileSync(beforeFile, 'utf8')) as NetworkState;
  if (isAlive(pid)) process.kill(pid, 'SIGTERM');
  await waitFor('the engine to stop', 20_000, () => !isAlive(pid)).catch(() => undefined);
  killEngineProcesses();
  const after = networkState();
  for (const link of after.links) if (!before.links.includes(link)) run('ip', 'link', 'del', link);
  for (const table of after.tables)
    if (!before.tables.includes(table)) run('nft', 'delete', ...table.split(' '));
  writeFileSync('/proc/sys/net/ipv4/ip_forward', before.forwarding);
}
