/** Finds the part of a host's firewall that explains a failure, and the command that lets the traffic through. Pure. */

import type { Remedy } from '../api/problems.ts';
import { vrrpProtocol } from '../networks/entry-address.ts';
import type {
  DroppingChain,
  FailedProbe,
  HostCheck,
  HostFirewall,
  PortPath,
} from '../objects/host-checks.ts';
import { dnsServerPort, mirrorTunnel } from '../options/ports.ts';

export interface Cause {
  /** A clause that is printed after "because". */
  readonly reason: string;
  readonly command: string;
  /** How to keep the command's effect after a reboot. */
  readonly permanently?: string;
}

/** A rule in any table can drop what another table has accepted. Shoal's own rules are left out. */
export const droppingRulesCommand = `nft list ruleset | sed '/^table .* shoal/,/^}/d; /"shoal/d' | grep -E '^table|drop|reject'`;

const inNftablesConf = 'add the same rule to /etc/nftables.conf, so that it survives a reboot';

/** Returns the command that opens a port in the host's firewall, for `sources` or by default for everyone. */
export function openPortCommand(
  firewall: HostFirewall | undefined,
  { Address, Port, Protocol }: Pick<PortPath, 'Address' | 'Port' | 'Protocol'>,
  sources?: readonly string[],
): string {
  const isIpv6 = Address.includes(':');
  const family = isIpv6 ? 'ip6' : 'ip';
  const from = sources ? `${family} saddr { ${sources.join(', ')} } ` : '';
  const commands = [
    ...chainsAt(firewall, 'input', family).map((chain) =>
      insert(chain, `${from}${Protocol} dport ${Port} accept`),
    ),
    ...(firewall?.Firewalld
      ? ['', '--permanent '].map((flag) => `firewall-cmd ${flag}--add-port=${Port}/${Protocol}`)
      : []),
    ...(firewall?.HasUfw
      ? (sources?.map((source) => `ufw allow proto ${Protocol} from ${source} to any port ${Port}`) ?? [
          `ufw allow ${Port}/${Protocol}`,
        ])
      : []),
  ];
  const program = isIpv6 ? 'ip6tables' : 'iptables';
  return (
    commands.join(' && ') ||
    `${program} -I INPUT -p ${Protocol} --dport ${Port}${sources ? ` -s ${sources.join(',')}` : ''} -j ACCEPT`
  );
}

/** Returns the commands for those senders of `paths`, which lead to one port, whose firewall drops outgoing packets by default. */
export function senderRemedies(
  paths: readonly PortPath[],
  hosts: readonly HostCheck[],
  names: ReadonlyMap<string, string>,
): Remedy[] {
  return hosts.flatMap(({ NodeID, Firewall }) => {
    const path = paths.find(({ From }) => From === NodeID);
    if (!path) return [];
    return chainsAt(Firewall, 'output', path.Address.includes(':') ? 'ip6' : 'ip').map((chain) => ({
      Text: `to let the packets leave the nftables chain "${chain.Name}", which drops by default`,
      Command: insert(chain, `${path.Protocol} dport ${path.Port} accept`),
      Host: names.get(NodeID) ?? NodeID,
    }));
  });
}

/** Returns the command that accepts VRRP from `sources`. ufw and firewalld need none, because they accept those packets as replies. */
export function allowVrrpCommand(firewall: HostFirewall | undefined, sources: readonly string[]): string {
  const family = sources[0]?.includes(':') ? 'ip6' : 'ip';
  const rule = `${family} saddr { ${sources.join(', ')} } meta l4proto ${vrrpProtocol} accept`;
  const commands = chainsAt(firewall, 'input', family).map((chain) => insert(chain, rule));
  return (
    commands.join(' && ') || `${family}tables -I INPUT -p ${vrrpProtocol} -s ${sources.join(',')} -j ACCEPT`
  );
}

/** Returns the firewall settings on one of the probe's two nodes that could have blocked the probe. */
export function causesOf(probe: FailedProbe, firewall: HostFirewall | undefined, vxlanPort: number): Cause[] {
  if (!firewall) return [];
  const isDns = probe.Kind === 'dns';
  const isTunnelled = probe.Kind === 'task' && probe.IsEncrypted;
  const causes = [
    // Skip firewalld for DNS queries, because it accepts all traffic that DNAT has redirected.
    ...(isDns ? [] : firewalldCauses(firewall, isTunnelled)),
    ...(isDns ? dnsCauses(firewall) : forwardCauses(firewall)),
    ...(isTunnelled ? tunnelCauses(firewall, vxlanPort) : []),
  ];
  if (causes.length > 0 || !firewall.HasUfw || !isDns) return causes;
  // shoald opens this port in iptables itself, so this command helps only if something removes shoald's chain.
  const command = `ufw allow in on shoal+ to any port ${dnsServerPort}`;
  return [{ reason: 'ufw probably drops the queries', command }];
}

