/**
 * Builds the iptables rules that let our packets pass the rules of the engine and the host's firewall. Pure. In: the output of `iptables -S`. Out: the
 * `iptables-restore` lines that correct our chains. Every reconciliation checks them: the engine and firewalls insert rules when they
 * restart, and a flush can leave only a DROP policy. We add no rules to a built-in chain that drops nothing, because iptables would leave a table
 * behind.
 */

import { addressProbePort, dnsServerPort } from '../../../proto/options/ports.ts';
import { bridgeName, type DesiredDataPlane, peersWithChoice } from '../desired-state.ts';
import { tunnelPattern } from '../overlay/wireguard.ts';

const forwardChain = 'SHOAL-FORWARD';
const inputChain = 'SHOAL-INPUT';
const outputChain = 'SHOAL-OUTPUT';
/** The chain in which administrators restrict access to containers. */
const userChain = 'DOCKER-USER';
const userJump = `-A FORWARD -j ${userChain}`;
/** Matches an engine rule in FORWARD: a jump to one of the engine's chains, or a rule for one of its bridges. */
const engineRule = / -j DOCKER(?!-USER)| -[io] (?:docker0|docker_gwbridge|br-[0-9a-f]{12}|shoal\d+) /;

interface OwnChain {
  readonly name: string;
  /** The built-in chain that jumps to this chain. */
  readonly parent: string;
  /** The chain's rules as `iptables -S` prints them, without `-A NAME`. A chain without rules is removed. */
  readonly rules: readonly string[];
  /** The number of rules in the parent chain that come before the jump. */
  readonly position: number;
}

/** Returns the lines for `iptables-restore --noflush` that correct the filter table in `listing`, if it needs changes. */
export function firewallCommands(
  listing: string,
  desired: DesiredDataPlane,
  family: 'ipv4' | 'ipv6',
): string[] {
  const lines = listing.split('\n').map((line) => line.trim());
  const chains = [
    forwardChainOf(lines, desired),
    inputChainOf(desired, family),
    family === 'ipv4' ? taskOutputChainOf(lines, desired) : tunnelOutputChainOf(desired),
  ];
  const commands = chains.flatMap((chain) => chainCommands(lines, chain));
  return commands.length === 0 ? [] : ['*filter', ...commands, 'COMMIT'];
}

/**
 * Builds the chain that accepts packets within one network, and connections that our tables sent to a task. The chain comes directly before the engine's
 * rules, so the administrator's rules apply to tasks as well as to other containers.
 */
function forwardChainOf(lines: readonly string[], { networks }: DesiredDataPlane): OwnChain {
  const others = foreignRules(lines, 'FORWARD', forwardChain);
  const userIndex = others.indexOf(userJump);
  const engineIndex = others.findIndex((rule) => engineRule.test(rule));
  const position = engineIndex < 0 ? userIndex + 1 : engineIndex;
  // Engine 20.10 sometimes puts its isolation rules before the jump to the administrator's chain. Our chain must then make that jump itself.
  const userRules = userIndex >= position ? [`-i shoal+ -j ${userChain}`, `-o shoal+ -j ${userChain}`] : [];
  const rules = [
    ...userRules,
    '-o shoal+ -m conntrack --ctstate DNAT -j ACCEPT',
    '-i shoal+ -m conntrack --ctstate DNAT -j ACCEPT',
    ...networks
      .map(bridgeName)
      .sort()
      .map((bridge) => `-i ${bridge} -o ${bridge} -j ACCEPT`),
  ];
  return { name: forwardChain, parent: 'FORWARD', position, rules: networks.length === 0 ? [] : rules };
}

/**
 * Builds the chain that accepts internal traffic to undocumented ports of the host: containers' DNS queries, peers' probes of addresses, and vxlan packets
 * that come out of a WireGuard tunnel.
 */
function inputChainOf({ networks, dataPathPort }: DesiredDataPlane, family: 'ipv4' | 'ipv6'): OwnChain {
  const dns = ['udp', 'tcp'].map(
    (protocol) =>
      `-i shoal+ -p ${protocol} -m ${protocol} --dport ${dnsServerPort} -m conntrack --ctstate DNAT -j ACCEPT`,
  );
  const tunnelled = [tunnelRule('-i', dataPathPort)];
  const isNeeded = family === 'ipv4' ? networks.length > 0 : networks.some(({ isEncrypted }) => isEncrypted);
  const probes = `-p udp -m udp --dport ${addressProbePort} -m conntrack --ctstate DNAT -j ACCEPT`;
  const hasProbes = peersWithChoice({ networks }).length > 0;
  const rules = family === 'ipv4' ? [...dns, ...(hasProbes ? [probes] : [])] : tunnelled;
  return { name: inputChain, parent: 'INPUT', position: 0, rules: isNeeded ? rules : [] };
}

/**
 * Builds the chain that lets routes and self-tests reach tasks from a host that drops outgoing packets by default. It accepts the packets of every
 * program on the host, so it comes after the administrator's rules.
 */
function taskOutputChainOf(lines: readonly string[], { networks }: DesiredDataPlane): OwnChain {
  const isNeeded = networks.length > 0 && lines.includes('-P OUTPUT DROP');
  const position = foreignRules(lines, 'OUTPUT', outputChain).length;
  return { name: outputChain, parent: 'OUTPUT', position, rules: isNeeded ? ['-o shoal+ -j ACCEPT'] : [] };
}

/** Builds the chain that lets vxlan packets into a WireGuard tunnel. They are IPv6 packets, all of which ufw drops with IPV6=no. */
function tunnelOutputChainOf({ networks, dataPathPort }: DesiredDataPlane): OwnChain {
  const isNeeded = networks.some(({ isEncrypted }) => isEncrypted);
  const rules = isNeeded ? [tunnelRule('-o', dataPathPort)] : [];
  return { name: outputChain, parent: 'OUTPUT', position: 0, rules };
}

function tunnelRule(direction: '-i' | '-o', port: number): string {
  return `${direction} ${tunnelPattern.replace('*', '+')} -p udp -m udp --dport ${port} -j ACCEPT`;
}

/** The rules of `parent` without the jumps to our chain `name`. */
function foreignRules(lines: readonly string[], parent: string, name: string): string[] {
  return rulesIn(lines, parent).filter((rule) => rule !== `-A ${parent} -j ${name}`);
}

function rulesIn(lines: readonly string[], chain: string): string[] {
  return lines.filter((line) => line.startsWith(`-A ${chain} `));
}

function chainCommands(lines: readonly string[], { name, parent, rules, position }: OwnChain): string[] {
  const exists = lines.includes(`-N ${name}`);
  const all = rulesIn(lines, parent);
  const others = foreignRules(lines, parent, name);
  const removeJumps = Array<string>(all.length - others.length).fill(`-D ${parent} -j ${name}`);
  const isOpen = others.length === 0 && !lines.includes(`-P ${parent} DROP`);
  if (rules.length === 0 || isOpen) return exists ? [...removeJumps, `-F ${name}`, `-X ${name}`] : [];
  const wanted = rules.map((rule) => `-A ${name} ${rule}`);
  const isInPlace = removeJumps.length === 1 && all[position] === `-A ${parent} -j ${name}`;
  if (isInPlace && rulesIn(lines, name).join('\n') === wanted.join('\n')) return [];
  return [
    exists ? `-F ${name}` : `-N ${name}`,
    ...wanted,
    ...removeJumps,
    `-I ${parent} ${position + 1} -j ${name}`,
  ];
}
