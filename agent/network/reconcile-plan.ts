/**
 * The data plane's plan: the operations that lead from the actual to the desired state. Pure. The same plan
 * is executed (plan-executor.ts), printed (`shoal network diff`) and tested.
 */
import { assertNever } from '../../proto/runtime/errors.ts';
import { isIpv6 } from '../../proto/syntax/ip-address.ts';
import { bridgeName, type DesiredDataPlane } from './desired-state.ts';
import { firewallCommands } from './nftables/iptables-rules.ts';
import type { Ruleset } from './nftables/nft-objects.ts';
import { rulesetCommands } from './nftables/nft-syntax.ts';
import { type RulesetOptions, rulesetOf } from './nftables/ruleset.ts';
import { type LinkOptions, type Links, linkCommands, linksOf } from './overlay/vxlan-links.ts';
import {
  describeTunnelOperation,
  type TunnelOperation,
  type Tunnels,
  tunnelOperations,
  tunnelRemovals,
  tunnelsOf,
} from './overlay/wireguard.ts';

/** The kernel's state, as far as it may belong to the data plane. */
export interface ActualDataPlane {
  readonly ruleset: Ruleset;
  /** See bridgesClosedByEngine; absent: none. */
  readonly closedByEngine?: ReadonlySet<string>;
  readonly links: Links;
  readonly tunnels: Tunnels;
  /** Bridges of the engine that have the name of one of ours. */
  readonly bridges: ReadonlySet<string>;
  /**
   * Those of them that belong to no network any more, neither of the cluster nor of the engine; absent: not
   * known.
   */
  readonly orphans?: ReadonlySet<string>;
  /**
   * Interfaces of ours that take the names of bridges which the engine must forget (stale-networks.ts);
   * absent: none.
   */
  readonly holders?: ReadonlySet<string>;
  /** Ports of those bridges (the containers' veth interfaces) → whether hairpin mode is on. */
  readonly hairpins: ReadonlyMap<string, boolean>;
  /** Path under /proc/sys → value. */
  readonly settings: ReadonlyMap<string, string>;
  /** Settings of the host that the data plane changed: path → the former value. */
  readonly priorSettings?: ReadonlyMap<string, string>;
  /** `iptables -S` and `ip6tables -S` of the filter table; undefined where there is no such program. */
  readonly firewalls: { readonly ipv4?: string; readonly ipv6?: string };
}

export type Operation =
  | { readonly kind: 'nft'; readonly commands: readonly string[] }
  | { readonly kind: 'ip'; readonly commands: readonly string[] }
  | TunnelOperation
  | { readonly kind: 'bridge'; readonly commands: readonly string[] }
  | { readonly kind: 'settings'; readonly settings: ReadonlyMap<string, string> }
  | { readonly kind: 'firewall'; readonly family: 'ipv4' | 'ipv6'; readonly commands: readonly string[] };

export type PlanOptions = RulesetOptions & LinkOptions;

/** The host-wide settings that the desired state needs. */
export function hostSettingsOf(desired: DesiredDataPlane): Map<string, string> {
  const settings = new Map<string, string>();
  if (desired.networks.length === 0) return settings;
  // Packets between two ports of a bridge must pass the IP rules, which rewrite virtual addresses.
  settings.set('net/bridge/bridge-nf-call-iptables', '1');
  if (desired.networks.some(({ subnets }) => subnets.some(isIpv6))) {
    settings.set('net/bridge/bridge-nf-call-ip6tables', '1');
    settings.set('net/ipv6/conf/all/forwarding', '1');
  }
  return settings;
}

/** All settings that the desired state needs, including those of existing bridges. */
export function settingsOf(desired: DesiredDataPlane, bridges: ReadonlySet<string>): Map<string, string> {
  const settings = hostSettingsOf(desired);
  for (const network of desired.networks) {
    const bridge = bridgeName(network);
    if (!bridges.has(bridge)) continue;
    settings.set(`net/ipv4/conf/${bridge}/send_redirects`, '0');
    // Published ports also answer on 127.0.0.1.
    if (network.isIngress) settings.set(`net/ipv4/conf/${bridge}/route_localnet`, '1');
  }
  return settings;
}

/** Paths of the settings that a plan for `desired` compares. `prior`: see ActualDataPlane.priorSettings. */
export function settingPaths(
  desired: DesiredDataPlane,
  bridges: ReadonlySet<string>,
  prior: ReadonlyMap<string, string>,
): string[] {
  return [...new Set([...settingsOf(desired, bridges).keys(), ...prior.keys()])];
}

/**
 * The operations that lead from `actual` to `desired`, in the order of execution; none when they are equal.
 */
export function planDataPlane(
  desired: DesiredDataPlane,
  actual: ActualDataPlane,
  options: PlanOptions,
): Operation[] {
  // The rules are programmed before the first frame can pass.
  const nft = rulesetCommands(actual.ruleset, rulesetOf(desired, options));
  const rest = planWithoutRules(desired, actual, options);
  return nft.length > 0 ? [{ kind: 'nft', commands: nft }, ...rest] : rest;
}

/**
 * The commands for `nft -f` that lead from the rules of `before`, which are programmed, to those of `after`.
 * While the networks are the same, only services that changed are compared: rules of one service don't depend
 * on others.
 */