/** Returns the commands that let the traffic of tasks and tunnels pass nftables chains that drop by default. */
export function ownTrafficCommands(firewall: HostFirewall, vxlanPort: number): string[] {
  const causes = [...dnsCauses(firewall), ...tunnelCauses(firewall, vxlanPort), ...forwardCauses(firewall)];
  return [
    ...causes.map(({ command }) => command),
    ...chainsAt(firewall, 'input', 'ip6').map((chain) => insert(chain, `iifname "${mirrorTunnel}" accept`)),
  ];
}

function firewalldCauses({ Firewalld }: HostFirewall, isTunnelled: boolean): Cause[] {
  if (!Firewalld) return [];
  if (Firewalld.Bridges.length === 0) {
    const reason = 'firewalld was started after Docker and has not assigned the networks’ bridges to a zone';
    return [{ reason, command: 'systemctl restart docker' }];
  }
  if (!isTunnelled || Firewalld.HasTunnels) return [];
  const add = (flag: string) => `firewall-cmd ${flag}--zone=trusted --add-interface=shwg+`;
  const reason = 'firewalld has not assigned the WireGuard tunnels to a zone';
  return [{ reason, command: `${add('')} && ${add('--permanent ')}` }];
}

function dnsCauses(firewall: HostFirewall): Cause[] {
  const rule = `iifname "shoal*" meta l4proto { tcp, udp } th dport ${dnsServerPort} accept`;
  return chainsAt(firewall, 'input', 'ip')
    .filter(({ AcceptsBridges }) => !AcceptsBridges)
    .map((chain) => chainCause(chain, 'the queries', [rule]));
}

function tunnelCauses(firewall: HostFirewall, vxlanPort: number): Cause[] {
  return [...chainsAt(firewall, 'input', 'ip6'), ...chainsAt(firewall, 'output', 'ip6')]
    .filter(({ AcceptsTunnels }) => !AcceptsTunnels)
    .map((chain) => {
      const [direction, match] = chain.Hook === 'input' ? ['from', 'iifname'] : ['to', 'oifname'];
      const rule = `${match} "shwg*" udp dport ${vxlanPort} accept`;
      return chainCause(chain, `traffic ${direction} the WireGuard tunnels`, [rule]);
    });
}

function forwardCauses(firewall: HostFirewall): Cause[] {
  // These broad rules are safe, because Shoal's own table still isolates the networks from each other.
  const rules = ['iifname "shoal*" accept', 'oifname "shoal*" accept'];
  const otherInterface = /(?<!!) -[io] (?!shoal)/;
  return [
    ...chainsAt(firewall, 'forward', 'ip')
      .filter(({ AcceptsBridges }) => !AcceptsBridges)
      .map((chain) => chainCause(chain, 'forwarded packets', rules)),
    ...firewall.UserRules.filter(({ Rule }) => !otherInterface.test(Rule))
      .slice(0, 1)
      .map(({ Rule }) => ({
        reason: `the iptables rule "${Rule}" also matches traffic within the cluster’s networks`,
        command: 'iptables -I DOCKER-USER -i shoal+ -o shoal+ -j RETURN',
        permanently: 'add the same rule to the script or file that sets the rules of DOCKER-USER',
      })),
  ];
}

function chainsAt(firewall: HostFirewall | undefined, hook: DroppingChain['Hook'], family: 'ip' | 'ip6') {
  return (firewall?.DroppingChains ?? []).filter(
    ({ Name, Hook }) => Hook === hook && ['inet', family].includes(Name.split(' ')[0] ?? ''),
  );
}

function chainCause(chain: DroppingChain, dropped: string, rules: readonly string[]): Cause {
  return {
    reason: `the nftables chain "${chain.Name}" drops ${dropped}`,
    command: rules.map((rule) => insert(chain, rule)).join(' && '),
    permanently: inNftablesConf,
  };
}

function insert({ Name }: DroppingChain, rule: string): string {
  return `nft 'insert rule ${Name} ${rule}'`;
}
