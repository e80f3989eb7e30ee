/** The user of `bench -- commands`, with a workstation, both clusters, and the servers that some commands need. */
import { appendFileSync, cpSync, mkdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { writeFiles } from '../../cli/compose/project-folder.ts';
import { Workstation } from '../../lab/clients/workstation.ts';
import { waitForNodes } from '../../lab/cluster.ts';
import { pushImage, startLabRegistry } from '../../lab/images/registry.ts';
import { type Lab, type LabHost, repositoryRoot } from '../../lab/lab.ts';
import { registry as loopbackServer, startRegistry } from '../../lab/maintenance/registry.ts';
import { startLabPebble } from '../../lab/routes/routes-lab.ts';
import { MeasuredCluster, type Side } from '../measured-cluster.ts';
import type { Step } from './steps.ts';

export type Link = 'socket' | 'ssh';
type Variables = Record<string, string>;

const roundTripMs = 30;
const site = 'shop.example.com';
const timer = join(repositoryRoot, 'test/bench/commands/timed.py');
const clusters = {
  ours: { program: 'shoal', variable: 'SHOAL_HOST', socket: 'shoalSocket', port: 2377 },
  peer: { program: 'docker', variable: 'DOCKER_HOST', socket: 'dockerSocket', port: 2387 },
} as const;

export class User {
  readonly #lab: Lab;
  readonly #laptop: Workstation;
  readonly #folder: string;
  readonly #sshAddresses = new Map<LabHost, string>();
  #servers: Variables = {};
  #runs = 0;

  private constructor(lab: Lab, laptop: Workstation) {
    this.#lab = lab;
    this.#laptop = laptop;
    this.#folder = join(laptop.home, 'shop');
  }

  /** Shoal runs on h1 and h2, and the peer on h3 and h4. */
  static async start(lab: Lab): Promise<User> {
    const user = new User(lab, await Workstation.on(lab, lab.host(5)));
    for (const side of ['ours', 'peer'] as const) {
      await new MeasuredCluster(side, lab, user.#hostsOf(side)).form(1);
      for (const host of user.#hostsOf(side))
        user.#sshAddresses.set(host, await slowSsh(user.#laptop, host, 2201 + lab.hosts.indexOf(host)));
    }
    return user;
  }

  #hostsOf(side: Side): LabHost[] {
    return side === 'ours' ? this.#lab.hosts.slice(0, 2) : this.#lab.hosts.slice(2, 4);
  }

  /** Adds a registry, an ACME server, a backup target, a webhook, and the manager's port for users. */
  async startServers(): Promise<void> {
    const lab = this.#lab;
    const manager = lab.host(1);
    const [registry, pebble] = await Promise.all([startLabRegistry(lab), startLabPebble(lab)]);
    cpSync(registry.users[0]!.dockerConfig, join(this.#laptop.home, '.docker'), { recursive: true });
    await lab.allow(80, 443, 2376);
    await lab.setName(site, ...this.#hostsOf('ours').map(({ address }) => address));
    await startRegistry(manager);
    await manager.killShoald('SIGTERM');
    await manager.startShoald({ flags: ['--host', 'tcp://0.0.0.0:2376'] });
    await waitForNodes(this.#hostsOf('ours'), 1);
    this.#servers = {
      IMAGE: await pushImage(registry, this.#laptop.host, 'busybox:lab'),
      SITE: site,
      TARGET: `/var/lib/${lab.name}/backups`,
      // This path answers any request with 200.
      WEBHOOK: `http://${loopbackServer}/v2/`,
      SWARM: `unix://${lab.host(3).dockerSocket}`,
    };
    mkdirSync(this.#servers.TARGET!);
    await manager.shoal('secret', 'create', 'backup', join(this.#folder, 'backup.env'));
    await manager.shoal(
      ...['swarm', 'update', '--backup-target', this.#servers.TARGET!, '--backup-secret', 'backup'],
      ...['--acme-agree', '--acme-email', 'admin@example.com', ...pebble.flags],
    );
  }

  write(files: Record<string, string>): void {
    writeFiles(this.#folder, files);
  }

  /** Empties the folder in which commands create files, and changes what is built. */
  beginRun(): void {
    this.#runs += 1;
    this.write({ 'data/run': String(this.#runs) });
    rmSync(join(this.#folder, 'out'), { recursive: true, force: true });
    mkdirSync(join(this.#folder, 'out'));
  }

  /** Shoal shows some progress only on a terminal. The peer gets a pipe, which spares it the drawing. */
  async time(side: Side, link: Link, step: Step): Promise<{ firstOutputMs: number; endMs: number }> {
    // Any change of the known hosts ends the sharing of a login.
    if (step.variant === 'new login') appendFileSync(join(this.#laptop.home, '.ssh/known_hosts'), '\n');
    const output = side === 'ours' ? 'terminal' : 'pipe';
    const times = await this.#run(side, link, step, ['python3', timer, output]);
    const [firstOutputMs, endMs] = times.split(' ').map(Number);
    return { firstOutputMs: firstOutputMs!, endMs: endMs! };
  }

  async count(side: Side, link: Link, step: Step): Promise<string> {
    const file = join(this.#laptop.home, 'trace');
    const strace = ['strace', '-f', '--seccomp-bpf', '-o', file, '-z', '-e', 'trace=execve,write,writev'];
    await this.#run(side, link, step, [...strace, '--string-limit=65536']);
    const lines = readFileSync(file, 'utf8').split('\n');
    // ssh writes only encrypted data, so no request counts twice.
    const requests = lines.flatMap((line) => line.match(/ \/\S* HTTP\/1\.1\\r/g) ?? []).length;
    const children = new Set(lines.flatMap((line) => /^(\d+) +execve/.exec(line)?.[1] ?? [])).size - 1;
    // The others read ssh's settings, or use a shared login.
    const logins = lines.filter((line) => /execve\("\S+\/ssh"(?!.*"(-G|-O|ProxyCommand=false)")/.test(line));
    return `${requests} requests, ${children} child processes, ${logins.length} logins`;
  }

  async #run(side: Side, link: Link, step: Step, wrapper: readonly string[]): Promise<string> {
    const variables = Object.entries(this.#variables(side, link)).map((pair) => pair.join('='));
    const script = `exec "$@" $CLI ${side === 'ours' ? step.words : step.peerWords}`;
    return (await this.#laptop.run('shop', 'env', ...variables, 'sh', '-c', script, '-', ...wrapper)).stdout;
  }

  #variables(side: Side, link: Link): Variables {
    const { program, variable, socket, port } = clusters[side];
    const [manager, worker] = this.#hostsOf(side) as [LabHost, LabHost];
    const urlOf = (host: LabHost) =>
      link === 'ssh' ? this.#sshAddresses.get(host)! : `unix://${host[socket]}`;
    return {
      ...this.#servers,
      // A moved volume leaves an old copy behind, which would refuse an import.
      VOLUME: `files${this.#runs}`,
      TERM: 'xterm',
      CLI: program,
      [variable]: urlOf(manager),
      MANAGER_ADDRESS: `${manager.address}:${port}`,
      WORKER: worker.name,
      WORKER_HOST: urlOf(worker),
      WORKER_ADDRESS: `${worker.address}:${port}`,
    };
  }
}

/** Returns the address of `server` over ssh, behind a relay that delays each packet. */
async function slowSsh(laptop: Workstation, server: LabHost, port: number): Promise<string> {
  const address = await laptop.authorizeAt(server);
  const program = fileURLToPath(new URL('./slow-link.js', import.meta.url));
  const relay = [process.execPath, program, port, server.address, roundTripMs].join(' ');
  await laptop.run('.', 'sh', '-c', `setsid ${relay} >/dev/null 2>&1 &`);
  const settings = [
    `Host ${server.name}`,
    'HostName 127.0.0.1',
    `Port ${port}`,
    `HostKeyAlias ${server.name}`,
  ];
  appendFileSync(join(laptop.home, '.ssh/config'), `${settings.join('\n')}\n`);
  return address;
}
