/** Generates the metrics reference from the registry of a daemon that has not joined a cluster. */
import { addProcessMetrics } from '../../cli/daemon/http/monitoring-server.ts';
import { realClock } from '../../cli/runtime.ts';
import { createMetrics } from '../../manager/metrics.ts';
import { code, page, plain, table } from './markdown.ts';

/** HAProxy counts these metrics, so the registry doesn't know their labels. */
const routeLabels: Record<string, string[]> = {
  shoal_route_requests_total: ['route', 'service', 'code'],
  shoal_route_response_seconds: ['route', 'service'],
};

export function metricsPage(): string {
  const none = () => undefined;
  const { registry } = createMetrics({ store: none, raft: none, networks: none, node: none }, realClock);
  addProcessMetrics(registry);
  const rows = registry
    .getMetricsAsArray()
    .toSorted((one, other) => (one.name < other.name ? -1 : 1))
    .map((metric) => {
      const { labelNames = routeLabels[metric.name]! } = metric as { labelNames?: string[] };
      return [code(metric.name), String(metric.type), labelNames.map(code).join(', '), plain(metric.help)];
    });
  return page(
    'Metrics',
    'Each daemon serves these paths at its [`metrics-addr`](daemon.md):',
    `- \`/metrics\` has the metrics for Prometheus. Only managers have values for the cluster's objects.
- \`/health\` responds with 200 while the daemon runs.
- \`/ready\` responds with 200 while the node can work in its cluster, and otherwise with 503 and the reason.`,
    table(['metric', 'type', 'labels', 'description'], rows),
    `- The metrics \`swarm_*\` have the names of Docker Swarm. Its \`swarm_store_*\` and \`swarm_raft_snapshot_latency_seconds\` are not exported.
- In \`shoal_backup_*\`, \`of\` is \`volume\` or \`cluster\`.
- In \`shoal_network_connections_total\`, \`to\` is \`virtual_address\` or \`published_port\`.
- In \`shoal_network_drops_total\`, \`reason\` is \`stranger\` (vxlan from a host that is not on the network), \`unencrypted\`, \`isolated\` (from another network) or \`refused\` (no task).
- In \`shoal_problems\`, \`kind\` is a [kind of problem](../../manager/problems/README.md#kinds-of-problems).
- In \`shoal_route_requests_total\`, \`code\` is a class such as \`2xx\`. HAProxy's own redirects and errors count too.
- In \`shoal_volume_copy_synced_ratio\`, \`role\` is \`primary\` or \`secondary\`, and \`state\` is \`current\` or another [state of a copy](../../manager/volumes/replication/README.md#what-volume-ls-shows), with a hyphen for a space.
- For a job, \`shoal_service_tasks_desired\` counts the unfinished tasks, so it is 0 between runs.`,
  );
}
