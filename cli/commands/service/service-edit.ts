/** Steps shared by the commands that change a service: read it, change its spec, write it back and wait until it has converged. */

import { retryOnConflict } from '../../../proto/api/conflict-retry.ts';
import type { PlannedService } from '../../../proto/api/services.ts';
import type { Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import { stoppedText } from '../../../proto/objects/service.ts';
import type { Context, WaitFlags } from '../../client/command-context.ts';
import { type ProgressOptions, waitForService } from '../../output/convergence-progress.ts';
import { print, printNote } from '../../output/output.ts';
import { printServices } from '../../output/plan-summary.ts';

export function servicePath(name: string): string {
  return `/services/${encodeURIComponent(name)}`;
}

export function printWarnings(warnings: readonly string[] | null | undefined): void {
  for (const warning of warnings ?? []) printNote(warning);
}

export async function waitForConvergence(
  context: Context,
  serviceId: string,
  flags: WaitFlags & { readonly rollback?: unknown },
  more: Pick<ProgressOptions, 'isOfStack' | 'check'> = {},
): Promise<void> {
  if (flags.detach) return;
  const service = await context.client().get<Service>(`/services/${serviceId}`);
  const { Spec } = service;
  if (service.IsStopped) return printNote(`${Spec.Name}: ${stoppedText(service)}`);
  if ('shoal.cron' in Spec.Labels)
    return printNote(`The job runs on its schedule: see \`shoal service runs ${Spec.Name}\`.`);
  await waitForService(context.client(), serviceId, {
    quiet: flags.quiet ?? false,
    clock: context.clock,
    output: process.stderr,
    isRollback: flags.rollback === true,
    ...more,
  });
}

/** A change to a service's spec, with the query and headers for the update request. */
export interface ServiceChange {
  readonly change: (spec: ServiceSpec) => ServiceSpec | Promise<ServiceSpec>;
  /** Print what the change would do instead of applying it. */
  readonly isDryRun?: boolean;
  readonly showValues?: boolean;
  readonly query?: Record<string, string>;
  readonly headers?: (spec: ServiceSpec) => Record<string, string>;
}

/** Reads the service, changes its spec and writes it, and retries when something else has changed it meanwhile. */
export function changeService(
  context: Context,
  name: string,
  { change, query = {}, headers = () => ({}), isDryRun = false, showValues }: ServiceChange,
): Promise<Service> {
  return retryOnConflict(async () => {
    const client = context.client();
    const service = await client.get<Service>(servicePath(name));
    const spec = await change(service.Spec);
    const answer = await client.post<{ Warnings?: string[] | null; Services?: PlannedService[] }>(
      `/services/${service.ID}/${isDryRun ? 'plan' : 'update'}`,
      spec,
      { version: String(service.Version.Index), ...query },
      headers(spec),
    );
    printWarnings(answer?.Warnings);
    if (isDryRun) {
      printServices(answer.Services ?? [], showValues);
      print('Nothing was changed.');
    }
    return service;
  });
}
