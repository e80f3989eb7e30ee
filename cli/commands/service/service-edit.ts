/** Steps shared by the commands that change a service: read it, change its spec and write it back. */

import { retryOnConflict } from '../../../proto/api/conflict-retry.ts';
import type { PlannedService } from '../../../proto/api/services.ts';
import type { Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import type { Context } from '../../client/command-context.ts';
import { print, printNote } from '../../output/output.ts';
import { printServices } from '../../output/plan-summary.ts';

export function servicePath(name: string): string {
  return `/services/${encodeURIComponent(name)}`;
}

export function printWarnings(warnings: readonly string[] | null | undefined): void {
  for (const warning of warnings ?? []) printNote(warning);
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
