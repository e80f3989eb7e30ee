/**
 * Tests whether this host can run a data plane. In: the kernel. Out: success, or the reason why not. Only one process per network
 * namespace may run a data plane. That process holds an abstract socket as a lock, which the kernel releases however the process
 * exits.
 */

import { createServer, type Server } from 'node:net';
import type { NetworkCause } from '../../proto/objects/node-labels.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { isNotInstalled, type Kernel } from './kernel/kernel.ts';
import { canEndSockets } from './lost/end-connections.ts';
import type { TcpTimeouts } from './nftables/conntrack-timeouts.ts';
import type { RulesetOptions } from './nftables/ruleset.ts';

/** An abstract socket: its name belongs to the network namespace, not to a file system. */
const lockName = '\0shoal-data-plane';
const testInterface = 'shoal-trial';
/** Test rules that publish a port for two tasks. nftables before 1.0 rejects both the chain's name and the load balancing rule. */
const publishedPort = [
  'add chain inet shoal_trial out',
  'add rule inet shoal_trial out meta nfproto 2 meta l4proto 6 dnat ip to numgen inc mod 2 map { 0 : 192.0.2.1 . 80, 1 : 192.0.2.2 . 80 }',
];

export type DataPlaneProbe =
  /** `limits` lists the features that are missing or work differently on this host, with reasons. */
  | {
      readonly kind: 'possible';
      readonly lock: Server;
      readonly limits: readonly NetworkLack[];
      readonly rules: KernelRules;
    }
  | ({ readonly kind: 'impossible' } & NetworkLack);

/** The network feature that a host lacks, as a code for programs and a message for users. */
export interface NetworkLack {
  readonly cause: NetworkCause;
  readonly reason: string;
}

/** The optional kernel features that the nftables rules may use. */
export type KernelRules = Pick<RulesetOptions, 'lacksBridgeFilter' | 'lacksZones' | 'tcpTimeouts'>;

/** Tests each feature that a data plane needs; removes everything that the tests create. */
export async function probeDataPlane(kernel: Kernel): Promise<DataPlaneProbe> {
  const lock = await acquireLock();
  if (lock === undefined) {
    const reason = 'another shoald on this host already provides the overlay networks';
    return { kind: 'impossible', cause: 'other-daemon', reason };
  }
  const lack = await missingFeature(kernel);
  if (lack === undefined) {
    const rules = await probeKernelRules(kernel);
    return { kind: 'possible', lock, limits: limitsOf(rules, await canEndSockets(kernel)), rules };
  }
  lock.close();
  return { kind: 'impossible', ...lack };
}

function acquireLock(): Promise<Server | undefined> {
  const server = createServer((socket) => socket.destroy());
  server.unref();
  return new Promise((resolve) => {
    server.once('error', () => resolve(undefined));
    server.listen(lockName, () => resolve(server));
  });
}

async function missingFeature(kernel: Kernel): Promise<NetworkLack | undefined> {
  if (process.getuid?.() !== 0) return { cause: 'not-root', reason: 'shoald does not run as root' };
  try {
    await kernel.nft(['add table inet shoal_trial', ...publishedPort, 'delete table inet shoal_trial']);
  } catch (error) {
    return {
      cause: 'nftables',
      reason: `nftables can't be used (install nftables 1.0.2 or newer): ${messageOf(error)}`,
    };
  }
  // A process that was killed during its test may have left this interface. The lock ensures that no other process is testing.
  await kernel.ip([`link delete ${testInterface}`]).catch(() => {});
  try {
    await kernel.ip([
      `link add ${testInterface} type vxlan id 1 dstport 4789`,
      `link delete ${testInterface}`,
    ]);
  } catch (error) {
    const cause = isNotInstalled(error) ? 'iproute2' : 'vxlan';
    return { cause, reason: `the kernel can't create vxlan interfaces: ${messageOf(error)}` };
  }
  return undefined;
}

