/** Finds the objects that belong to the cluster's DNS hook. Pure. */
import { type Labels, stackLabel } from '../../proto/objects/objects.ts';
import { type DnsHook, dnsHookOf } from '../../proto/routes/settings.ts';
import type { View } from './view.ts';

/** The stack of the hook's jobs and secret, to which only admins have access. No user's stack has a dot in its name. */
export const dnsHookStack = 'shoal.dns-hook';

export function isDnsHookJob({ Labels }: { readonly Labels: Labels }): boolean {
  return Labels[stackLabel] === dnsHookStack;
}

export function currentDnsHook(view: Pick<View, 'cluster'>): DnsHook | undefined {
  return dnsHookOf(view.cluster()?.Spec.Labels ?? {});
}

/** Whether the current hook has this image or secret, or an earlier hook that must still remove a TXT record. */
export function isUsedByDnsHook(view: View, part: 'image' | 'secret', name: string): boolean {
  return (
    currentDnsHook(view)?.[part] === name || view.find('certificate', 'dnsHook', `${part} ${name}`).length > 0
  );
}
