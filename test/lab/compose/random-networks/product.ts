/** Deploys a pair under one product, puts servers into its containers, and reads its addresses from the engines and the kernel. */
import { type ChildProcess, execFile } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { Service } from '../../../../proto/objects/objects.ts';
import { contains, hostOf, parseAddress, parseSubnet } from '../../../../proto/syntax/ip-address.ts';
import { condaDockerFolder } from '../../../cli/compose/plugin.ts';
import { writeFiles } from '../../../cli/compose/project-folder.ts';
import { runWarm } from '../../../warm-client/warm-client.ts';
import { serveAll } from '../../clients/exchange.ts';
import { clientOf } from '../../cluster.ts';
import { type Lab, type LabHost, waitFor } from '../../lab.ts';
import { send } from '../random/engines.ts';
import {
  composeFileOf,
  idOf,
  linePorts,
  type Pair,
  type Project,
  privateNode,
  privateVariable,
  servicesOf,
  sharedNetwork,
  webPort,
} from './pairs.ts';
import type { Address, Container, Host, Layout, Source } from './probes.ts';

const limitMs = 180_000;

interface Running extends Container {
  readonly enter: readonly string[];
  readonly server: ChildProcess;
}

interface Listed {
  readonly Id: string;
  readonly Labels: Readonly<Record<string, string>>;
}

interface Attachment {
  readonly IPAddress: string;
  readonly GlobalIPv6Address: string;
}

interface EngineNetwork {
  readonly Name: string;
  readonly IPAM: { readonly Config: readonly { readonly Subnet: string }[] | null };
}

interface Link {
  readonly ifname: string;
  readonly addr_info: readonly { readonly local?: string }[];
}

async function fromEngine<T>(host: LabHost, path: string): Promise<T> {
  return JSON.parse(String((await send(host.dockerSocket, 'GET', path)).body));
}

export class Product {
  readonly #name: 'compose' | 'shoal';
  readonly #lab: Lab;
  readonly #pair: Pair;
  readonly #hosts: readonly LabHost[];
  readonly #privateHost: LabHost;
  readonly #running = new Map<string, Running>();

  constructor(name: 'compose' | 'shoal', lab: Lab, pair: Pair) {
    this.#name = name;
    this.#lab = lab;
    this.#pair = pair;
    this.#hosts = name === 'shoal' ? lab.hosts.slice(0, 3) : [lab.host(4)];
    this.#privateHost = this.#hosts.find((host) => host.name === privateNode) ?? this.#hosts[0]!;
  }

