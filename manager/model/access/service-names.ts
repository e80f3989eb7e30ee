/**
 * Checks the names that a service claims or refers to, when its user is limited to stacks. Names can affect other services: an alias or host name can
 * take their traffic, a dependency delays their drain, and autoscaling sends them requests.
 */

import type { Caller } from '../../../proto/objects/access.ts';
import type { NetworkId } from '../../../proto/objects/ids.ts';
import { type Service, type ServiceSpec, stackLabel } from '../../../proto/objects/objects.ts';
import { namesOfDependency, serviceOption } from '../../../proto/options/service-options.ts';
import type { Change } from '../change.ts';
import { networkOfTarget } from '../networks/network-attachment.ts';
import type { View } from '../view.ts';
import { hasStack, outsideOfStacks, stackOf, stackOfName } from './ownership.ts';

interface ServiceChange {
  /** The spec before the change. Names that it already uses are allowed, because an admin may have set them. */
  readonly present: ServiceSpec | undefined;
  readonly spec: ServiceSpec;
  /** All changes that are committed together with this change. */
  readonly changes: readonly Change[];
}

export function refusalOfNames(view: View, caller: Caller, change: ServiceChange): string | undefined {
  if (caller.Stacks.length === 0) return undefined;
  const { spec } = change;
  for (const name of [...aliasesOf(spec), ...referredNames(spec)]) {
    const stack = stackOfName(view, name) ?? stackOfName(view, name.toLowerCase().replace(/^tasks\./, ''));
    if (stack !== undefined && !hasStack(caller, stack))
      return outsideOfStacks(caller, `the name ${name} in service ${spec.Name}`, stack);
  }
  return refusalOfReferences(view, caller, change) ?? refusalOfDnsNames(view, caller, change);
}

function referredNames({ Labels }: ServiceSpec): string[] {
  const source = serviceOption(Labels, 'autoscale.source');
  return [...serviceOption(Labels, 'dependsOn').map(({ service }) => service), ...(source ? [source] : [])];
}

function refusalOfReferences(
  view: View,
  caller: Caller,
  { present, spec, changes }: ServiceChange,
): string | undefined {
  const created = changes.flatMap((change) =>
    change.op === 'create' && change.kind === 'service' ? [change.object] : [],
  );
  const named = (name: string) =>
    view.find('service', 'name', name)[0] ?? created.find(({ Spec }) => Spec.Name === name);
  const kept = present ? referredNames(present) : [];
  for (const service of referredNames(spec).filter((name) => !kept.includes(name))) {
    const found = namesOfDependency(spec.Labels, { service }).flatMap((name) => named(name) ?? []);
    // For autoscaling, check every service that the name matches. If the first match is removed, requests go to the next match.
    const meant = service === serviceOption(spec.Labels, 'autoscale.source') ? found : found.slice(0, 1);
    if (meant.some((one) => !isOwn(view, caller, one)))
      return `service ${spec.Name} refers to service ${service} in shoal.depends-on or shoal.autoscale.source, and user ${caller.Name} has no access to it. For a service in the same stack, write ${spec.Labels[stackLabel]}_${service}`;
  }
  return undefined;
}

/** On a network that only the caller's stacks use, any name is harmless. */
function refusalOfDnsNames(view: View, caller: Caller, { present, spec }: ServiceChange): string | undefined {
  const kept = new Set(present && dnsNamesOf(view, present).map(({ key }) => key));
  for (const { key, what, name, network } of dnsNamesOf(view, spec)) {
    if (kept.has(key)) continue;
    const others = view.find('service', 'network', network.ID).filter((one) => !isOwn(view, caller, one));
    if (others.length === 0 && hasStack(caller, stackOf(view, 'network', network))) continue;
    const reason =
      whyTaken(view, caller, name) ??
      (what === 'alias' ? whySharesAlias(view, others, network.ID, name) : whyHidesAlias(view, others, name));
    if (reason !== undefined)
      return `user ${caller.Name} may not give service ${spec.Name} the ${what} ${name} on the shared network ${network.Spec.Name}, because ${reason}. Choose another name, or ask an admin to set it`;
  }
  return undefined;
}

function dnsNamesOf(view: View, { TaskTemplate: { Networks = [], ContainerSpec } }: ServiceSpec) {
  return Networks.flatMap(({ Target, Aliases = [] }) => {
    const network = networkOfTarget(view, Target);
    if (!network) return [];
    const names = Aliases.map((name) => ({ what: 'alias', name }));
    if (ContainerSpec.Hostname) names.push({ what: 'host name', name: ContainerSpec.Hostname });
    return names.map((one) => ({ ...one, network, key: `${network.ID} ${one.name}` }));
  });
}

/** These templates expand only to the caller's own names, to ids, or to node names. */
const harmlessTemplate = /\{\{\s*\.(Service\.(ID|Name)|Task\.(ID|Name|Slot)|Node\.(ID|Hostname))\s*\}\}/g;

function whyTaken(view: View, caller: Caller, name: string): string | undefined {
  const text = name.replace(harmlessTemplate, '*').toLowerCase();
  if (text.includes('{{')) return 'its template could yield any name';
  // A name like `{{.Service.Name}}.{{.Task.Slot}}` is safe, because it starts with the unique service name.
  const isOwnName = /^\{\{\s*\.Service\.Name\s*\}\}/.test(name);
  if (text.includes('.') && !isOwnName) return 'a name with a dot could replace a public host name';
  const isTaken = view
    .list('service')
    .some((one) => one.Spec.Name.toLowerCase() === text && !isOwn(view, caller, one));
  return isTaken ? 'a service outside of the user’s stacks has this name' : undefined;
}

/** Stacks may share an alias, because each stack resolves it to its own service. Services outside of stacks can't share an alias. */
function whySharesAlias(
  view: View,
  neighbours: readonly Service[],
  network: NetworkId,
  alias: string,
): string | undefined {
  const names = [
    ...neighbours.flatMap((one) => (stackOf(view, 'service', one) === undefined ? aliasesOf(one.Spec) : [])),
    ...view
      .find('node', 'network', network)
      .flatMap(({ ContainerAttachments = [] }) => ContainerAttachments)
      .flatMap(({ NetworkID, Names }) => (NetworkID === network ? Names : [])),
  ];
  const isUsed = names.some((name) => name.toLowerCase() === alias.toLowerCase());
  return isUsed ? 'a service or container outside of all stacks has this name on that network' : undefined;
}

/** The engine's DNS resolves container host names for clients of every stack, so a host name can shadow another stack's alias. */
function whyHidesAlias(view: View, neighbours: readonly Service[], hostname: string): string | undefined {
  const stacks = new Set(neighbours.flatMap((one) => stackOf(view, 'service', one) ?? []));
  const services = [...neighbours, ...[...stacks].flatMap((stack) => view.find('service', 'stack', stack))];
  const isUsed = services.some(({ Spec }) =>
    aliasesOf(Spec).some((alias) => alias.toLowerCase() === hostname.toLowerCase()),
  );
  return isUsed ? 'another stack on that network uses this name as an alias' : undefined;
}

function aliasesOf(spec: ServiceSpec): string[] {
  return (spec.TaskTemplate.Networks ?? []).flatMap(({ Aliases = [] }) => Aliases);
}

function isOwn(view: View, caller: Caller, service: Service): boolean {
  return hasStack(caller, stackOf(view, 'service', service));
}
