/**
 * The one place that names files of the lab for the runner: how long they take, which of them `npm test` runs without `--all`,
 * which are run with a second engine, and which need the machine for themselves.
 */

export interface LabFile {
  /** About how long it takes, beside another one. */
  readonly seconds: number;
  /** The main feature that the short run has this file for; files without one are run with `--all`. */
  readonly feature?: string;
  /** It loads the cluster as much as two cores bear and judges what became of each request, so nothing else may run beside it. */
  readonly needsQuiet?: true;
  /** It waits most of the time, so it runs in addition to the two other files. */
  readonly mostlyWaits?: true;
  /** It is run with the installed engine, too. All files are run with the newest engine that is unpacked. */
  readonly hasTwoEngines?: true;
}

/** By their path from `test`, without `.test.ts`. Files that are not named take `otherLabSeconds`. */
export const labFiles: Readonly<Record<string, LabFile>> = {
  'conformance/clients/clients': { seconds: 82, feature: 'Docker’s API, by three clients' },
  'lab/benches/tiny-benches': { seconds: 345 },
  'lab/comparison/comparison': { seconds: 147 },
  'lab/compose/builds': { seconds: 80 },
  'lab/compose/compose': { seconds: 84 },
  'lab/dashboard/dashboard': { seconds: 65, feature: 'the dashboard' },
  'lab/debian/debian-13': { seconds: 160, needsQuiet: true },
  'lab/debian/doctor-firewalls': { seconds: 196 },
  'lab/docker/bad-requests': { seconds: 10 },
  'lab/docker/docker-cli': { seconds: 30, feature: 'the stock docker command' },
  'lab/docker/docker-flags': { seconds: 105 },
  'lab/docker/docker-socket': { seconds: 97 },
  'lab/docker/engine': { seconds: 19, hasTwoEngines: true },
  'lab/docker/engine-firewall': { seconds: 31, mostlyWaits: true },
  'lab/docker/http-proxy': { seconds: 8 },
  'lab/docker/stock-worker': { seconds: 47 },
  'lab/docker/users': { seconds: 9 },
  'lab/hosts/changed-addresses': { seconds: 45 },
  'lab/hosts/changed-machines': { seconds: 92, mostlyWaits: true },
  'lab/hosts/firewall-diagnosis': { seconds: 101, mostlyWaits: true },
  'lab/hosts/firewalls': { seconds: 39, hasTwoEngines: true },
  'lab/hosts/host-networks': { seconds: 42 },
  'lab/hosts/profiles': { seconds: 16 },
  'lab/hosts/real-programs': { seconds: 30, hasTwoEngines: true },
  'lab/hosts/resolvers': { seconds: 52 },
  'lab/hosts/truncated-files': { seconds: 50 },
  'lab/hosts/unusable-networks': { seconds: 70, mostlyWaits: true },
  'lab/maintenance/cleanup': { seconds: 24, hasTwoEngines: true },
  'lab/maintenance/containerd-disk': { seconds: 16 },
  'lab/maintenance/doctor': { seconds: 60 },
  'lab/monitoring/alerts': { seconds: 158, mostlyWaits: true },
  'lab/monitoring/problems': { seconds: 176, mostlyWaits: true },
  'lab/networks/data-plane': {
    seconds: 59,
    feature: 'overlay networks and published ports',
    hasTwoEngines: true,
  },
  'lab/networks/data-plane-faults': { seconds: 47 },
  'lab/networks/encryption': { seconds: 74 },
  'lab/networks/engine-remnant': { seconds: 57, mostlyWaits: true },
  'lab/networks/network-sight': { seconds: 82 },
  'lab/networks/overlay-pairs': { seconds: 61 },
  'lab/networks/proxy': { seconds: 96 },
  'lab/networks/reach': { seconds: 55 },
  'lab/nodes/agent': { seconds: 5 },
  'lab/nodes/agent-oracle': { seconds: 129, mostlyWaits: true },
  'lab/nodes/clock-ahead': { seconds: 52, mostlyWaits: true },
  'lab/nodes/daemon-restart': { seconds: 60, feature: 'restarts' },
  'lab/nodes/failover': { seconds: 65, feature: 'failover of managers and of nodes', hasTwoEngines: true },
  'lab/nodes/fault-run': { seconds: 63, needsQuiet: true },
  'lab/nodes/faults': { seconds: 155, mostlyWaits: true },
  'lab/nodes/leaving': { seconds: 5, feature: 'leaving' },
  'lab/nodes/limits': { seconds: 13 },
  'lab/nodes/membership': { seconds: 102 },
  'lab/nodes/recovery': { seconds: 49 },
  'lab/nodes/returning': { seconds: 59 },
  'lab/operator/operator': { seconds: 350 },
  'lab/packages/installations': { seconds: 337 },
  'lab/routes/routes': { seconds: 135, mostlyWaits: true },
  'lab/routes/routes-load': { seconds: 100, needsQuiet: true },
  'lab/services/autoscale': { seconds: 132, mostlyWaits: true },
  'lab/services/logs': { seconds: 11 },
  'lab/services/moved-tags': { seconds: 73, mostlyWaits: true },
  'lab/services/rollout-load': { seconds: 122, needsQuiet: true },
  'lab/services/service-extras': { seconds: 61 },
  'lab/services/service-rotation': { seconds: 65, mostlyWaits: true },
  'lab/services/service-sticky': { seconds: 13 },
  'lab/services/service-upkeep': { seconds: 217, mostlyWaits: true },
  'lab/services/services': { seconds: 62, feature: 'services' },
  'lab/services/task-exec': { seconds: 25, feature: 'commands in tasks' },
  'lab/upgrade/feature-version': { seconds: 144 },
  'lab/upgrade/rolling-upgrade': { seconds: 233 },
  'lab/volumes/backups': { seconds: 180 },
  'lab/volumes/compose-mounts': { seconds: 44 },
  'lab/volumes/moves': { seconds: 58 },
  'lab/volumes/ownership': { seconds: 185, mostlyWaits: true },
  'lab/volumes/total-loss': { seconds: 120 },
};

export const otherLabSeconds = 30;
