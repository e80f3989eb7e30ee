/**
 * Deletes conntrack entries of UDP flows. The kernel keeps sending a flow to its first destination, and a UDP flow never closes.
 * So when an address is drained, its entries are deleted and the flows' next packets go to another address. TCP doesn't need
 * this: established connections stay with their task, and the entries of unanswered connections expire by themselves
 * (conntrack-timeouts.ts).
 */
import { formatHexadecimal, isIpv6 } from '../../../proto/syntax/ip-address.ts';
import type { Kernel } from '../kernel/kernel.ts';

/**
 * To be called when no rule forwards to `addresses` any more. Each run of the conntrack tool reads all entries, and a busy host has tens of thousands.
 * So one run searches for all addresses, and a delete runs only for addresses that have entries. Rejects with 'unavailable' when the tool can't be run;
 * the flows then end after their idle timeout.
 */
export async function deleteStaleUdpFlows(kernel: Kernel, addresses: readonly string[]): Promise<void> {
  for (const isOfIpv6 of [false, true]) {
    const own = addresses.filter((address) => isIpv6(address) === isOfIpv6);
    if (own.length === 0) continue;
    const flows = [...(isOfIpv6 ? ['-f', 'ipv6'] : []), '-p', 'udp'];
    const keys = destinationsIn(await kernel.run('conntrack', ['-L', ...flows]));
    const found = own.filter((address) => keys.has(keyOf(address)));
    if (found.length === 0) continue;
    const removals = found.map((address) => `conntrack -D ${flows.join(' ')} -r ${address}\n`);
    // Ignore the exit code, because conntrack exits with 1 when the entry is already gone.
    await kernel.run('sh', ['-s'], `${removals.join('')}true\n`);
  }
}

/**
 * To be called after adding rules for these published UDP ports. A client that was already sending has a conntrack entry that points to the host instead
 * of a task. That entry never expires while the client uses the same source port. Rejects with 'unavailable' when the conntrack tool can't be run.
 */
export async function deleteFlowsToHost(kernel: Kernel, ports: readonly number[]): Promise<void> {
  if (ports.length === 0) return;
  const links = JSON.parse(await kernel.run('ip', ['-json', 'address'])) as {
    addr_info?: { local?: string }[];
  }[];
  const own = new Set(links.flatMap(({ addr_info = [] }) => addr_info.map(({ local = '' }) => keyOf(local))));
  const removals = new Set<string>();
  for (const family of ['ipv4', 'ipv6']) {
    const flows = ['-f', family, '-p', 'udp'];
    const listing = await kernel.run('conntrack', ['-L', ...flows]);
    for (const [, address = '', port, replier] of listing.matchAll(
      / dst=(\S+) sport=\d+ dport=(\d+) .*?src=(\S+)/g,
    )) {
      const isToHost = replier === address && (own.has(keyOf(address)) || address.startsWith('127.'));
      if (!isToHost || !ports.includes(Number(port))) continue;
      removals.add(`conntrack -D ${flows.join(' ')} -d ${address} --dport ${port} -r ${address}\n`);
    }
  }
  if (removals.size > 0) await kernel.run('sh', ['-s'], `${[...removals].join('')}true\n`);
}

/**
 * To be called after adding the rules that redirect DNS queries. Queries that arrived while the rules were missing left conntrack entries that
 * point to port 53. A new query from the same source port would be refused. Rejects with 'unavailable' when the conntrack tool can't be run.
 */
export async function deleteUnredirectedQueries(
  kernel: Kernel,
  nameservers: readonly string[],
): Promise<void> {
  if (nameservers.length === 0) return;
  const flows = ['-p', 'udp', '--dport', '53', '--reply-port-src', '53'];
  const listing = await kernel.run('conntrack', ['-L', ...flows]);
  const removals = nameservers
    .filter((address) => listing.includes(` dst=${address} `))
    .map((address) => `conntrack -D ${flows.join(' ')} -d ${address}\n`);
  if (removals.length > 0) await kernel.run('sh', ['-s'], `${removals.join('')}true\n`);
}

/** Normalizes an address, so that all its spellings have the same key. */
function keyOf(address: string): string {
  return isIpv6(address) ? formatHexadecimal(address) : address;
}

/** Returns each flow's destination from conntrack's listing, where it appears as the source address of the reply direction. */
function destinationsIn(listing: string): Set<string> {
  return new Set(
    listing.split('\n').flatMap((line) => {
      const [, reply] = [...line.matchAll(/ src=(\S+)/g)];
      return reply === undefined ? [] : [keyOf(reply[1]!)];
    }),
  );
}
