/** Random jobs, scheduled jobs and autoscaled services. */
import type { ServiceMode, ServiceSpec, TaskSpec } from '../../../proto/objects/objects.ts';
import type { SeededRandom } from '../effects/random.ts';

const second = 1e9;
/** A container label that sets the percentage of starts in which the process fails. */
export const flakyLabel = 'simulation.flaky';
/** A container label that sets how long a job's process runs. */
export const tookLabel = 'shoal.simulated.exit-after-ms';
export const cronLabel = 'shoal.cron';
const scaleLabel = 'shoal.autoscale';
/** A schedule that never becomes due during a simulation run. */
export const rareSchedule = '0 0 1 1 *';

/** Seconds between the runs of a schedule. Each period divides a minute evenly, so that the checks can easily compute the next run time. */
const periods = [3, 5, 10] as const;

/** Returns the period in ms of a schedule that this file generates, and undefined for other schedules. */
export function periodMsOf(schedule: string | undefined): number | undefined {
  const seconds = /^\*\/(\d+) \* \* \* \* \*/.exec(schedule ?? '')?.[1];
  return seconds === undefined ? undefined : Number(seconds) * 1000;
}

/** A random job, scheduled job or autoscaled service. */
export function variedSpecOf(random: SeededRandom, Name: string): ServiceSpec {
  const draw = random.float();
  if (draw < 0.3) return jobOf(random, Name, {});
  if (draw < 0.65) return jobOf(random, Name, scheduleOf(random));
  return scaledOf(random, Name);
}

function scheduleOf(random: SeededRandom): Record<string, string> {
  return {
    [cronLabel]: `*/${periods[random.integer(periods.length)]} * * * * *`,
    [`${cronLabel}.overlap`]: (['forbid', 'replace', 'allow', 'forbid'] as const)[random.integer(4)]!,
    [`${cronLabel}.history`]: String(2 + random.integer(6)),
  };
}

function jobOf(random: SeededRandom, Name: string, Labels: Record<string, string>): ServiceSpec {
  const RestartPolicy: NonNullable<TaskSpec['RestartPolicy']> = {
    Condition: (['any', 'on-failure', 'on-failure', 'none'] as const)[random.integer(4)]!,
    MaxAttempts: random.integer(3),
    Delay: (0.2 + random.float()) * second,
  };
  const isBounded = RestartPolicy.Condition === 'none' || RestartPolicy.MaxAttempts !== 0;
  const flaky = isBounded ? [0, 40, 100][random.integer(3)]! : [0, 20, 40][random.integer(3)]!;
  const isScheduled = Labels[cronLabel] !== undefined;
  const tookMs = 50 + Math.floor(random.float() ** 2 * (isScheduled ? 8_000 : 4_000));
  const Mode: ServiceMode =
    random.integer(4) === 0
      ? { GlobalJob: {} }
      : {
          ReplicatedJob: {
            MaxConcurrent: 1 + random.integer(3),
            TotalCompletions: 1 + random.integer(isScheduled ? 3 : 6),
          },
        };
  return {
    Name,
    Labels,
    TaskTemplate: {
      ContainerSpec: {
        Image: 'job:exit-0',
        Labels: { [tookLabel]: String(tookMs), [flakyLabel]: String(flaky) },
        StopGracePeriod: 2 * second,
      },
      RestartPolicy,
    },
    Mode,
  };
}

function scaledOf(random: SeededRandom, Name: string): ServiceSpec {
  const isMemory = random.integer(2) === 0;
  const min = 1 + random.integer(2);
  const max = min + 1 + random.integer(5);
  const windowOf = (): string => `${random.integer(4) * 3}s`;
  return {
    Name,
    Labels: {
      [`${scaleLabel}.min`]: String(min),
      [`${scaleLabel}.max`]: String(max),
      [`${scaleLabel}.metric`]: isMemory ? 'memory' : 'cpu',
      [`${scaleLabel}.target`]: isMemory ? '100m' : '50%',
      [`${scaleLabel}.up-window`]: windowOf(),
      [`${scaleLabel}.down-window`]: windowOf(),
      [`${scaleLabel}.cooldown`]: windowOf(),
    },
    TaskTemplate: {
      ContainerSpec: { Image: 'web:1', Labels: {}, StopGracePeriod: 2 * second },
      RestartPolicy: { Condition: 'any', Delay: 0.5 * second },
    },
    Mode: { Replicated: { Replicas: random.integer(max + 3) } },
    UpdateConfig: { Parallelism: 1, Monitor: second, FailureAction: 'continue' },
  };
}

/** Returns a random update for a job or autoscaled service. The update forces a run, or changes the command or the replica count. */
export function variedChange(random: SeededRandom, spec: ServiceSpec): ServiceSpec {
  const { TaskTemplate, Mode } = spec;
  const { ContainerSpec, ForceUpdate = 0 } = TaskTemplate;
  const draw = random.float();
  if (Mode.Replicated && draw < 0.4)
    return { ...spec, Mode: { Replicated: { Replicas: random.integer(9) } } };
  if (draw < 0.7) return { ...spec, TaskTemplate: { ...TaskTemplate, ForceUpdate: ForceUpdate + 1 } };
  const Env = [`VERSION=${random.integer(1000)}`];
  return { ...spec, TaskTemplate: { ...TaskTemplate, ContainerSpec: { ...ContainerSpec, Env } } };
}
