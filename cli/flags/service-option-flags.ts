/**
 * The flags of `service create` and `service update` for service options, for which Docker's API has no field: each sets a
 * label of the service (proto/options/service-options.ts), and an empty value removes it. The managers check them.
 */
import type { ServiceSpec } from '../../proto/objects/objects.ts';
import { defaultRetentionText } from '../../proto/options/backup-options.ts';
import { dockerSocketLabel } from '../../proto/options/docker-socket.ts';
import { isolationLabel } from '../../proto/options/isolation.ts';
import { rotateLabel } from '../../proto/options/rotation.ts';
import type { ScalarFlag } from './service-flags.ts';

function labelFlag(flags: string, label: string, description: string): ScalarFlag {
  return { flags, description, apply: (spec, value) => withLabel(spec, label, value) };
}

export function withLabel(spec: ServiceSpec, label: string, value: string): ServiceSpec {
  const { [label]: _before, ...Labels } = spec.Labels ?? {};
  return { ...spec, Labels: value === '' ? Labels : { ...Labels, [label]: value } };
}

export const optionFlags: readonly ScalarFlag[] = [
  labelFlag(
    '--rotate <how>',
    rotateLabel,
    'action when a config or secret is updated: restart, signal:SIGHUP or none (default restart)',
  ),
  labelFlag(
    '--drain <order>',
    'shoal.drain',
    'how tasks leave a drained node: start-first, stop-first or at-once (default: the update order)',
  ),
  labelFlag(
    '--rollout-share <percent>',
    'shoal.rollout.share',
    'percentage of new connections sent to updated tasks during an update, such as 10%',
  ),
  labelFlag(
    '--rebalance <how>',
    'shoal.rebalance',
    'move tasks to less loaded nodes automatically: on, off, or a number of tasks at a time (default off)',
  ),
  labelFlag(
    '--partition <policy>',
    'shoal.partition',
    'when tasks of a lost node are replaced: replace (at once), wait:10m or never (default replace)',
  ),
  labelFlag(
    '--stop-on-isolation <how>',
    isolationLabel,
    'stop tasks on an isolated node before their replacements start: true, after:30s or false (default false)',
  ),
  labelFlag('--cron <schedule>', 'shoal.cron', 'job schedule: five cron fields, or six with seconds first'),
  labelFlag('--cron-timezone <name>', 'shoal.cron.timezone', 'time zone of the schedule (default UTC)'),
  labelFlag(
    '--cron-overlap <policy>',
    'shoal.cron.overlap',
    'action if the previous run is still active: forbid (skip the run), replace or allow (default forbid)',
  ),
  labelFlag(
    '--device <list>',
    'shoal.devices',
    'host devices to add, separated by commas: /dev/NAME[:/dev/NAME[:rwm]]',
  ),
  labelFlag(
    '--gpu <resource>',
    'shoal.gpu',
    'generic resource that represents GPUs; containers get the GPUs that their task reserves',
  ),
  labelFlag(
    '--volume-sticky <true|false>',
    'shoal.volume.sticky',
    'true keeps every replica on its node, false lets tasks leave their volumes behind (default: tasks stay with their volumes)',
  ),
  labelFlag(
    '--volume-overlap <true|false>',
    'shoal.volume.overlap',
    'let the old and the new container of a replica write to a volume at the same time, as start-first needs',
  ),
  labelFlag('--backup <schedule>', 'shoal.backup', 'cron schedule for backups of its volumes'),
  labelFlag(
    '--backup-timezone <name>',
    'shoal.backup.timezone',
    'time zone of the backup schedule (default UTC)',
  ),
  labelFlag(
    '--backup-keep <rules>',
    'shoal.backup.keep',
    `which snapshots are kept: all, a number, or rules (default ${defaultRetentionText})`,
  ),
  labelFlag(
    '--backup-mode <mode>',
    'shoal.backup.mode',
    'pause (consistent) or live (for plain files; tasks are not paused) (default pause)',
  ),
  labelFlag(
    '--backup-max-pause <duration>',
    'shoal.backup.max-pause',
    'how long a backup may pause the tasks (default 30s)',
  ),
  labelFlag(
    '--backup-exclude <paths>',
    'shoal.backup.exclude',
    'the targets of mounts that backups leave out, separated by commas',
  ),
  labelFlag(
    '--backup-dump <command>',
    'shoal.backup.dump',
    'shell command in the task whose output is backed up in place of the files',
  ),
  labelFlag(
    '--backup-load <command>',
    'shoal.backup.load',
    'shell command that loads such a dump from its standard input, for volume restore',
  ),
  labelFlag(
    '--autoscale-max <count>',
    'shoal.autoscale.max',
    'enable autoscaling, with this maximum number of tasks',
  ),
  labelFlag(
    '--autoscale-min <count>',
    'shoal.autoscale.min',
    'minimum number of tasks for autoscaling (default 1)',
  ),
  labelFlag(
    '--autoscale-metric <metric>',
    'shoal.autoscale.metric',
    'metric to scale by: cpu, memory or prometheus:NAME (default cpu)',
  ),
  labelFlag(
    '--autoscale-target <amount>',
    'shoal.autoscale.target',
    'target value per task: 70% of its reservation (cpu, memory), 200m (memory), 25 (prometheus)',
  ),
  labelFlag(
    '--autoscale-up-window <duration>',
    'shoal.autoscale.up-window',
    'how long the metric must stay high before scaling up (default 0s)',
  ),
  labelFlag(
    '--autoscale-down-window <duration>',
    'shoal.autoscale.down-window',
    'how long the metric must stay low before scaling down (default 5m)',
  ),
  labelFlag(
    '--autoscale-cooldown <duration>',
    'shoal.autoscale.cooldown',
    'minimum time between scaling steps (default 30s)',
  ),
  labelFlag(
    '--autoscale-source <service>',
    'shoal.autoscale.source',
    'service whose tasks serve the metric, such as a queue; their values are added up',
  ),
  labelFlag('--autoscale-port <port>', 'shoal.autoscale.port', 'port on which tasks serve metrics'),
  labelFlag(
    '--autoscale-path <path>',
    'shoal.autoscale.path',
    'path on which tasks serve metrics (default /metrics)',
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
    'give extended privileges to the containers, if the cluster allows it',
  ),
  labelFlag(
    '--docker-socket <cluster|engine>',
    dockerSocketLabel,
    'API served on a mounted Docker socket: cluster (includes the engine API) or engine (default cluster)',
  ),
  labelFlag(
    '--cron-history <count>',
    'shoal.cron.history',
    'number of runs to keep in the history (default 10)',
  ),
];
