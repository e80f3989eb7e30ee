/** Works out whether a host's firewall is in the way of the other nodes, and the commands that open it. Pure. */
import { tunnelPorts } from '../../proto/options/ports.ts';
import { openPortCommand, ownTrafficCommands } from '../../proto/problems/firewall-remedies.ts';
import { httpPort, httpsPort } from '../../proto/routes/settings.ts';
import { isIpv6 } from '../../proto/syntax/ip-address.ts';
import { candidatesOf, isIn, isOuter, ownAddresses, type Probe, probesOf, type Reach } from './addresses.ts';
import {
  clusterPort,
  defaultDataPathPort,
  type Facts,
  type HostFacts,
  nodeOf,
  unnamedNodes,
} from './facts.ts';

interface Opening {
  readonly protocol: 'tcp' | 'udp';
  readonly ports: readonly number[];
  /** Addresses of one family. Undefined stands for everyone. */
  readonly sources?: readonly string[];
}

function nodeOpenings(sources: readonly string[], cluster: Facts['cluster']): Opening[] {
  const udpPorts = [cluster?.dataPathPort ?? defaultDataPathPort, ...tunnelPorts].sort((a, b) => a - b);
  return [
    { protocol: 'tcp', ports: [clusterPort], sources },
    { protocol: 'udp', ports: udpPorts, sources },
  ];
}

/** The addresses can't be tested while the firewall is closed, so it is opened for each address that another node may send from. */
function openingsOf(host: HostFacts, facts: Facts, hidden: readonly HostFacts[]): Opening[] {
  const others = facts.hosts.filter((other) => other !== host);
  const hasOuter = (one: HostFacts) => candidatesOf(one).some((address) => isOuter(one, address));
  const hasInner = ownAddresses(host).some((address) => !isOuter(host, address));
  const unnamed = unnamedNodes(facts);
  const addresses = new Set([
    ...others.flatMap((other) =>
      candidatesOf(other).filter((address) => hasInner || isOuter(other, address)),
    ),
    ...unnamed.map(({ Status }) => Status.Addr).filter((address) => address !== '' && address !== '0.0.0.0'),
  ]);
  // A home router's address is unknown and changes. The ports that are opened for everyone accept only authenticated nodes.
  const hasUnknownSource = others.some(
    (other) =>
      (hasOuter(other) ? hidden.includes(other) : hasOuter(host)) &&
      !ownAddresses(other).some((one) => isIn(host.networks, one)),
  );
  const families = [false, true].map((wanted) => [...addresses].filter((one) => isIpv6(one) === wanted));
  const openings = families
    .filter((sources) => sources.length > 0)
    .flatMap((sources) => nodeOpenings(sources, facts.cluster));
  if (hasUnknownSource)
    openings.push({ protocol: 'tcp', ports: [clusterPort] }, { protocol: 'udp', ports: tunnelPorts });
  return [...openings, { protocol: 'tcp', ports: [httpPort, httpsPort] }];
}

/**
 * Returns the commands for the rules that the host's firewall lacks. Rules are written as ufw and firewalld list them. `hidden` are the hosts behind
 * a router that forwards only ssh.
 */
export function firewallCommands(host: HostFacts, facts: Facts, hidden: readonly HostFacts[] = []): string[] {
  const { firewall } = host;
  if (!firewall) return [];
  const openings = openingsOf(host, facts, hidden);
  if (firewall.kind === 'other') {
    const rules = { HasUfw: false, DroppingChains: firewall.chains, UserRules: [] };
    const forPorts = openings.flatMap(({ protocol: Protocol, ports, sources }) =>
      ports.map((Port) => openPortCommand(rules, { Address: sources?.[0] ?? '', Protocol, Port }, sources)),
    );
    return [...forPorts, ...ownTrafficCommands(rules, facts.cluster?.dataPathPort ?? defaultDataPathPort)];
  }
  const missing = openings
    .flatMap(firewall.kind === 'ufw' ? ufwRules : firewalldRules)
    .filter((rule) => !firewall.rules.includes(rule));
  return firewall.kind === 'ufw' ? missing : firewalldCommands('add', missing);
}

