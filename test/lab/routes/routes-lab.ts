/** Sets up three managers with open ports 80 and 443, and uses curl on the switch as their client. */
import { join } from 'node:path';
import { formCluster } from '../cluster.ts';
import { Lab, type LabHost, waitFor } from '../lab.ts';
import { type Pebble, type PebbleOptions, startPebble } from './pebble.ts';

export const boundMs = 60_000;

export async function startRoutesLab(name: string): Promise<Lab> {
  const lab = await Lab.up(3, name);
  await lab.allow(80, 443);
  await formCluster(lab, 3);
  // A longer heartbeat period keeps nodes from being marked down while other tests load the machine.
  await lab.host(1).shoal('swarm', 'update', '--dispatcher-heartbeat', '15s');
  return lab;
}

/** A path in a directory that all hosts see, and that is removed with the lab. */
export function labFile(lab: Lab, name: string): string {
  return join('/var/lib', lab.name, name);
}

export function startLabPebble(
  lab: Lab,
  options: Pick<PebbleOptions, 'port' | 'lifetimeSeconds' | 'nameServer'> = {},
): Promise<Pebble> {
  return startPebble({
    folder: labFile(lab, `pebble${options.port ?? ''}`),
    onSwitch: (...command) => lab.script('exec', 'sw', ...command),
    ...options,
  });
}

export async function pointAtAllHosts(lab: Lab, name: string): Promise<void> {
  await lab.setName(name, ...lab.hosts.map(({ address }) => address));
}

/** Runs curl on the switch, and directs all its connections to `host`. Rejects on an HTTP error status. */
export async function curl(lab: Lab, host: LabHost, ...words: string[]): Promise<string> {
  const flags = ['-sSf', '--noproxy', '*', '-m', '10', '--connect-to', `::${host.address}:`];
  return (await lab.script('exec', 'sw', 'curl', ...flags, ...words)).stdout;
}

/** Returns the serial number of the certificate that `host` serves, after curl has verified it with `rootFile`. */
export async function serialAt(
  lab: Lab,
  host: LabHost,
  url: string,
  rootFile: string,
  ...flags: string[]
): Promise<string> {
  const certificates = await curl(
    lab,
    host,
    '--cacert',
    rootFile,
    ...flags,
    '-o',
    '/dev/null',
    '-w',
    '%{certs}',
    url,
  );
  return /^Serial Number:(.+)/m.exec(certificates)![1]!;
}

/** Waits until `probe` has returned something other than false for each host. */
export function onEachHost<T>(
  lab: Lab,
  what: string,
  probe: (host: LabHost) => Promise<T | false>,
): Promise<T[]> {
  return Promise.all(lab.hosts.map((host) => waitFor(`${what} on ${host.name}`, boundMs, () => probe(host))));
}
