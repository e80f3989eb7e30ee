/**
 * Compose's `network_mode: service:NAME`. The container of a guest service runs in the network namespace of its sidecar, which is a service of the same
 * stack. A guest's spec has the network `none`, so whoever ignores its label runs it without any network.
 */
import { type Labels, type ServiceSpec, stackLabel } from '../objects/objects.ts';
import { ShoalError } from '../runtime/errors.ts';
import { hasPrivilegedHook } from './hooks.ts';
import { optionLabel, serviceOption } from './service-options.ts';

interface NamedLabels {
  readonly Name: string;
  readonly Labels: Labels;
}

export function isSidecar(labels: Labels): boolean {
  return serviceOption(labels, 'network.shared');
}

/** Returns the full name of a guest's sidecar. */
export function sidecarNameOf(labels: Labels): string | undefined {
  const key = serviceOption(labels, 'network.of');
  return key && `${labels[stackLabel]}_${key}`;
}

/** The name is not enough, because the stack `a_b` may have a service `c`, which the stack `a` would call `b_c`. */
export function isSidecarOf(guest: Labels, { Name, Labels }: NamedLabels): boolean {
  return Name === sidecarNameOf(guest) && Labels[stackLabel] === guest[stackLabel] && isSidecar(Labels);
}

/** Whether the service is a sidecar that may change its routes and firewall, as a VPN does. */
export function mayTunnel(labels: Labels, addedCapabilities: readonly string[] = []): boolean {
  if (!isSidecar(labels)) return false;
  const isPrivileged =
    serviceOption(labels, 'privileged') || hasPrivilegedHook(serviceOption(labels, 'hooks'));
  return isPrivileged || addedCapabilities.some((name) => /^(CAP_)?(NET_ADMIN|ALL)$/i.test(name));
}

/** Throws 'invalid-argument' for a guest or sidecar that nodes could not run as such. */
export function checkSharedNetwork({ Name, Labels, Mode, TaskTemplate }: ServiceSpec): void {
  const isGuest = sidecarNameOf(Labels) !== undefined;
  if (!isGuest && !isSidecar(Labels)) return;
  const refuse = (fault: string): never => {
    const label = optionLabel(isGuest ? 'network.of' : 'network.shared');
    throw new ShoalError(
      'invalid-argument',
      `service ${Name} shares a network namespace (${label}), so ${fault}`,
    );
  };
  const networks = (TaskTemplate.Networks ?? []).map(({ Target }) => Target);
  const replicas = serviceOption(Labels, 'autoscale.max') ?? Mode.Replicated?.Replicas ?? 1;
  if (!Labels[stackLabel]) refuse('it must belong to a stack: deploy it with `compose up`');
  if (Mode.Global || Mode.GlobalJob || replicas > 1)
    refuse('it can have only one replica: for more, repeat both services under other names');
  if (isGuest && (isSidecar(Labels) || networks.join() !== 'none'))
    refuse('it has no network of its own: add networks to the other service');
  if (networks.includes('host')) refuse("it can't be on the network host: put both services on that network");
}
