/** Random services with volumes. Their names are fixed, so that a service that is created again finds its old data. */
import type { Mount, Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import type { SeededRandom } from '../effects/random.ts';

const second = 1e9;
const mountRoot = '/simulated/';
export const stickyLabel = 'shoal.volume.sticky';
export const overlapLabel = 'shoal.volume.overlap';
export const missingImage = 'missing:1';
export const workingImage = 'web:1';
/** Each slot of the service `pinned` has its own copy of this volume. */
export const pinnedVolume = 'pinned-data';
export const stackName = 'books';

/** The properties that stay the same when a service is created again. */
export interface Application {
  readonly name: string;
  readonly writes: readonly string[];
  readonly reads?: readonly string[];
  /** The replica counts that users can choose; absent for a job. */
  readonly replicas?: readonly number[];
  readonly labels?: Readonly<Record<string, string>>;
}

/** Whether a service belongs to the simulated volume users. Other clients don't change such a service. */
export function hasVolumes({ Spec }: Service): boolean {
  return Spec.TaskTemplate.ContainerSpec.Mounts?.some(({ Target }) => Target?.startsWith(mountRoot)) === true;
}

const mostlyOne = [0, 1, 1, 1, 1, 3];

/** Returns the applications of a run. They form one or two groups, and the applications in a group share volumes. */
export function applicationsOf(random: SeededRandom): Application[] {
  const sometimes = <T>(one: T): T[] => (random.integer(2) === 0 ? [one] : []);
  const groups: (() => Application[])[] = [
    () => [{ name: 'db', writes: ['db-data', ...sometimes('db-log')], replicas: mostlyOne }],
    () => [
      { name: 'wiki', writes: ['pages'], replicas: mostlyOne },
      ...sometimes({ name: 'reader', writes: [], reads: ['pages'], replicas: [1, 2] }),
      ...sometimes({ name: 'indexer', writes: ['index'], reads: ['pages'], replicas: [0, 1, 1] }),
      ...sometimes({ name: 'migration', writes: ['pages'] }),
    ],
    () => [
      {
        name: 'shards',
        writes: ['shard-{{.Task.Slot}}'],
        replicas: [0, 1, 2, 3],
        labels: Object.fromEntries(sometimes([stickyLabel, 'true'])),
      },
    ],
    () => [
      { name: 'pinned', writes: [pinnedVolume], replicas: [0, 1, 2, 3], labels: { [stickyLabel]: 'true' } },
    ],
    () => [
      { name: 'cache', writes: ['cache-data'], replicas: [0, 1, 1], labels: { [stickyLabel]: 'false' } },
    ],
    () => [{ name: 'uploads', writes: ['files'], replicas: [0, 1, 1], labels: { [overlapLabel]: 'true' } }],
  ];
  const chosen = new Set([random.integer(3), random.integer(groups.length)]);
  return [...chosen].flatMap((at) => groups[at]!());
}

/** A random service of the application, as a user creates it. */
export function specOf(random: SeededRandom, application: Application): ServiceSpec {
  const { name, writes, reads = [], replicas, labels = {} } = application;
  const mount = (Source: string, at: number): Mount => ({
    Type: 'volume',
    Source,
    Target: `${mountRoot}${at}`,
    ...(reads.includes(Source) ? { ReadOnly: true } : {}),
  });
  return {
    Name: name,
    Labels: labels,
    TaskTemplate: {
      ContainerSpec: {
        Image: random.integer(8) === 0 ? missingImage : workingImage,
        Labels: {
          'shoal.simulated.stop-ms': String(stopMsOf(random)),
          ...(replicas ? {} : { 'shoal.simulated.exit-after-ms': String(50 + random.integer(3_000)) }),
        },
        Mounts: [...writes, ...reads].map(mount),
        StopGracePeriod: 8 * second,
      },
      RestartPolicy: {
        Condition: replicas ? 'any' : 'on-failure',
        Delay: (0.5 + random.integer(2)) * second,
      },
    },
    ...(replicas
      ? {
          Mode: { Replicated: { Replicas: replicas[random.integer(replicas.length)]! || 1 } },
          UpdateConfig: {
            Parallelism: random.integer(3),
            FailureAction: (['pause', 'continue', 'rollback'] as const)[random.integer(3)]!,
            Monitor: second,
            Order: orderOf(random),
          },
        }
      : { Mode: { ReplicatedJob: { MaxConcurrent: 1, TotalCompletions: 1 } } }),
  };
}

/** The spec with another version of its container. */
export function withImage(spec: ServiceSpec, Image: string, version: number): ServiceSpec {
  const ContainerSpec = { ...spec.TaskTemplate.ContainerSpec, Image, Env: [`VERSION=${version}`] };
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec } };
}

/** An ordinary compose file for a database, without any of our labels. */
export function composeOf(random: SeededRandom): string {
  return `services:
  db:
    image: ${workingImage}
    environment: { VERSION: "${random.integer(4)}" }
    labels: { shoal.simulated.stop-ms: "${stopMsOf(random)}" }
    volumes: [ "data:${mountRoot}0" ]
    deploy:
      restart_policy: { delay: 1s }
      update_config: { monitor: 1s, order: ${orderOf(random)} }
volumes:
  data: {}
`;
}

function orderOf(random: SeededRandom): 'start-first' | 'stop-first' {
  return random.integer(2) === 0 ? 'start-first' : 'stop-first';
}

/** Databases often take longer to stop than their replacement takes to start. */
function stopMsOf(random: SeededRandom): number {
  return random.integer(3) === 0 ? 50 : 500 + random.integer(6_000);
}
