/** Sets up the comparison: a LAN with DNS servers, the two clusters, and the stack that both run. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { realImage } from '../images/real-images.ts';
import { type Lab, repositoryRoot, waitFor } from '../lab.ts';
import { type ApiTask, ComparedCluster, statesOf } from './compared-cluster.ts';
import { dnsProgram } from './dns-programs.ts';

/** The addresses of two DNS servers: the hosts' resolv.conf names the first, and services pass the second to `--dns`. */
export const lanServers = { ofHosts: '10.77.0.2', ofService: '10.77.0.3' };

export const longAlias = ['a', 'b', 'c', 'd']
  .map((letter) => letter.repeat(63))
  .join('.')
  .slice(0, 253);

async function startLanServers(lab: Lab): Promise<void> {
  const addresses = Object.values(lanServers);
  for (const address of addresses)
    await lab.script('exec', 'sw', 'ip', 'addr', 'add', `${address}/24`, 'dev', 'br0');
  // This DNS server process exits when the lab is removed.
  const servers = spawn(lab.scriptPath, ['exec', 'sw', process.execPath, dnsProgram, 'serve', ...addresses], {
    env: lab.environment,
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  await once(servers.stdout, 'data', { signal: AbortSignal.timeout(60_000) });
  const settings = `nameserver ${lanServers.ofHosts}\nsearch corp.example\noptions timeout:3\n`;
  for (const host of lab.hosts) await host.exec('sh', '-c', 'printf %s "$0" >/etc/resolv.conf', settings);
}

/** Prepares h1 and h2 for a Docker Swarm, and h3 and h4 for a Shoal cluster. */
export async function prepareHosts(lab: Lab): Promise<[swarm: ComparedCluster, shoal: ComparedCluster]> {
  await startLanServers(lab);
  for (const name of ['glibc-client', 'musl-client'] as const)
    await lab.script('image', `${name}:lab`, await realImage(name));
  await Promise.all([lab.host(3).startShoald(), lab.host(4).startShoald()]);
  return [
    new ComparedCluster('swarm', lab, lab.host(1), lab.host(2)),
    new ComparedCluster('shoal', lab, lab.host(3), lab.host(4)),
  ];
}

export async function joinNodes(cluster: ComparedCluster): Promise<void> {
  const { first, second } = cluster.hosts;
  // Failure detection is not compared, and a busy machine must not make a node count as down.
  await cluster.docker('swarm', 'init', '--advertise-addr', first.address, '--dispatcher-heartbeat', '20s');
  const token = (await cluster.docker('swarm', 'join-token', '-q', 'worker')).stdout.trim();
  const flags = ['--token', token, '--advertise-addr', second.address];
  await cluster.dockerOn('second', 'swarm', 'join', ...flags, `${first.address}:2377`);
  for (const [role, { name }] of Object.entries(cluster.hosts)) {
    await waitFor(`node ${name}`, 60_000, () =>
      cluster.docker('node', 'update', '--label-add', `role=${role}`, name),
    );
  }
}

/** Writes a file for the docker CLI, and returns its path. */
export function inputFile(cluster: ComparedCluster, name: string, content: string | Buffer): string {
  const folder = join(cluster.hosts.first.dataDir, '..', 'comparison');
  mkdirSync(folder, { recursive: true });
  writeFileSync(join(folder, name), content);
  return join(folder, name);
}

/** Deploys stack.yml as `app`, and waits until its tasks run. */
export async function deployStack(cluster: ComparedCluster): Promise<void> {
  const template = readFileSync(join(repositoryRoot, 'test/lab/comparison/stack.yml'), 'utf8');
  const file = inputFile(cluster, 'stack.yml', template.replace(/\$\{LONG_ALIAS\}/, longAlias));
  await cluster.docker('stack', 'deploy', '--detach', '--resolve-image', 'never', '-c', file, 'app');
  await waitFor(`the tasks of the stack in ${cluster.kind}`, 180_000, async () => {
    const tasks = await cluster.api.get<ApiTask[]>('/tasks');
    const others = tasks.filter((task) => task.DesiredState === 'running' && task.Status.State !== 'running');
    if (others.length > 0) throw new Error(statesOf(others));
    return tasks.filter(({ Status }) => Status.State === 'running').length === 27;
  });
  await cluster.learnRoles();
}
