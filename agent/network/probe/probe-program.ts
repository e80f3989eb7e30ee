/**
 * The program that probe.ts starts in a network namespace. In: a ProbeOrder as JSON in its only argument. Out: a
 * NetworkProbeResult as JSON. It sends one DNS question, and closes each TCP connection without sending any data.
 */
import { Resolver } from 'node:dns/promises';
import { readFileSync } from 'node:fs';
import { connect, isIP } from 'node:net';
import { networkInterfaces } from 'node:os';
import type { NetworkProbeResult } from '../../../proto/generated/shoal/v1/NetworkProbeResult.ts';

export interface ProbeOrder {
  /** The task's address, used to verify that the probe runs in the task's namespace. The task may have exited, and its pid may have been reused. */
  readonly ownAddress: string | undefined;
  readonly query: { readonly server: string; readonly name: string; readonly isIpv6: boolean } | undefined;
  readonly targets: readonly { readonly address: string; readonly port: number }[];
  readonly timeoutMs: number;
  readonly detectsRejection: boolean;
}

/** The query is repeated so that packet loss is not mistaken for a firewall. */
const queryAttempts = 2;
const repeatTimeoutMs = 500;
const lookupOutcomes: Readonly<Record<string, string>> = {
  ENOTFOUND: 'unknown',
  ENODATA: 'unknown',
  ECONNREFUSED: 'refused',
  ETIMEOUT: 'timeout',
};

async function lookUp({ query, timeoutMs }: ProbeOrder): Promise<NetworkProbeResult> {
  if (query === undefined) return {};
  const { server: dns_server, name, isIpv6 } = query;
  const resolver = new Resolver({ timeout: Math.ceil(timeoutMs / queryAttempts), tries: 1 });
  resolver.setServers([dns_server]);
  for (let attempt = 1; ; attempt += 1) {
    try {
      const addresses = await (isIpv6 ? resolver.resolve6(name) : resolver.resolve4(name));
      return { dns_server, lookup: 'answered', addresses };
    } catch (error) {
      const lookup = lookupOutcomes[(error as NodeJS.ErrnoException).code ?? ''] ?? 'failed';
      if (lookup !== 'timeout' || attempt === queryAttempts) return { dns_server, lookup };
    }
  }
}

function tryToConnect(host: string, port: number, timeout: number): Promise<string> {
  // Only IP addresses are accepted, because a name would be resolved with the host's settings.
  if (isIP(host) === 0) return Promise.resolve('unreachable');
  return new Promise((resolve) => {
    const socket = connect({ host, port, timeout });
    const end = (outcome: string): void => {
      socket.destroy();
      resolve(outcome);
    };
    socket.on('connect', () => end('accepted'));
    socket.on('timeout', () => end('timeout'));
    socket.on('error', ({ code }: NodeJS.ErrnoException) => {
      // A reset counts as accepted, because a program may accept and reset a connection before this process sees that it is established.
      if (code === 'ECONNRESET') end('accepted');
      else end(code === 'ECONNREFUSED' ? 'refused' : 'unreachable');
    });
  });
}

/** Returns how many ICMP "destination unreachable" messages the namespace has received. */
function icmpErrors(): number {
  const [names = '', values = ''] = readFileSync('/proc/self/net/snmp', 'utf8').match(/^Icmp: .*/gm) ?? [];
  return Number(values.split(' ')[names.split(' ').indexOf('InDestUnreachs')]);
}

/**
 * A socket reports the same error for a TCP reset and for the ICMP message of a firewall's REJECT rule, but only a reset proves that the path works. To
 * tell them apart, each refused connection is retried separately if any ICMP messages have arrived.
 */
async function connectToAll({ targets, timeoutMs, detectsRejection }: ProbeOrder): Promise<string[]> {
  const atStart = icmpErrors();
  const outcomes = await Promise.all(
    targets.map(({ address, port }) => tryToConnect(address, port, timeoutMs)),
  );
  if (!detectsRejection || icmpErrors() === atStart) return outcomes;
  for (const [at, { address, port }] of targets.entries()) {
    if (outcomes[at] !== 'refused') continue;
    const before = icmpErrors();
    // Hosts rate-limit ICMP messages but not TCP resets, so a timeout on the retry indicates a firewall.
    const isSilent = (await tryToConnect(address, port, repeatTimeoutMs)) === 'timeout';
    if (isSilent || icmpErrors() === before + 1) outcomes[at] = 'unreachable';
  }
  return outcomes;
}

async function probe(order: ProbeOrder): Promise<NetworkProbeResult> {
  const { ownAddress } = order;
  const own = Object.values(networkInterfaces()).flatMap((list = []) => list.map(({ address }) => address));
  if (ownAddress !== undefined && !own.includes(ownAddress)) {
    const error = `the network namespace of the task’s process does not have the address ${ownAddress}`;
    return { error, task_gone: true };
  }
  const [lookup, connections] = await Promise.all([lookUp(order), connectToAll(order)]);
  return { ...lookup, connections };
}

console.log(JSON.stringify(await probe(JSON.parse(process.argv[2] ?? '') as ProbeOrder)));