/** Tests the optional features; removes everything that the tests create. */
export async function probeKernelRules(kernel: Kernel): Promise<KernelRules> {
  const tcpTimeouts = await tcpTimeoutsOf(kernel);
  const lacksBridgeFilter = !(await hasBridgeFilter(kernel));
  const zoneRule = ['add chain inet shoal_trial out', 'add rule inet shoal_trial out ct original zone set 1'];
  const lacksZones = !(await accepts(kernel, zoneRule));
  return { lacksBridgeFilter, lacksZones, ...(tcpTimeouts === undefined ? {} : { tcpTimeouts }) };
}

/** Whether nft and the kernel accept commands for the table `inet shoal_trial`. */
function accepts(kernel: Kernel, commands: readonly string[]): Promise<boolean> {
  return kernel.nft(['add table inet shoal_trial', ...commands, 'delete table inet shoal_trial']).then(
    () => true,
    () => false,
  );
}

/** Whether the kernel has br_netfilter. Loads the module if necessary, because engines from 27.3 on don't load it. */
async function hasBridgeFilter(kernel: Kernel): Promise<boolean> {
  const isLoaded = async () => (await kernel.settings(['net/bridge/bridge-nf-call-iptables'])).size > 0;
  if (await isLoaded()) return true;
  // Loading fails if the host lacks the module or the permission. The node then reports the resulting limits.
  await kernel.loadModule('br_netfilter').catch(() => {});
  return isLoaded();
}

/** The TCP states for which the host's timeouts are kept: nft's state name → the sysctl name. */
const states = {
  syn_recv: 'syn_recv',
  established: 'established',
  fin_wait: 'fin_wait',
  close_wait: 'close_wait',
  last_ack: 'last_ack',
  retrans: 'max_retrans',
  unack: 'unacknowledged',
} as const;

/** Returns this host's conntrack timeout for each TCP state, or undefined when nftables can't set timeouts. */
async function tcpTimeoutsOf(kernel: Kernel): Promise<TcpTimeouts | undefined> {
  const timeouts = 'ct timeout inet shoal_trial trial { protocol tcp; policy = { syn_sent : 1 }; }';
  if (!(await accepts(kernel, [`add ${timeouts}`]))) return undefined;
  const pathOf = (name: string) => `net/netfilter/nf_conntrack_tcp_timeout_${name}`;
  const found = await kernel.settings(Object.values(states).map(pathOf));
  return new Map(
    Object.entries(states).flatMap(([state, name]) => {
      const seconds = found.get(pathOf(name));
      return seconds === undefined ? [] : [[state, Number(seconds)] as const];
    }),
  );
}

/** The managers get only the first cause, so those that other nodes must know of come first. */
function limitsOf(
  { lacksBridgeFilter, lacksZones, tcpTimeouts }: KernelRules,
  endsSockets: boolean,
): NetworkLack[] {
  const limits: NetworkLack[] = [];
  // Without br_netfilter, replies between two ports of a bridge would bypass the rules, so connections must go through the host.
  if (lacksBridgeFilter)
    limits.push({
      cause: 'br_netfilter',
      reason:
        'the kernel lacks br_netfilter (try "modprobe br_netfilter"): tasks may see a node\'s address instead of the client\'s, and tasks with ports or routes can reach each other',
    });
  if (lacksZones)
    limits.push({
      cause: 'ct-zones',
      reason:
        "the kernel lacks conntrack zones (CONFIG_NF_CONNTRACK_ZONES): if a client connects through another node, tasks see that node's address instead of the client's",
    });
  if (tcpTimeouts === undefined)
    limits.push({
      cause: 'ct-timeouts',
      reason:
        'nftables or the kernel does not support connection timeouts (they need nft 0.9.1 and CONFIG_NF_CONNTRACK_TIMEOUT): connections that get no answer are not sent to another task',
    });
  if (!endsSockets)
    limits.push({
      cause: 'socket-destroy',
      reason:
        'the kernel can\'t end connections ("ss -K" needs CONFIG_INET_DIAG_DESTROY): a program that waits for a task on a lost node keeps waiting after that task is replaced',
    });
  return limits;
}
