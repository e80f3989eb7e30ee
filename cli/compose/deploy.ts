/** Compiles the `deploy` section of a service: replicas, resources, placement, restarts and updates. */

import type {
  Placement,
  RestartPolicy,
  ServiceMode,
  TaskSpec,
  UpdateConfig,
} from '../../proto/objects/objects.ts';
import { parseConstraints } from '../../proto/options/placement-constraint.ts';
import { parseDuration } from '../../proto/syntax/duration.ts';
import { parseBytes, parseCpus } from '../../proto/syntax/quantity.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import type { Gpus } from './gpu-reservation.ts';
import type { ComposeDeploy, ComposeService } from './schema.ts';
import { present, type Scope, some } from './scope.ts';
import type { Path } from './yaml/yaml-tree.ts';

export function modeOf(scope: Scope, path: Path, deploy: ComposeDeploy | undefined): ServiceMode {
  const mode = deploy?.mode ?? 'replicated';
  const replicas = deploy?.replicas;
  if (replicas !== undefined && (mode === 'global' || mode === 'global-job')) {
    scope.error([...path, 'replicas'], 'replicas can only be used with replicated or replicated-job mode');
  }
  if (mode === 'global') return { Global: {} };
  if (mode === 'global-job') return { GlobalJob: {} };
  if (mode === 'replicated-job')
    return { ReplicatedJob: { MaxConcurrent: replicas ?? 1, TotalCompletions: replicas ?? 1 } };
  // Without `replicas`, an existing service keeps its count, because somebody may have scaled it. A new service gets 1.
  return { Replicated: replicas === undefined ? {} : { Replicas: replicas } };
}

type Resources = NonNullable<TaskSpec['Resources']>;

export function resourcesOf(
  scope: Scope,
  path: Path,
  deploy: ComposeDeploy | undefined,
  { reserved }: Gpus,
): Resources | undefined {
  const limits = deploy?.resources?.limits;
  const reservations = deploy?.resources?.reservations ?? (reserved && {});
  if (!limits && !reservations) return undefined;
  const at = [...path, 'resources'];
  const cpusAndMemory = (part: 'limits' | 'reservations') => ({
    NanoCPUs: scope.given([...at, part, 'cpus'], deploy?.resources?.[part]?.cpus || undefined, parseCpus),
    MemoryBytes: scope.given([...at, part, 'memory'], deploy?.resources?.[part]?.memory, parseBytes),
  });
  const generic = (reservations?.generic_resources ?? []).flatMap(({ discrete_resource_spec: one }) =>
    one ? [{ DiscreteResourceSpec: { Kind: one.kind, Value: one.value } }] : [],
  );
  if (reserved) generic.push({ DiscreteResourceSpec: reserved });
  return present<Resources>({
    Limits: limits && present({ ...cpusAndMemory('limits'), Pids: limits.pids }),
    Reservations:
      reservations && present({ ...cpusAndMemory('reservations'), GenericResources: some(generic) }),
  });
}

/** Returns the restart policy from `deploy`. As in Docker, the service's `restart` key is the fallback. */
export function restartOf(scope: Scope, path: Path, service: ComposeService): RestartPolicy | undefined {
  const policy = service.deploy?.restart_policy;
  const at = [...path, 'deploy', 'restart_policy'];
  if (policy) {
    return present<RestartPolicy>({
      Condition: policy.condition,
      Delay: scope.given([...at, 'delay'], policy.delay, parseDuration),
      MaxAttempts: policy.max_attempts,
      Window: scope.given([...at, 'window'], policy.window, parseDuration),
    });
  }
  if (!service.restart) return undefined;
  const [name, attempts] = service.restart.split(':');
  const known = ['no', 'always', 'unless-stopped', 'on-failure'];
  if (!known.includes(name!) || (attempts !== undefined && !/^\d+$/.test(attempts))) {
    scope.error(
      [...path, 'restart'],
      `must be one of ${known.join(', ')}, not ${JSON.stringify(service.restart)}`,
    );
    return undefined;
  }
  if (name === 'no') {
    scope.warn(
      [...path, 'restart'],
      `ignored: tasks are restarted anyway; set deploy.restart_policy.condition to none, or use \`${shoal} compose up\``,
    );
    return undefined;
  }
  if (name !== 'on-failure') return { Condition: 'any' };
  return present<RestartPolicy>({
    Condition: 'on-failure',
    MaxAttempts: attempts === undefined ? undefined : Number(attempts),
  });
}

export function placementOf(scope: Scope, path: Path, deploy?: ComposeDeploy): Placement | undefined {
  const placement = deploy?.placement;
  if (!placement) return undefined;
  placement.constraints?.forEach((constraint, index) => {
    scope.attempt([...path, 'placement', 'constraints', index], () => parseConstraints([constraint]));
  });
  return present<Placement>({
    Constraints: some(placement.constraints),
    Preferences: some(placement.preferences?.map(({ spread }) => ({ Spread: { SpreadDescriptor: spread } }))),
    MaxReplicas: placement.max_replicas_per_node,
  });
}

export function updateConfigOf(
  scope: Scope,
  path: Path,
  config: ComposeDeploy['update_config'],
): UpdateConfig | undefined {
  if (!config) return undefined;
  if ((config.max_failure_ratio ?? 0) > 1) {
    scope.error([...path, 'max_failure_ratio'], 'must be between 0 and 1');
  }
  return present<UpdateConfig>({
    Parallelism: config.parallelism ?? 1,
    Delay: scope.given([...path, 'delay'], config.delay, parseDuration),
    FailureAction: config.failure_action,
    Monitor: scope.given([...path, 'monitor'], config.monitor, parseDuration),
    MaxFailureRatio: config.max_failure_ratio,
    Order: config.order,
  });
}
