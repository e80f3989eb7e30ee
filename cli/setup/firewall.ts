/** Works out the commands that open a host's firewall for the other nodes. Pure. */
import { wireguardPorts } from '../../proto/options/ports.ts';
import { httpPort, httpsPort } from '../../proto/routes/settings.ts';
import { isIpv6 } from '../../proto/syntax/ip-address.ts';
import { openPortCommand } from '../diagnosis/firewall-remedies.ts';
import { candidatesOf, isIn, isOuter, ownAddresses } from './addresses.ts';
import { type Facts, type HostFacts, nodeOf } from './facts.ts';
import { defaultDataPathPort } from './host-faults.ts';
import { clusterPort } from './host-scripts.ts';

interface Opening {
  readonly protocol: 'tcp' | 'udp';
  readonly ports: readonly number[];
  /** Undefined stands for everyone. */
  readonly source?: string;
}

/** The addresses can't be tested while the firewall is closed, so it is opened for each address that another node may send from. */
function openingsOf(host: HostFacts, { hosts, cluster }: Facts): Opening[] {
  const others = hosts.filter((other) => other !== host);
  const hasOuter = (one: HostFacts) => candidatesOf(one).some((address) => isOuter(one, address));
  const hasInner = ownAddresses(host).some((address) => !isOuter(host, address));
  const unnamed = (cluster?.nodes ?? []).filter(
    (node) => !hosts.some((one) => nodeOf(one, cluster) === node),
  );
  const sources = new Set([
    ...others.flatMap((other) =>
      candidatesOf(other).filter((address) => hasInner || isOuter(other, address)),
    ),
    ...unnamed.map(({ Status }) => Status.Addr).filter((address) => address !== '' && address !== '0.0.0.0'),
  ]);
  // A home router's address is unknown and changes. The ports that are opened for everyone accept only authenticated nodes.
  const hasUnknownSource =
    hasOuter(host) &&
    others.some((other) => !hasOuter(other) && !ownAddresses(other).some((one) => isIn(host.networks, one)));
  const udpPorts = [cluster?.dataPathPort ?? defaultDataPathPort, ...wireguardPorts].sort((a, b) => a - b);
  const openings: Opening[] = [...sources].flatMap((source) => [
    { protocol: 'tcp', ports: [clusterPort], source },
    { protocol: 'udp', ports: udpPorts, source },
  ]);
  if (hasUnknownSource)
    openings.push({ protocol: 'tcp', ports: [clusterPort] }, { protocol: 'udp', ports: wireguardPorts });
  return [...openings, { protocol: 'tcp', ports: [httpPort, httpsPort] }];
}

/** Returns the commands for the rules that the host's firewall lacks. Rules are written as ufw and firewalld list them. */
export function firewallCommands(host: HostFacts, facts: Facts): string[] {
  const { firewall } = host;
  if (!firewall) return [];
  return openingsOf(host, facts).flatMap(({ protocol, ports, source }) => {
    if (firewall.kind === 'other') {
      const rules = { HasUfw: false, DroppingChains: firewall.chains, UserRules: [] };
      const path = { Address: source ?? '', Protocol: protocol };
      return ports.map((Port) => openPortCommand(rules, { ...path, Port }, source ? [source] : undefined));
    }
    const isMissing = (rule: string) => !firewall.rules.includes(rule);
    if (firewall.kind === 'ufw') {
      const rule = source ? `from ${source} to any port ${ports} proto ${protocol}` : `${ports}/${protocol}`;
      return [`ufw allow ${rule}`].filter(isMissing);
    }
    const from = source ? ` family="ipv${isIpv6(source) ? 6 : 4}" source address="${source}"` : '';
    const rules = ports.map((port) => `rule${from} port port="${port}" protocol="${protocol}" accept`);
    const flags = rules.filter(isMissing).map((rule) => `--add-rich-rule '${rule}'`);
    return flags.length > 0
      ? ['', '--permanent '].map((when) => `firewall-cmd ${when}${flags.join(' ')}`)
      : [];
  });
}