/** Whether a rule names no IPv4 address, or a subnet with one of `addresses`. */
function appliesTo(rule: string, addresses: readonly string[]): boolean {
  const named = rule.match(/\d+(\.\d+){3}(\/\d+)?/g)?.map((one) => (one.includes('/') ? one : `${one}/32`));
  return !named || addresses.some((address) => isIn(named, address));
}

/** Whether the firewall of a host that lacks rules explains why others don't reach it. Rules that the user has written may already let them in. */
export function isClosed({ name, firewall }: HostFacts, { hosts }: Facts, reach: Reach): boolean {
  const rules = firewall?.kind === 'other' ? firewall.rules : [];
  return hosts.some(
    (from) =>
      reach.failing(name).includes(from.name) && !rules.some((rule) => appliesTo(rule, candidatesOf(from))),
  );
}

/** Whether the host's ufw keeps it from connecting to the others. Failed connections alone don't show that, because their targets may be closed. */
export function isConfined({ name, has, firewall }: HostFacts, facts: Facts, answered: readonly Probe[]) {
  if (!has.includes('outgoing-policy') || firewall?.kind !== 'ufw') return false;
  const targets = probesOf(facts).flatMap(({ from, address }) => (from === name ? address : []));
  const opensPort = (rule: string) =>
    rule.includes(String(clusterPort)) || /^ufw allow out to [\d./]+$/.test(rule);
  const hasRule = firewall.rules.some(
    (rule) => rule.includes(' out ') && opensPort(rule) && appliesTo(rule, targets),
  );
  return !hasRule && targets.length > 0 && !answered.some(({ from }) => from === name);
}

/** A reload would drop the rules that are not permanent. */
function firewalldCommands(verb: 'add' | 'remove', rules: readonly string[]): string[] {
  const flags = rules.map((rule) => ` \\\n      --${verb}-rich-rule '${rule}'`).join('');
  return flags ? [`for when in '' --permanent; do firewall-cmd $when${flags}; done`] : [];
}

function ufwRules({ protocol, ports, sources }: Opening): string[] {
  return (
    sources?.map((source) => `ufw allow from ${source} to any port ${ports} proto ${protocol}`) ?? [
      `ufw allow ${ports}/${protocol}`,
    ]
  );
}

function firewalldRules({ protocol, ports, sources }: Opening): string[] {
  const origins = sources?.map(
    (source) => ` family="ipv${isIpv6(source) ? 6 : 4}" source address="${source}"`,
  ) ?? [''];
  return origins.flatMap((from) =>
    ports.map((port) => `rule${from} port port="${port}" protocol="${protocol}" accept`),
  );
}

/** Returns the commands that remove setup's rules for addresses that no node has. Only the facts of all nodes tell which those are. */
export function staleRuleCommands({ firewall }: HostFacts, { hosts, cluster }: Facts): string[] {
  if (!firewall || firewall.kind === 'other') return [];
  if (!cluster?.nodes.every((node) => hosts.some((host) => nodeOf(host, cluster) === node))) return [];
  const known = hosts.flatMap(candidatesOf);
  const rulesOf = firewall.kind === 'ufw' ? ufwRules : firewalldRules;
  const stale = firewall.rules.filter((rule) => {
    const source = /(?:from |address=")([\da-f.:]+)/.exec(rule)?.[1];
    return (
      source && !known.includes(source) && nodeOpenings([source], cluster).flatMap(rulesOf).includes(rule)
    );
  });
  return firewall.kind === 'ufw'
    ? stale.map((rule) => rule.replace('ufw', 'ufw delete'))
    : firewalldCommands('remove', stale);
}
