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
  'conformance/clients/clients': { seconds: 66, feature: 'Docker’s API, by three clients' },
  'lab/benches/tiny-benches': { seconds: 300 },
  'lab/comparison/comparison': { seconds: 116 },
  'lab/compose/compose': { seconds: 90 },
  'lab/dashboard/dashboard': { seconds: 45, feature: 'the dashboard' },
  'lab/debian/debian-13': { seconds: 165, needsQuiet: true },
  'lab/debian/doctor-firewalls': { seconds: 152 },
  'lab/docker/docker-cli': { seconds: 27, feature: 'the stock docker command' },
  'lab/docker/docker-flags': { seconds: 94 },
  'lab/docker/engine': { seconds: 30, hasTwoEngines: true },
  'lab/hosts/changed-addresses': { seconds: 44 },
  'lab/hosts/changed-machines': { seconds: 55 },
  'lab/hosts/host-networks': { seconds: 39 },
  'lab/hosts/unusable-networks': { seconds: 75 },
  'lab/hosts/profiles': { seconds: 20 },
  'lab/hosts/real-programs': { seconds: 22, hasTwoEngines: true },
  'lab/hosts/firewall-diagnosis': { seconds: 101 },
  'lab/hosts/firewalls': { seconds: 21, hasTwoEngines: true },
  'lab/hosts/truncated-files': { seconds: 35 },
  'lab/hosts/resolvers': { seconds: 32 },
  'lab/maintenance/cleanup': { seconds: 23, hasTwoEngines: true },
  'lab/maintenance/doctor': { seconds: 52 },
  'lab/monitoring/alerts': { seconds: 133, mostlyWaits: true },
  'lab/networks/data-plane': {
    seconds: 79,
    feature: 'overlay networks and published ports',
    hasTwoEngines: true,
  },
  'lab/networks/encryption': { seconds: 53 },
  'lab/networks/network-sight': { seconds: 41 },
  'lab/networks/overlay-pairs': { seconds: 66 },
  'lab/networks/reach': { seconds: 55 },
  'lab/nodes/agent-oracle': { seconds: 137 },
  'lab/nodes/clock-ahead': { seconds: 38 },
  'lab/nodes/daemon-restart': { seconds: 39, feature: 'restarts' },
  'lab/nodes/failover': {
    seconds: 66,
    feature: 'failover of managers and of nodes',
    hasTwoEngines: true,
  },
  'lab/nodes/fault-run': { seconds: 66, needsQuiet: true },
  'lab/nodes/faults': { seconds: 106 },
  'lab/nodes/leaving': { seconds: 10, feature: 'leaving' },
  'lab/nodes/membership': { seconds: 99 },
  'lab/nodes/recovery': { seconds: 47 },
  'lab/nodes/returning': { seconds: 37 },
  'lab/upgrade/feature-version': { seconds: 94 },
  'lab/upgrade/rolling-upgrade': { seconds: 150 },
  'lab/volumes/ownership': { seconds: 145 },
  'lab/volumes/compose-mounts': { seconds: 50 },
  'lab/volumes/backups': { seconds: 75 },
  'lab/volumes/total-loss': { seconds: 75 },
  'lab/volumes/moves': { seconds: 120 },
  'lab/packages/installations': { seconds: 330 },
  'lab/services/autoscale': { seconds: 118 },
  'lab/services/moved-tags': { seconds: 60, mostlyWaits: true },
  'lab/services/rollout-load': { seconds: 134, needsQuiet: true },
  'lab/services/service-extras': { seconds: 60 },
  'lab/services/service-rotation': { seconds: 66 },
  'lab/services/service-upkeep': { seconds: 179, mostlyWaits: true },
  'lab/services/services': { seconds: 37, feature: 'services' },
  'lab/services/task-exec': { seconds: 28, feature: 'commands in tasks' },
};

export const otherLabSeconds = 30;
