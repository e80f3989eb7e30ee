/** Ends this host's TCP connections to and from lost addresses. In: the addresses. Out: aborted sockets, and deleted conntrack entries. */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import pLimit from 'p-limit';
import { ignoring } from '../../../proto/runtime/errors.ts';
import {
  contains,
  hostOf,
  isIpv6,
  parseAddress,
  parseSubnet,
  type Subnet,
} from '../../../proto/syntax/ip-address.ts';
import type { Engine } from '../../engine/engine.ts';
import type { DesiredNetwork } from '../desired-state.ts';
import type { Kernel } from '../kernel/kernel.ts';
import { zoneOf } from '../nftables/client-address-rules.ts';
import {
  type Doomed,
  type EnteredFlow,
  enteredFlows,
  type Flow,
  forwardedFlows,
  normalAddress,
  socketFilters,
} from './sockets.ts';

export type ContainerFinder = Pick<Engine, 'addressesInUse' | 'containersAt' | 'inspect'>;

const namespacesAtOnce = 4;

/** `networks` are the networks of the `lost` addresses. Resolves with the number of sockets that were ended. It is safe to repeat. */
export async function endConnections(
  kernel: Kernel,
  engine: ContainerFinder | undefined,
  networks: readonly Pick<DesiredNetwork, 'subnets' | 'gateways' | 'isIngress'>[],
  lost: readonly string[],
): Promise<number> {
  const addresses = new Set(lost.map(normalAddress));
  // Without conntrack, the sockets that name a lost address can still be ended.
  const listed = trackedConnections(kernel, addresses);
  const listing = await listed.catch(() => '');
  const flows = forwardedFlows(listing).filter(({ task }) => addresses.has(task));
  const entered = enteredThrough(lost, networks, enteredFlows(listing));
  const doomed = (locals: readonly string[]) => ({
    addresses,
    flows,
    entered,
    locals: new Set(locals.map(normalAddress)),
  });
  // The host's sockets include those of all of HAProxy's workers, and of our own proxy.
  const gateways = networks.flatMap((network) => network.gateways.map(hostOf));
  const ofHost = await endSockets((words) => kernel.run('ss', words), doomed(gateways));
  const containers = engine ? await containersOf(engine, networks, flows) : [];
  const ofContainers = await pLimit(namespacesAtOnce).map(containers, async ({ id, endpoints }) => {
    const runningPid = async () => (await engine?.inspect(id).catch(ignoring('not-found')))?.pid;
    const pid = await runningPid();
    if (!pid) return 0;
    const ss = (words: string[]) => kernel.run('nsenter', [`--net=/proc/${pid}/ns/net`, 'ss', ...words]);
    return endSockets(ss, doomed(endpoints.flatMap((one) => one.addresses))).catch(async (error: unknown) =>
      (await runningPid()) === pid ? Promise.reject(error) : 0,
    );
  });
  // The entries go last, because a retry needs them. An outside client's next packet then reaches another task or a rule, and either resets it.
  await listed;
  const tasks = new Set(flows.map(({ task }) => task));
  const removals = [...tasks].map((task) => `conntrack -D -f ${familyOf(task)} -p tcp -r ${task}\n`);
  // conntrack exits with 1 when the entries are already gone.
  if (removals.length > 0) await kernel.run('sh', ['-s'], `${removals.join('')}true\n`);
  return ofContainers.reduce((sum, count) => sum + count, ofHost);
}

function familyOf(address: string): string {
  return isIpv6(address) ? 'ipv6' : 'ipv4';
}

/** Returns the flows that have entered through a node with a lost address. On another ingress network, its zone may stand for a node that works. */
export function enteredThrough(
  lost: readonly string[],
  networks: readonly Pick<DesiredNetwork, 'subnets' | 'isIngress'>[],
  flows: readonly EnteredFlow[],
): EnteredFlow[] {
  return networks
    .filter(({ isIngress }) => isIngress)
    .flatMap((network) => {
      const subnets = subnetsOfAll([network]);
      const zones = new Set(lost.filter((address) => !isIpv6(address) && isIn(subnets, address)).map(zoneOf));
      return flows.filter(({ zone, local }) => zones.has(zone) && isIn(subnets, local.address));
    });
}

function subnetsOfAll(networks: readonly Pick<DesiredNetwork, 'subnets'>[]): Subnet[] {
  return networks.flatMap((network) => network.subnets.flatMap((text) => parseSubnet(text) ?? []));
}

function isIn(subnets: readonly Subnet[], text: string): boolean {
  const address = parseAddress(text);
  return subnets.some((subnet) => address && contains(subnet, address));
}

async function trackedConnections(kernel: Kernel, addresses: ReadonlySet<string>): Promise<string> {
  const families = [...new Set([...addresses].map(familyOf))];
  const listings = families.map((family) => kernel.run('conntrack', ['-L', '-f', family, '-p', 'tcp']));
  return (await Promise.all(listings)).join('\n');
}

/** Returns the containers on `networks`, and those on other networks that are connected through a published port. */
async function containersOf(
  engine: ContainerFinder,
  networks: readonly Pick<DesiredNetwork, 'subnets'>[],
  flows: readonly Flow[],
) {
  const subnets = subnetsOfAll(networks);
  const clients = new Set(flows.map(({ client }) => client.address));
  const concerned = [...((await engine.addressesInUse?.()) ?? [])].filter(
    (text) => clients.has(normalAddress(text)) || isIn(subnets, text),
  );
  return (await engine.containersAt?.(new Set(concerned))) ?? [];
}

async function endSockets(ss: (words: string[]) => Promise<string>, doomed: Doomed): Promise<number> {
  let ended = '';
  for (const filter of socketFilters(await ss(['-Htn']), doomed)) ended += await ss(['-KHtn', filter]);
  return ended.split('\n').length - 1;
}

/** Tries to end a connection on loopback, because `ss` reports no error when the kernel can't do that. */
export async function canEndSockets(kernel: Kernel): Promise<boolean> {
  const server = createServer((socket) => socket.on('error', () => {}).resume());
  try {
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const { port } = server.address() as AddressInfo;
    const client = connect(port, '127.0.0.1').on('error', () => {});
    try {
      await once(client, 'connect');
      await kernel.run('ss', ['-KHtn', `dst 127.0.0.1:${port}`]);
      return (await kernel.run('ss', ['-Htn', `dst 127.0.0.1:${port}`])) === '';
    } finally {
      client.destroy();
    }
  } catch {
    return false;
  } finally {
    server.close();
  }
}
