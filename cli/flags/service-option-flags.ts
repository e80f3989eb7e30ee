/**
 * The flags of `service create` and `service update` for service options, for which Docker's API has no field: each sets a
 * label of the service (proto/options/service-options.ts), and an empty value removes it. The managers check them.
 */
import type { ServiceSpec } from '../../proto/objects/objects.ts';
import { dockerSocketLabel } from '../../proto/options/docker-socket.ts';
import { isolationLabel } from '../../proto/options/isolation.ts';
import { rotateLabel } from '../../proto/options/rotation.ts';
import type { ScalarFlag } from './service-flags.ts';

function labelFlag(flags: string, label: string, description: string): ScalarFlag {
  return { flags, description, apply: (spec, value) => withLabel(spec, label, value) };
}

function withLabel(spec: ServiceSpec, label: string, value: string): ServiceSpec {
  const { [label]: _before, ...Labels } = spec.Labels ?? {};
  return { ...spec, Labels: value === '' ? Labels : { ...Labels, [label]: value } };
}

export const optionFlags: readonly ScalarFlag[] = [
  labelFlag(
    '--rotate <how>',
    rotateLabel,
    'what a new version of a config or secret does: restart, signal:SIGHUP or none (default restart)',
  ),
  labelFlag(
    '--drain <order>',
    'shoal.drain',
    'how its tasks leave a drained node: start-first, stop-first or at-once (default: as its updates go)',
  ),
  labelFlag(
    '--rollout-share <percent>',
    'shoal.rollout.share',
    'share of new connections for tasks of the new version during an update, such as 10%',
  ),
  labelFlag(
    '--rebalance <how>',
    'shoal.rebalance',
    'move tasks to nodes with less load automatically: on, off, or how many at a time (default off)',
  ),
  labelFlag(
    '--partition <policy>',
    'shoal.partition',
    'when tasks of a lost node are replaced: replace (at once), wait:10m or never (default replace)',
  ),
  labelFlag(
    '--stop-on-isolation <how>',
    isolationLabel,
    'whether a node that is cut off stops its tasks before replacements start: true, after:30s or false (default false)',
  ),
  labelFlag(
    '--cron <schedule>',
    'shoal.cron',
    "when a job runs: cron's five fields, or six with seconds first",
  ),
  labelFlag('--cron-timezone <name>', 'shoal.cron.timezone', 'time zone of the schedule (default UTC)'),
  labelFlag(
    '--cron-overlap <policy>',
    'shoal.cron.overlap',
    'what to do when the previous run has not ended: forbid (skip the run), replace or allow (default forbid)',
  ),
  labelFlag(
    '--device <list>',
    'shoal.devices',
    'devices of the host, separated by commas: /dev/NAME[:/dev/NAME[:rwm]]',
  ),
  labelFlag(
    '--gpu <resource>',
    'shoal.gpu',
    'generic resource that stands for GPUs: its containers get the ones that it reserves',
  ),
  labelFlag(
    '--volume-sticky <true|false>',
    'shoal.volume.sticky',
    'keep each slot on the node that it ran on, which has its volumes',
  ),
  labelFlag(
    '--autoscale-max <count>',
    'shoal.autoscale.max',
    'scale it automatically, to at most this many tasks',
  ),
  labelFlag(
    '--autoscale-min <count>',
    'shoal.autoscale.min',
    'minimum number of tasks with automatic scaling (default 1)',
  ),
  labelFlag(
    '--autoscale-metric <metric>',
    'shoal.autoscale.metric',
    'metric that it is scaled by: cpu, memory or prometheus:NAME (default cpu)',
  ),
  labelFlag(
    '--autoscale-target <amount>',
    'shoal.autoscale.target',
    'target of the metric for each task: 70% of its reservation (cpu, memory), 200m (memory), 25 (prometheus)',
  ),
  labelFlag(
    '--autoscale-up-window <duration>',
    'shoal.autoscale.up-window',
    'how long the metric must ask for more tasks first (default 0s)',
  ),
  labelFlag(
    '--autoscale-down-window <duration>',
    'shoal.autoscale.down-window',
    'how long the metric must ask for fewer tasks first (default 5m)',
  ),
  labelFlag(
    '--autoscale-cooldown <duration>',
    'shoal.autoscale.cooldown',
    'minimum time between two changes (default 30s)',
  ),
  labelFlag(
    '--autoscale-source <service>',
    'shoal.autoscale.source',
    'service whose tasks serve the metric, such as a queue; their values are added up',
  ),
  labelFlag('--autoscale-port <port>', 'shoal.autoscale.port', 'port at which a task serves its metrics'),
  labelFlag(
    '--autoscale-path <path>',
    'shoal.autoscale.path',
    'path at which a task serves its metrics (default /metrics)',
  ),
  labelFlag('--shm-size <size>', 'shoal.shm-size', 'size of /dev/shm, such as 64m'),
  labelFlag(
    '--security-opt <list>',
    'shoal.security-opt',
    'security options, separated by commas, such as seccomp=unconfined',
  ),
  labelFlag('--ipc <mode>', 'shoal.ipc', 'IPC namespace: none, private, shareable or host'),
  labelFlag('--pid <mode>', 'shoal.pid', 'process namespace: host'),
  labelFlag(
    '--privileged <true|false>',
    'shoal.privileged',
    'give it full access to the host, if the cluster allows that',
  ),
  labelFlag(
    '--docker-socket <cluster|engine>',
    dockerSocketLabel,
    'what answers on a mounted Docker socket: the cluster and the engine, or the engine alone (default cluster)',
  ),
  labelFlag(
    '--cron-history <count>',
    'shoal.cron.history',
    'number of runs to keep in the history (default 10)',
  ),
];