  /** Shoal's `up` waits until the ports listen, so the servers start meanwhile. */
  async up(): Promise<Layout> {
    const count = servicesOf(this.#pair).flatMap(({ nodes }) => nodes).length;
    const deploys = Promise.allSettled(this.#pair.map((project) => this.#call(project, 'up', '-d')));
    let failure: PromiseRejectedResult | undefined;
    const ended = deploys.then((results) => {
      failure = results.find((result) => result.status === 'rejected');
    });
    await waitFor(`the containers under ${this.#name}`, limitMs, async () => {
      await Promise.all(this.#hosts.map((host) => this.#startServers(host)));
      return this.#running.size === count || failure !== undefined;
    });
    await ended;
    if (failure) throw failure.reason;
    const virtual = this.#name === 'shoal' ? await this.#virtualAddresses() : [];
    const taken = virtual.flatMap(({ addresses }) => addresses.map(({ address }) => address));
    const hosts = await Promise.all(this.#hosts.map((host) => this.#addressesOf(host, taken)));
    return { hosts, containers: [...this.#running.values()], virtual };
  }

  async down(): Promise<void> {
    // A server would keep its container's network namespace alive.
    await Promise.all([...this.#running.values()].map(({ server }) => stop(server)));
    await Promise.all(this.#pair.map((project) => this.#call(project, 'down')));
  }

  /** Returns the arguments of lab.sh that enter the source's network namespace. */
  enter({ role, host, container }: Source): readonly string[] {
    const running = this.#running.values().find((one) => one === container);
    return running?.enter ?? ['exec', role === 'outside' ? 'sw' : host];
  }

  async #call(project: Project, ...words: string[]): Promise<void> {
    const cwd = join('/var/lib', this.#lab.name, this.#name, project.name);
    writeFiles(cwd, { 'compose.yaml': composeFileOf(project) });
    const env = {
      PATH: join('/var/lib', this.#lab.name, 'bin'),
      DOCKER_CONFIG: join(cwd, '.docker'),
      DOCKER_HOST: `unix://${this.#hosts[0]!.dockerSocket}`,
      SHOAL_HOST: `unix://${this.#hosts[0]!.shoalSocket}`,
      NO_COLOR: '1',
      [privateVariable]: this.#privateHost.secondAddress,
    };
    if (this.#name === 'compose') {
      await promisify(execFile)(composeProgram, words, { cwd, env, timeout: limitMs });
      return;
    }
    const { status, stdout, stderr } = await runWarm({ args: ['compose', ...words], cwd, env }, limitMs);
    if (status !== 0) throw new Error(`shoal compose ${words.join(' ')} has failed:\n${stdout}${stderr}`);
  }

  async #startServers(host: LabHost): Promise<void> {
    const listed = await fromEngine<Listed[]>(host, '/containers/json');
    const start = async ({ Id, Labels }: Listed) => {
      const service =
        Labels['com.docker.swarm.service.name'] ??
        `${Labels['com.docker.compose.project']}_${Labels['com.docker.compose.service']}`;
      if (this.#running.has(Id) || !servicesOf(this.#pair).map(idOf).includes(service)) return;
      const { State, NetworkSettings } = await fromEngine<{
        State: { Pid: number };
        NetworkSettings: { Networks: Record<string, Attachment> };
      }>(host, `/containers/${Id}/json`);
      const addresses = Object.entries(NetworkSettings.Networks).flatMap(([network, one]) =>
        [one.IPAddress, one.GlobalIPv6Address]
          .filter(Boolean)
          .map((address) => ({ address, place: this.#placeOf(network) })),
      );
      const enter = ['exec', host.name, 'nsenter', '-t', String(State.Pid), '-n'];
      const servers = [...linePorts, webPort].map((port) => ({
        name: `${service}:${port}`,
        port,
        isWeb: port === webPort,
      }));
      const server = await serveAll(this.#lab, enter, servers);
      this.#running.set(Id, { service, host: host.name, addresses, enter, server });
    };
    await Promise.all(listed.map(start));
  }

  /** On a node's engine, the name of a cluster's network may have a suffix. */
  #placeOf(network: string): string | undefined {
    const own = this.#pair.flatMap(({ name, networks }) => networks.map((one) => `${name}_${one.name}`));
    return [...own, sharedNetwork, 'bridge'].find((name) => name === network.split('.')[0]);
  }

  async #virtualAddresses(): Promise<Layout['virtual']> {
    const client = clientOf(this.#hosts[0]!);
    const networks = await client.get<{ Id: string; Name: string }[]>('/networks');
    const placeOf = (id: string) => this.#placeOf(networks.find(({ Id }) => Id === id)!.Name);
    return (await client.get<Service[]>('/services')).map(({ Spec, Endpoint }) => ({
      service: Spec.Name,
      addresses: (Endpoint.VirtualIPs ?? []).map(({ Addr, NetworkID }) => ({
        address: hostOf(Addr),
        place: placeOf(NetworkID),
      })),
    }));
  }

  async #addressesOf(host: LabHost, virtual: readonly string[]): Promise<Host> {
    const networks = await fromEngine<EngineNetwork[]>(host, '/networks');
    const links: Link[] = JSON.parse(
      (await host.exec('ip', '-j', 'address', 'show', 'scope', 'global')).stdout,
    );
    const outer: Address[] = [];
    const inner: Address[] = [];
    for (const { ifname, addr_info } of links)
      for (const { local: address } of addr_info) {
        if (!address || virtual.includes(address)) continue;
        const isPrivate = address === this.#privateHost.secondAddress;
        const network = networks.find(({ IPAM }) =>
          IPAM.Config?.some(({ Subnet }) => contains(parseSubnet(Subnet)!, parseAddress(address)!)),
        );
        if (ifname.startsWith('eth'))
          outer.push({ address, place: isPrivate ? 'the private LAN' : 'the LAN' });
        else inner.push({ address, place: network && this.#placeOf(network.Name) });
      }
    return { name: host.name, outer, inner };
  }
}

export const composeProgram = join(condaDockerFolder, 'docker-compose');

/** Ends a program that runs until its input is closed. */
export async function stop(program: ChildProcess): Promise<void> {
  if (program.exitCode !== null || program.signalCode !== null) return;
  program.stdin?.end();
  await once(program, 'exit');
}
