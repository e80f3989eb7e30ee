/**
 * Tests whether this host can have a data plane. In: the kernel. Out: yes, or why not, in words. Only one
 * process of a network namespace may have it: it listens on an abstract socket, which the kernel releases
 * however the process ends.
 */

import { createServer, type Server } from 'node:net';
import type { NetworkCause } from '../../proto/objects/node-labels.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { isNotInstalled, type Kernel } from './kernel/kernel.ts';
import type { TcpTimeouts } from './nftables/conntrack-timeouts.ts';
import type { RulesetOptions } from './nftables/ruleset.ts';

/** An abstract socket: its name belongs to the network namespace, not to a file system. */
const lockName = '\0shoal-data-plane';
const testInterface = 'shoal-trial';
/** What releases before nftables 1.0 don't accept: a port that two tasks serve, and a chain with this name. */
const publishedPort = [
  'add chain inet shoal_trial out',
  'add rule inet shoal_trial out meta nfproto 2 meta l4proto 6 dnat ip to numgen inc mod 2 map { 0 : 192.0.2.1 . 80, 1 : 192.0.2.2 . 80 }',
];

export type DataPlaneProbe =
  /** `limits`: which features are missing or work differently on this host, and why; undefined: none. */
  | {
      readonly kind: 'possible';
      readonly lock: Server;
      readonly limits: string | undefined;
      readonly rules: KernelRules;
    }
  | ({ readonly kind: 'impossible' } & NetworkLack);

/** What a host lacks, for programs and for users. */
export interface NetworkLack {
  readonly cause: NetworkCause;
  readonly reason: string;
}

/** Which optional kernel features rules may use. */
export type KernelRules = Pick<RulesetOptions, 'lacksBridgeFilter' | 'tcpTimeouts'>;

/** Tests each feature that a data plane needs; removes everything that the tests create. */
export async function probeDataPlane(kernel: Kernel): Promise<DataPlaneProbe> {
  const lock = await acquireLock();
  if (lock === undefined) {
    const reason = 'another shoald of this host provides the networks between hosts';
    return { kind: 'impossible', cause: 'other-daemon', reason };
  }
  const lack = await missingFeature(kernel);
  if (lack === undefined) {
    const rules = await kernelRulesOf(kernel);
    return { kind: 'possible', lock, limits: limitsOf(rules), rules };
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
  // A process that was killed during its test left this interface; the lock ensures that no other one is
  // testing now.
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
export async function kernelRulesOf(kernel: Kernel): Promise<KernelRules> {
  const tcpTimeouts = await tcpTimeoutsOf(kernel);
  const lacksBridgeFilter = !(await hasBridgeFilter(kernel));
  return { lacksBridgeFilter, ...(tcpTimeouts === undefined ? {} : { tcpTimeouts }) };
}

/** Whether the kernel has br_netfilter, which is loaded if need be: engines do so only before 27.3. */
async function hasBridgeFilter(kernel: Kernel): Promise<boolean> {
  const isLoaded = async () => (await kernel.settings(['net/bridge/bridge-nf-call-iptables'])).size > 0;
  if (await isLoaded()) return true;
  // The host may lack the module, or the right to load it. Then the node reports what works differently.
  await kernel.loadModule('br_netfilter').catch(() => {});
  return isLoaded();
}

/** States that keep the host's timeouts: nft's name → the name in the host's settings. */
const states = {
  syn_recv: 'syn_recv',
  established: 'established',
  fin_wait: 'fin_wait',
  close_wait: 'close_wait',
  last_ack: 'last_ack',
  retrans: 'max_retrans',
  unack: 'unacknowledged',
} as const;

/** How long this host tracks a connection in each state; undefined where nftables can't set timeouts. */
async function tcpTimeoutsOf(kernel: Kernel): Promise<TcpTimeouts | undefined> {
  const timeouts = 'ct timeout inet shoal_trial trial { protocol tcp; policy = { syn_sent : 1 }; }';
  try {
    await kernel.nft(['add table inet shoal_trial', `add ${timeouts}`, 'delete table inet shoal_trial']);
  } catch {
    return undefined;
  }
  const pathOf = (name: string) => `net/netfilter/nf_conntrack_tcp_timeout_${name}`;
  const found = await kernel.settings(Object.values(states).map(pathOf));
  return new Map(
    Object.entries(states).flatMap(([state, name]) => {
      const seconds = found.get(pathOf(name));
      return seconds === undefined ? [] : [[state, Number(seconds)] as const];
    }),
  );
}

function limitsOf({ lacksBridgeFilter, tcpTimeouts }: KernelRules): string | undefined {
  const limits = [
    // Answers between two ports of a bridge would pass no rules, so connections must go through the host.
    ...(lacksBridgeFilter
      ? [
          'the kernel lacks br_netfilter (try "modprobe br_netfilter"): tasks behind a virtual address see the source node\'s address, not the client\'s',
        ]
      : []),
    ...(tcpTimeouts === undefined
      ? [
          'nftables or the kernel does not support connection timeouts (they need nft 0.9.1 and CONFIG_NF_CONNTRACK_TIMEOUT): connections that get no answer are not sent to another task',
        ]
      : []),
  ];
  return limits.length === 0 ? undefined : limits.join('; ');
}
