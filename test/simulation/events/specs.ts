/** Random services and networks for a simulated workload. */
import { newMeta } from '../../../manager/model/change.ts';
import type { NetworkId } from '../../../proto/objects/ids.ts';
import type { Network, Secret, ServiceSpec, UpdateConfig } from '../../../proto/objects/objects.ts';
import { isolationLabel } from '../../../proto/options/isolation.ts';
import type { SeededRandom } from '../effects/random.ts';

const second = 1e9;

/** Label of services that can't reach their desired state; the value is the reason. */
export const unreachableLabel = 'simulation.hopeless';
/** The reasons for which a task never runs. They also prevent an update from finishing. */
export const neverRunning: ReadonlySet<string> = new Set(['nowhere', 'never healthy', 'no room']);

/** Why a service can't reach its desired state: its tasks fail, are unschedulable, are never healthy or have no image. */
function unreachableReason(Name: string): 'fails' | 'nowhere' | 'never healthy' | 'no image' {
  const number = Number(Name.replace(/\D/g, ''));
  return (['nowhere', 'fails', 'never healthy', 'nowhere', 'no image'] as const)[number % 5]!;
}

/** A random service, as a client creates it. */
export function serviceSpecOf(
  random: SeededRandom,
  Name: string,
  networks: readonly Network[],
  secrets: readonly Secret[],
  isGuarded = false,
): ServiceSpec {
  const spec = drawSpec(random, Name, networks, secrets);
  if (!isGuarded) return spec;
  return {
    ...spec,
    Labels: { ...spec.Labels, [isolationLabel]: random.integer(2) === 0 ? 'after:5s' : 'after:15s' },
    Mode: { Replicated: { Replicas: 1 + random.integer(2) } },
  };
}

function drawSpec(
  random: SeededRandom,
  Name: string,
  networks: readonly Network[],
  secrets: readonly Secret[],
): ServiceSpec {
  const isGlobal = random.integer(5) === 0;
  const isHopeless = random.integer(10) < 2;
  const hope = isHopeless ? unreachableReason(Name) : undefined;
  const labels: Record<string, string> =
    hope === 'never healthy' ? { 'shoal.simulated.health': 'starting' } : {};
  if (random.integer(4) === 0) labels['shoal.simulated.stop-ms'] = String(random.integer(3_000));
  const health = random.integer(4) === 0;
  return {
    Name,
    Labels: hope ? { [unreachableLabel]: hope } : {},
    TaskTemplate: {
      ContainerSpec: {
        Image: hope === 'fails' ? 'fail:exit-1' : hope === 'no image' ? 'missing:1' : 'web:1',
        Labels: labels,
        StopGracePeriod: 2 * second,
        ...(health || hope === 'never healthy'
          ? { Healthcheck: { Test: ['CMD', 'true'], Interval: second } }
          : {}),
        ...(secrets.length > 0
          ? {
              Secrets: secrets.map(({ ID, Spec }) => ({
                SecretID: ID,
                SecretName: Spec.Name,
                File: { Name: Spec.Name, UID: '0', GID: '0', Mode: 0o444 },
              })),
            }
          : {}),
      },
      ...(hope === 'nowhere' ? { Placement: { Constraints: ['node.labels.room == none'] } } : {}),
      RestartPolicy: { Condition: 'any', Delay: isHopeless ? 3 * second : random.integer(3) * 0.5 * second },
      ...(networks.length > 0 ? { Networks: networks.map(({ ID }) => ({ Target: ID })) } : {}),
    },
    Mode: isGlobal ? { Global: {} } : { Replicated: { Replicas: 1 + random.integer(5) } },
    UpdateConfig: updateConfigOf(random),
    RollbackConfig: updateConfigOf(random),
  };
}

/** Returns a service that may need more resources than the cluster has. It may depend on one of the services in `others`. */
export function scarceSpecOf(
  random: SeededRandom,
  Name: string,
  networks: readonly Network[],
  others: readonly string[],
): ServiceSpec {
  const oneIn = (count: number) => random.integer(count) === 0;
  const dependency = oneIn(3) ? others[random.integer(others.length)] : undefined;
  const port = { TargetPort: 80, PublishedPort: 80, PublishMode: 'host' } as const;
  return {
    Name,
    Labels: { [unreachableLabel]: 'no room', ...(dependency && { 'shoal.depends-on': dependency }) },
    TaskTemplate: {
      ContainerSpec: { Image: 'web:1', StopGracePeriod: 2 * second },
      Placement: {
        ...(oneIn(6) && { Constraints: ['node.labels.room == none'] }),
        ...(oneIn(5) && { MaxReplicas: 1 }),
      },
      ...(oneIn(2) && { Resources: { Reservations: { MemoryBytes: (5 + random.integer(8)) * 2 ** 30 } } }),
      RestartPolicy: { Condition: 'any', Delay: random.integer(3) * 0.5 * second },
      Networks: networks.map(({ ID }) => ({ Target: ID })),
    },
    EndpointSpec: { Mode: oneIn(3) ? 'dnsrr' : 'vip', Ports: oneIn(6) ? [port] : [] },
    Mode: oneIn(5) ? { Global: {} } : { Replicated: { Replicas: 1 + random.integer(8) } },
    UpdateConfig: updateConfigOf(random),
    RollbackConfig: updateConfigOf(random),
  };
}

function updateConfigOf(random: SeededRandom): UpdateConfig {
  return {
    Parallelism: random.integer(3),
    Delay: random.integer(2) * 0.3 * second,
    FailureAction: (['pause', 'continue', 'pause'] as const)[random.integer(3)]!,
    Monitor: second,
    MaxFailureRatio: 0.5,
    Order: random.integer(2) === 0 ? 'start-first' : 'stop-first',
  };
}

/** Returns an overlay network. Without `Subnet`, the allocator adds a subnet. */
export function networkOf(id: NetworkId, Name: string, Subnet?: string): Network {
  return {
    ...newMeta(id),
    Spec: {
      Name,
      Labels: {},
      DriverConfiguration: { Name: 'overlay' },
      Scope: 'swarm',
      Attachable: true,
      ...(Subnet && { IPAMOptions: { Configs: [{ Subnet }] } }),
    },
    IPAMOptions: { Driver: { Name: 'default' }, Configs: [] },
  };
}