export function ruleChanges(
  before: DesiredDataPlane,
  after: DesiredDataPlane,
  options: RulesetOptions,
): string[] {
  const areNetworksSame =
    before.networks === after.networks &&
    before.dataPathPort === after.dataPathPort &&
    before.networks.length > 0;
  if (!areNetworksSame) return rulesetCommands(rulesetOf(before, options), rulesetOf(after, options));
  const had = new Set(before.services);
  const has = new Set(after.services);
  const only = (state: DesiredDataPlane, others: ReadonlySet<unknown>): DesiredDataPlane => ({
    ...state,
    services: state.services.filter((service) => !others.has(service)),
  });
  return rulesetCommands(rulesetOf(only(before, has), options), rulesetOf(only(after, had), options));
}

/**
 * Addresses that took new connections in `before` and don't in `after`; only services that changed are
 * compared.
 */
export function drainedAddresses(before: DesiredDataPlane, after: DesiredDataPlane): string[] {
  const had = new Set(before.services);
  const has = new Set(after.services);
  const serving = (services: DesiredDataPlane['services']) =>
    services.flatMap(({ endpoints }) =>
      endpoints
        .filter(({ isDraining }) => !isDraining)
        .flatMap(({ addresses }) => Object.values(addresses).flat()),
    );
  const remaining = new Set(serving(after.services.filter((service) => !had.has(service))));
  return serving(before.services.filter((service) => !has.has(service))).filter(
    (address) => !remaining.has(address),
  );
}

/**
 * `actual` with its orphan bridges: when the engine fails halfway through creating a network it leaves the
 * bridge, then treats it as someone else's and keeps it when the network is removed. `engineBridges`: those
 * of the engine's networks; undefined: not known.
 */
export function withOrphanBridges<T extends Pick<ActualDataPlane, 'bridges'>>(
  actual: T,
  desired: DesiredDataPlane,
  engineBridges: ReadonlySet<string> | undefined,
): T & Pick<ActualDataPlane, 'orphans'> {
  const needed = new Set([...desired.networks.map(bridgeName), ...(engineBridges ?? actual.bridges)]);
  return { ...actual, orphans: new Set([...actual.bridges].filter((bridge) => !needed.has(bridge))) };
}

/**
 * Whether all networks that the engine has for this cluster are desired; false when they are not known. Until
 * then the engine may still change the host's settings for one that is to be removed, as it does when it
 * starts.
 */
export function hasNoOther(
  engineBridges: ReadonlySet<string> | undefined,
  desired: DesiredDataPlane,
): boolean {
  const wanted = new Set(desired.networks.map(bridgeName));
  return engineBridges !== undefined && [...engineBridges].every((bridge) => wanted.has(bridge));
}

/** As planDataPlane, without the rules of nftables. */
export function planWithoutRules(
  desired: DesiredDataPlane,
  actual: Omit<ActualDataPlane, 'ruleset'>,
  options: PlanOptions,
): Operation[] {
  const operations: Operation[] = [];
  const tunnels = tunnelsOf(desired, options.keys ?? []);
  operations.push(...tunnelOperations(actual.tunnels, tunnels));
  const links = linkCommands(actual.links, linksOf(desired, actual.bridges, options));
  // Placeholder interfaces stay as long as there are networks: without them the engine would create the stale
  // bridge again at each start.
  const holders = desired.networks.length === 0 ? [...(actual.holders ?? [])] : [];
  const orphans = [...(actual.orphans ?? []), ...holders].map((name) => `link delete ${name}`);
  if (links.ip.length + orphans.length > 0) {
    operations.push({ kind: 'ip', commands: [...links.ip, ...orphans] });
  }
  const hairpins = [...actual.hairpins]
    .filter(([, isOn]) => !isOn)
    .map(([port]) => `link set dev ${port} hairpin on`);
  if (links.bridge.length + hairpins.length > 0) {
    operations.push({ kind: 'bridge', commands: [...links.bridge, ...hairpins] });
  }
  operations.push(...tunnelRemovals(actual.tunnels, tunnels));
  const wanted = settingsOf(desired, actual.bridges);
  const prior = [...(actual.priorSettings ?? [])].filter(([path]) => !wanted.has(path));
  const settings = new Map(
    [...prior, ...wanted].filter(([path, value]) => (actual.settings.get(path) ?? value) !== value),
  );
  if (settings.size > 0) operations.push({ kind: 'settings', settings });
  return [...operations, ...planFirewalls(desired, actual.firewalls)];
}

/** The part of a plan that changes iptables. */
export function planFirewalls(
  desired: DesiredDataPlane,
  firewalls: ActualDataPlane['firewalls'],
): Operation[] {
  return (['ipv4', 'ipv6'] as const).flatMap((family) => {
    const listing = firewalls[family];
    const commands = listing === undefined ? [] : firewallCommands(listing, desired, family);
    return commands.length === 0 ? [] : [{ kind: 'firewall', family, commands }];
  });
}

/** An operation as lines for users. */
export function describeOperation(operation: Operation): string[] {
  switch (operation.kind) {
    case 'nft':
    case 'ip':
    case 'bridge':
      return operation.commands.map((command) => `${operation.kind} ${command}`);
    case 'tunnel':
    case 'tunnel-removal':
      return describeTunnelOperation(operation);
    case 'settings':
      return [...operation.settings].map(([path, value]) => `sysctl ${path.replaceAll('/', '.')}=${value}`);
    case 'firewall':
      return operation.commands.map(
        (line) => `${operation.family === 'ipv4' ? 'iptables' : 'ip6tables'} ${line}`,
      );
    default:
      return assertNever(operation);
  }
}
