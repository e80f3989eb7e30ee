/** Gives one host of the lab a wrong clock, a small disk or other faults, without changing the machine. */
import assert from 'node:assert/strict';
import { mkdirSync, renameSync, writeFileSync } from 'node:fs';
import { connect, createServer, type Server } from 'node:net';
import { join } from 'node:path';
import { clockFile } from '../fault-run/daemons.ts';
import type { Lab, LabHost } from '../lab.ts';

/** Sets the wall clock of a daemon that runs with `ownClock`. */
export function setClock(host: LabHost, offset: string): void {
  writeFileSync(`${clockFile(host)}.new`, offset);
  renameSync(`${clockFile(host)}.new`, clockFile(host));
}

export function engineDirectory(host: LabHost): string {
  return join(host.dataDir, '..', 'docker');
}

/** Returns the root directory of the engine's containerd, which stores the images on hosts in LAB_CONTAINERD_HOSTS. */
export function containerdDirectory(host: LabHost): string {
  return join(engineDirectory(host), 'containerd', 'daemon');
}

/** Restarts the engine with a disk of 100 MB for `directory`. */
export async function useSmallDisk(
  lab: Lab,
  host: LabHost,
  directory = engineDirectory(host),
): Promise<void> {
  await host.exec(
    'sh',
    '-c',
    'pid=$(cat /run/docker.pid); kill $pid; while kill -0 $pid; do sleep 0.1; done',
  );
  // The engine bind-mounts its directory on itself unless the directory is already a mount point. That bind mount would hide a disk that is mounted on a
  // subdirectory.
  if (directory !== engineDirectory(host))
    await host.exec('mount', '--bind', engineDirectory(host), engineDirectory(host));
  await host.exec('mount', '-t', 'tmpfs', '-o', 'size=100m', 'tmpfs', directory);
  await lab.script('start', host.name);
  await lab.script('busybox', 'busybox:lab');
}

/** Leaves 2 MB on the small disk of `directory`. Resolves with the function that frees the space again. */
export async function fillDisk(host: LabHost, directory: string): Promise<() => Promise<unknown>> {
  const { stdout } = await host.exec('df', '-k', '--output=size,avail', directory);
  const [sizeKb, freeKb] = stdout
    .match(/\d+(?=\s)/g)!
    .slice(-2)
    .map(Number);
  assert.equal(sizeKb, 100 * 1024, `${directory} is not on the disk of useSmallDisk`);
  await host.exec('fallocate', '-l', `${freeKb! - 2048}K`, join(directory, 'ballast'));
  return () => host.exec('rm', join(directory, 'ballast'));
}

/** Adds an image of random bytes. Resolves with its id. */
export async function addImage(host: LabHost, megabytes: number, tag = ''): Promise<string> {
  const write = `head -c ${megabytes * 2 ** 20 + 16} /dev/urandom > /run/content`;
  const load = `tar -C /run -c content | docker -H unix://${host.dockerSocket} import - ${tag}`;
  return (await host.exec('sh', '-c', `${write} && ${load}`)).stdout.trim();
}

/** Returns an environment in which `ip` behaves as if the kernel lacked the vxlan module. */
export function withoutVxlan(host: LabHost): string[] {
  const directory = join(host.dataDir, '..', 'programs');
  const path = '/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin';
  mkdirSync(directory, { recursive: true });
  const script = `#!/bin/sh\nPATH=${path}\nsed 's/type vxlan.*/type absent/' | ip "$@"\n`;
  writeFileSync(join(directory, 'ip'), script, { mode: 0o755 });
  return [`PATH=${directory}:${path}`];
}

/** Serves the host's engine at the socket `path`, and reports 19 as its major version. */
export function serveAsOldEngine(host: LabHost, path: string): Server {
  return createServer((client) => {
    const engine = connect(host.dockerSocket).setEncoding('latin1');
    client.pipe(engine);
    engine.on('data', (text: string) =>
      client.write(text.replace(/(?<="ServerVersion":")\d\d/, '19'), 'latin1'),
    );
    engine.on('error', () => {}).on('close', () => client.end());
    client.on('error', () => {}).on('close', () => engine.destroy());
  }).listen(path);
}
