/** Searches the listings of iptables and nftables for rules that can block the traffic of tasks. Pure. */
import type { DroppingChain, HostFirewall } from '../../proto/objects/host-checks.ts';
import { httpPort, httpsPort } from '../../proto/routes/settings.ts';
import { iptablesTable, isClosed, type Table } from './closed-ports.ts';

export interface FirewallListings {
  /** The output of `iptables -S -v`. */
  readonly filter: string;
  /** The output of `iptables -t nat -S`, or undefined when it can't be read. */
  readonly nat: string | undefined;
  /** The output of `nft list table` for each table, keyed by family and name. */
  readonly tables: ReadonlyMap<string, string>;
}

const maxTables = 32;
const maxUserRules = 200;
const firewalldTable = 'inet firewalld';
/** The engine's own tables, when it uses nftables. */
const engineTable = / docker-bridges$/;
/** Chains with these names identify a table that iptables manages. */
const iptablesChain = /^(INPUT|FORWARD|OUTPUT|POSTROUTING)$/;
const dropsAll = /^(counter packets \d+ bytes \d+ |log( prefix "[^"]*")?( level \w+)? )*(drop|reject)\b/;

/** Returns the tables in the output of `nft list tables` that handle IP packets and don't belong to Shoal. */
export function foreignTables(listing: string): string[] {
  return [...listing.matchAll(/^table ((?:inet|ip6?) [\w.-]+)$/gm)]
    .map(([, table = '']) => table)
    .filter((table) => !/ shoal(_\w+)?$/.test(table))
    .slice(0, maxTables);
}

export function parseFirewall(listings: FirewallListings): HostFirewall {
  const { filter, tables } = listings;
  const firewalld = tables.get(firewalldTable);
  const inputTables = [
    iptablesTable(filter),
    ...[...tables]
      .filter(([table]) => !table.startsWith('ip6 '))
      .map(([table, listing]) => nftTable(table, listing)),
  ];
  return {
    PortsWithoutRule: [httpPort, httpsPort].filter((port) =>
      inputTables.some((table) => isClosed(table, port)),
    ),
    // Look for rules instead of chains, because `ufw disable` leaves its empty chains behind.
    HasUfw: /^-A ufw-before-input /m.test(filter),
    Firewalld: firewalld?.includes('hook input')
      ? {
          Bridges: [...new Set(firewalld.match(/(?<=")shoal[\d*]+(?=")/g))],
          HasTunnels: firewalld.includes('"shwg'),
        }
      : undefined,
    DroppingChains: [...tables]
      .filter(([table]) => table !== firewalldTable && !engineTable.test(table))
      .flatMap(([table, listing]) => droppingChains(table, listing)),
    UserRules: userRules(filter),
    MasqueradedSubnets: masqueradedSubnets(listings),
  };
}

function chainsOf(listing: string): { name: string; lines: string[] }[] {
  return [...listing.matchAll(/^\tchain ([\w.-]+) \{\n([\s\S]*?)^\t\}/gm)].map(
    ([, name = '', body = '']) => ({
      name,
      lines: body
        .trim()
        .split('\n')
        .map((line) => line.trim()),
    }),
  );
}

function nftTable(table: string, listing: string): Table {
  const dropping = droppingChains(table, listing).filter(({ Hook }) => Hook === 'input');
  return new Map(
    chainsOf(listing).map(({ name, lines }) => [
      name,
      {
        rules: lines
          .filter((line) => !line.startsWith('type '))
          .map((line) => line.replace(/ comment ".*"/, '')),
        dropsInput: dropping.some(({ Name }) => Name === `${table} ${name}`),
      },
    ]),
  );
}

function droppingChains(table: string, listing: string): DroppingChain[] {
  return chainsOf(listing).flatMap(({ name, lines }): DroppingChain[] => {
    const head = lines.find((line) => line.startsWith('type filter hook ')) ?? '';
    const Hook = (['input', 'forward', 'output'] as const).find((hook) => head.includes(` hook ${hook} `));
    if (Hook === undefined || iptablesChain.test(name)) return [];
    if (!head.includes('policy drop') && !dropsAll.test(lines.at(-1) ?? '')) return [];
    const accepts = (pattern: RegExp) => lines.some((line) => pattern.test(line) && /\baccept\b/.test(line));
    return [
      {
        Name: `${table} ${name}`,
        Hook,
        // Ignore rules for port 53, because a DNS query has been redirected to another port before it reaches this chain.
        AcceptsBridges: accepts(/^(?!.*dport 53 ).*iifname .*"shoal\*"/),
        AcceptsTunnels: accepts(Hook === 'output' ? /oifname .*"shwg\*"/ : /iifname .*"shwg\*"/),
      },
    ];
  });
}

/** Finds the administrator's rules that may drop packets, including jumps to custom chains. */
function userRules(filter: string): HostFirewall['UserRules'] {
  const counters = / -c (\d+) \d+/;
  return filter
    .split('\n')
    .filter((line) => /^-A DOCKER-USER .*-[jg] (?!(RETURN|ACCEPT|LOG)( |$))/.test(line))
    .slice(0, maxUserRules)
    .map((line) => ({ Rule: line.replace(counters, ''), Packets: Number(counters.exec(line)?.[1] ?? 0) }));
}

function masqueradedSubnets({ nat, tables }: FirewallListings): string[] | undefined {
  if (nat === undefined) return undefined;
  const hasNativeNat = [...tables].some(
    ([table, listing]) =>
      engineTable.test(table) ||
      // Tables that belong to iptables are skipped here, and checked in the iptables listing instead.
      (!table.startsWith('ip6 ') &&
        !(table === 'ip nat' && chainsOf(listing).some(({ name }) => iptablesChain.test(name))) &&
        /\b(masquerade|snat)\b/.test(listing)),
  );
  // Rules for a single address or an address type are skipped, because the engine creates them for published ports.
  const rules = nat
    .split('\n')
    .filter((line) => / -j (MASQUERADE|SNAT)\b/.test(line) && !/ -s \S+\/32 | --src-type LOCAL /.test(line));
  const subnets = rules.flatMap((rule) => /^-A POSTROUTING -s (\S+) ! -o \S+ -j /.exec(rule)?.[1] ?? []);
  return hasNativeNat || subnets.length < rules.length ? undefined : subnets;
}
