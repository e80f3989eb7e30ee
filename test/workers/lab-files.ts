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
  /** It is run with the installed engine, too. All files are run with the newest engine that is unpacked. */
  readonly hasTwoEngines?: true;
}

/** By their path from `test`, without `.test.ts`. Files that are not named take `otherLabSeconds`. */
export const labFiles: Readonly<Record<string, LabFile>> = {
  'conformance/clients/clients': { seconds: 100, feature: 'Docker’s API, by three clients' },
  'lab/benches/tiny-benches': { seconds: 200 },
  'lab/comparison/comparison': { seconds: 200 },
  'lab/dashboard/dashboard': { seconds: 90, feature: 'the dashboard' },
  'lab/debian/debian-13': { seconds: 270, needsQuiet: true },
  'lab/debian/doctor-firewalls': { seconds: 200 },
  'lab/docker/docker-cli': { seconds: 40, feature: 'the stock docker command' },
  'lab/docker/docker-flags': { seconds: 78 },
  'lab/docker/engine': { seconds: 30, hasTwoEngines: true },
  'lab/hosts/changed-addresses': { seconds: 75 },
  'lab/hosts/changed-machines': { seconds: 115 },
  'lab/hosts/host-networks': { seconds: 80 },
  'lab/hosts/unusable-networks': { seconds: 70 },
  'lab/hosts/profiles': { seconds: 50 },
  'lab/hosts/real-programs': { seconds: 60 },
  'lab/hosts/firewall-diagnosis': { seconds: 120 },
  'lab/hosts/firewalls': { seconds: 60 },
  'lab/hosts/resolvers': { seconds: 80 },
  'lab/maintenance/cleanup': { seconds: 40, hasTwoEngines: true },
  'lab/maintenance/doctor': { seconds: 90 },
  'lab/monitoring/alerts': { seconds: 150 },
  'lab/networks/data-plane': {
    seconds: 95,
    feature: 'overlay networks and published ports',
    hasTwoEngines: true,
  },
  'lab/networks/encryption': { seconds: 50 },
  'lab/networks/network-sight': { seconds: 119 },
  'lab/networks/overlay-pairs': { seconds: 53 },
  'lab/nodes/agent-oracle': { seconds: 127 },
  'lab/nodes/clock-ahead': { seconds: 45 },
  'lab/nodes/daemon-restart': { seconds: 75, feature: 'restarts' },
  'lab/nodes/failover': {
    seconds: 80,
    feature: 'failover of managers and of nodes',
    hasTwoEngines: true,
  },
  'lab/nodes/fault-run': { seconds: 66, needsQuiet: true },
  'lab/nodes/faults': { seconds: 95 },
  'lab/nodes/leaving': { seconds: 30, feature: 'leaving' },
  'lab/nodes/membership': { seconds: 130 },
  'lab/nodes/recovery': { seconds: 57 },
  'lab/nodes/returning': { seconds: 46 },
  'lab/nodes/upgrade': { seconds: 130 },
  'lab/packages/installations': { seconds: 250 },
  'lab/services/autoscale': { seconds: 117 },
  'lab/services/rollout-load': { seconds: 116, needsQuiet: true },
  'lab/services/service-extras': { seconds: 83 },
  'lab/services/service-rotation': { seconds: 64 },
  'lab/services/service-upkeep': { seconds: 164 },
  'lab/services/services': { seconds: 65, feature: 'services' },
  'lab/services/task-exec': { seconds: 45, feature: 'commands in tasks' },
};

export const otherLabSeconds = 30;
