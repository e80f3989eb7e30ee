/** Runs scripts in the containers of a compared cluster, and turns their output into observations. */
import { idle } from '../requests.ts';
import type { ComparedCluster, Container, NodeRole, Observations } from './compared-cluster.ts';

/** Starts a service with these flags and an idle program, inspects its container, and removes the service. */
export async function withService(
  cluster: ComparedCluster,
  name: string,
  node: NodeRole,
  flags: string[],
  look: (container: Container) => Promise<Observations>,
  image = 'busybox:lab',
): Promise<Observations> {
  await cluster.create(name, node, ...flags, image, ...idle.slice(1));
  const container = await cluster.container(name, node);
  await cluster.taskIn(name, 'running');
  await cluster.learnRoles();
  const observations = await look(container);
  await cluster.docker('service', 'rm', name);
  return observations;
}

/** Returns the output of each script in the container. A single `docker exec` runs all scripts. */
export async function outputs(
  cluster: ComparedCluster,
  container: Container,
  scripts: Record<string, string>,
): Promise<Observations> {
  const separator = '--next--';
  const output = await cluster.run(container, Object.values(scripts).join(`\necho ${separator}\n`));
  const parts = output.split(separator).map((part) => cluster.withRoles(part.trim()));
  return Object.fromEntries(Object.keys(scripts).map((key, index) => [key, parts[index] ?? '']));
}

export async function merged(...parts: Promise<Observations>[]): Promise<Observations> {
  return Object.assign({}, ...(await Promise.all(parts)));
}

/** Returns the flags that attach a service to `network` in dnsrr mode, which needs no IPVS. */
export const on = (network: string): string[] => ['--network', network, '--endpoint-mode', 'dnsrr'];
export const succeeds = (command: string): string =>
  `if (${command}) >/dev/null 2>&1; then echo yes; else echo no; fi`;

/** Sorts the lines of results whose order is random in Docker Swarm too. */
export function sortedLines(observations: Observations): Observations {
  const entries = Object.entries(observations);
  return Object.fromEntries(entries.map(([key, text]) => [key, text.split('\n').sort().join('\n')]));
}
