/**
 * Decides from a host's firewall rules whether a TCP port is closed to all new IPv4 connections from other networks. A node can't test this by probing
 * itself. Any unrecognized rule is assumed to accept the connection. Pure.
 */

export interface Chain {
  readonly rules: readonly string[];
  /** Whether the chain sees all incoming packets and drops them unless a rule accepts them. */
  readonly dropsInput: boolean;
}

/** The chains of one table, in the syntax of `iptables -S` or of nft. */
export type Table = ReadonlyMap<string, Chain>;

const portList = /(?:--dports?|\bdport) (\{[\d\s,-]+\}|\d[\d,:-]*)/;
const otherProtocol = /^(?!.*\b(tcp|th)\b).*\b(udp|icmp|icmpv6|igmp|esp|ah|gre|sctp|vrrp|ip6)\b/;
const otherState = /^(?!.*\bnew\b).*(--ctstate|--state|\bct state|\bct status) /i;
const ownInterface = /(-i|\biif|\biifname) (\{ )?"?(lo\b|docker|br-|shoal|shwg)/;
const someSources = /(^| )(-s|--src-range|saddr) (?!0\.0\.0\.0\/0)/;
const target = /(?:-[jg]|\bjump|\bgoto) ([\w.-]+)/g;

export function isClosed(table: Table, port: number): boolean {
  const mayAccept = (name: string, seen: Set<string>): boolean => {
    if (seen.has(name)) return false;
    seen.add(name);
    return (table.get(name)?.rules ?? []).some(
      (rule) =>
        mayMatch(rule, port) &&
        (/(^| )accept\b/i.test(rule) ||
          [...rule.matchAll(target)].some(([, next]) => mayAccept(next!, seen))),
    );
  };
  return [...table].some(([name, { dropsInput }]) => dropsInput && !mayAccept(name, new Set()));
}

function mayMatch(rule: string, port: number): boolean {
  if (rule.includes('!')) return true;
  if ([otherProtocol, otherState, ownInterface].some((pattern) => pattern.test(rule))) return false;
  const listed = portList.exec(rule)?.[1];
  // Ignore a rule for specific sources unless it names the port. A rule that names the port is meant for a load balancer.
  if (listed === undefined) return rule.includes('dport') || !someSources.test(rule);
  return [...listed.matchAll(/(\d+)(?:[:-](\d+))?/g)].some(
    ([, first, last = first]) => Number(first) <= port && port <= Number(last),
  );
}

/** Parses the output of `iptables -S -v`. */
export function iptablesTable(listing: string): Table {
  const chains = new Map<string, string[]>([['INPUT', []]]);
  for (const [, name = '', rule = ''] of listing.matchAll(/^-A (\S+) (.*)$/gm)) {
    chains.getOrInsert(name, []).push(rule.replace(/-c \d+ \d+ ?|-m comment --comment ("[^"]*"|\S+) ?/g, ''));
  }
  const drops =
    /^-P INPUT DROP/m.test(listing) || /^-j (DROP|REJECT)/.test(chains.get('INPUT')!.at(-1) ?? '');
  return new Map(
    [...chains].map(([name, rules]) => [name, { rules, dropsInput: drops && name === 'INPUT' }]),
  );
}
