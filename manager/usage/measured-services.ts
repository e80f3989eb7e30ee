import type { UsageMetric } from '../../proto/generated/shoal/v1/UsageMetric.ts';
import type { UsageSubscription } from '../../proto/generated/shoal/v1/UsageSubscription.ts';
import type { ServiceId } from '../../proto/objects/ids.ts';
import {
  autoscaleOptions,
  measuredService,
  measureEveryMs,
  metricKey,
} from '../model/services/autoscaling.ts';
import type { View } from '../model/view.ts';

/** The measurements for the autoscaled services `scaled`, without duplicates. */
export function measurementsOf(view: View, scaled: Iterable<ServiceId>): UsageSubscription {
  const measurements = new Map<ServiceId, Map<string, UsageMetric>>();
  // Sorted, so that the same services give the same message.
  for (const id of [...scaled].sort()) {
    const service = view.get('service', id);
    const options = service && autoscaleOptions(service.Spec.Labels);
    const measured = options && measuredService(view, service, options);
    if (!measured) continue;
    const metrics = measurements.get(measured.ID) ?? new Map<string, UsageMetric>();
    measurements.set(measured.ID, metrics);
    const { metric } = options;
    const key = metricKey(options);
    if (metric.kind === 'prometheus' && key !== undefined)
      metrics.set(key, { key, name: metric.name, port: options.port ?? 0, path: options.path });
  }
  return {
    period_ms: measureEveryMs,
    services: [...measurements].map(([service_id, metrics]) => ({
      service_id,
      metrics: [...metrics.values()],
    })),
  };
}

/**
 * How often nodes measure all their tasks: every 5 s while somebody reads the history of a small cluster, otherwise
 * once a minute for each 2,000 nodes.
 */
export function totalsPeriodMs(view: View, sinceLastReadMs: number): number {
  const nodes = view.count('node');
  if (sinceLastReadMs < 30_000 && nodes <= 100 && view.count('task') <= 2_000) return 5_000;
  return 60_000 * Math.max(1, Math.ceil(nodes / 2_000));
}
