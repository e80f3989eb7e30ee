/** The differences from Compose that the random comparison accepts. Pure. */
import { type Difference, type Observation, type Outcome, programText } from './outcome.ts';
import type { Service } from './sequence.ts';

export interface Allowed {
  /** A phrase of the sentence in `documentedDifferences` that gives the reason. */
  readonly reason: string;
  /** What Shoal's command must tell the user. */
  readonly note?: RegExp;
  /** The products may have different data afterwards, or containers that `up` can't repair. */
  readonly needsDown?: true;
  explains(difference: Difference, outcome: Outcome): boolean;
  /** Whether the products now differ in what they have stored, although no container shows that yet. */
  isHidden?(outcome: Outcome): boolean;
}

const commandOf = ({ step }: Outcome) => ('command' in step ? step.command : step.change);
const containersOf = ({ containers }: Observation, name: string) =>
  containers.filter(({ service }) => service === name);

/** Whether a difference is only about the containers of services that pass `test`. */
function concerns({ aspect, compose, shoal }: Difference, test: (name: string) => boolean): boolean {
  const nameOf = (entry: string) => entry.split(aspect === 'logs' ? /-\d+ / : ' ')[0]!;
  return /^(programs|events|ps|logs)$/.test(aspect) && [...compose, ...shoal].map(nameOf).every(test);
}

/** Returns the direct and indirect dependencies of a service, including those that have left the files. */
function needsOf(outcome: Outcome, name: string): [string, 'started' | 'ready'][] {
  const needs: Service['needs'] = outcome.world.services.find((one) => one.name === name)?.needs;
  return Object.entries(needs ?? {}).flatMap((need) => [need, ...needsOf(outcome, need[0])]);
}

function hasBrokenDependency(outcome: Outcome, name: string): boolean {
  return needsOf(outcome, name).some(
    ([other, need]) =>
      !containersOf(outcome.compose, other).some(({ program, status, loops }) =>
        program === 'exits'
          ? status.startsWith('Exited (0)')
          : status.startsWith('Up') && (need === 'started' || !(loops || status.includes('unhealthy'))),
      ),
  );
}

/** Whether an entry of `order` is about a service that only got more replicas, while its running dependency was replaced. */
function isScaledDuringUpdate(entry: string, { shoal }: Outcome): boolean {
  const [, name = '', other] = /^(\S+) starts before (\S+) is ready$/.exec(entry) ?? [];
  const own = shoal.events.filter(({ service }) => service === name);
  return (
    own.every(({ action }) => action === 'start') &&
    containersOf(shoal, name).filter(({ state }) => state === 'running').length > own.length &&
    shoal.events.some(({ service, action }) => service === other && action === 'kill')
  );
}

/** Whether Shoal's new replicas are like a container that Compose has kept because of --no-recreate. */
function isScaledWithOldSettings({ aspect, compose, shoal }: Difference, outcome: Outcome): boolean {
  const { step } = outcome;
  if (aspect !== 'programs' || !('command' in step) || !step.flags.includes('--no-recreate')) return false;
  const programs = outcome.compose.containers.map(programText);
  return compose.length === shoal.length && shoal.every((entry) => programs.includes(entry));
}

const withoutFile = (entries: readonly string[]) =>
  String(entries.map((one) => one.replace(/file=\d+/g, '')));
const isOldFile = ({ compose, shoal }: Difference) => withoutFile(compose) === withoutFile(shoal);

const lacksRegistry = ({ world, compose }: Outcome) => world.isRegistryDown && compose.result.status === 1;

/** The manual needn't explain this. */
export const faultOfCompose = 'a fault of Compose';

export const allowed: readonly Allowed[] = [
  {
    reason: 'reach the cluster only when you run `up` again',
    note: /mounted files of .* have changed/,
    explains: isOldFile,
  },
  {
    reason: 'reach the cluster only when you run `up` again',
    explains: (difference, outcome) => commandOf(outcome) === 'crash' && isOldFile(difference),
  },
  {
    // The deployed dependencies may have other programs, data and replicas than those of the files.
    reason: 'never changes a deployed dependency',
    note: /which run does not change/,
    needsDown: true,
    explains: (_, outcome) => commandOf(outcome) === 'run',
  },
  {
    reason: 'A container starts only while its dependencies are ready',
    explains: (difference, outcome) =>
      commandOf(outcome) !== 'restart' &&
      outcome.shoal.result.status === 1 &&
      concerns(difference, (name) => hasBrokenDependency(outcome, name)),
  },
  {
    // Whether `up -d` is still waiting when the health check fails depends on the other replicas.
    reason: "`up` waits until a changed service's new containers are ready",
    needsDown: true,
    explains: (_, { world, shoal }) => {
      const [, name] = /^Error: service (\S+): unhealthy container/m.exec(shoal.result.stderr) ?? [];
      const isChanged = shoal.result.stdout.includes('Updating service');
      return isChanged && world.services.some((one) => one.name === name && one.program === 'sick');
    },
  },
  {
    // A program that is meant to exit is an ordinary service while no other service waits for its end.
    reason: "`up` waits until a changed service's new containers are ready",
    needsDown: true,
    explains: (_, { world, shoal }) => {
      const [, name] = /^Error: service (\S+): .* tasks exited and will not/m.exec(shoal.result.stderr) ?? [];
      const isChanged = new RegExp(`^Updating service \\S+_${name}$`, 'm').test(shoal.result.stdout);
      return (
        isChanged && world.services.some((one) => one.name === name && one.isJob && one.program === 'fails')
      );
    },
  },
  {
    reason: 'starts by itself once they are',
    explains: (difference, outcome) =>
      concerns(difference, (name) =>
        containersOf(outcome.compose, name).some(({ state }) => state === 'created'),
      ),
  },
  {
    reason: "don't wait for the update of a running dependency",
    explains: ({ aspect, shoal }, outcome) =>
      aspect === 'order' && shoal.every((entry) => isScaledDuringUpdate(entry, outcome)),
  },
  {
    reason: 'new replicas get the settings of the existing replicas',
    needsDown: true,
    explains: isScaledWithOldSettings,
  },
  {
    reason: 'refuses a service whose dependency was removed',
    note: /which is not deployed/,
    explains: (_, outcome) => commandOf(outcome) === 'start',
  },
  {
    reason: 'ignores services that are not deployed',
    needsDown: true,
    explains: (_, outcome) => {
      const [, name] = /^(\S+) is missing dependency/m.exec(outcome.compose.result.stderr) ?? [];
      return commandOf(outcome) === 'start' && !!name && containersOf(outcome.compose, name).length === 0;
    },
  },
  {
    // Compose waits for the dependencies of a service that has no container.
    reason: 'ignores services that are not deployed',
    needsDown: true,
    explains: (_, outcome) => {
      const { world, compose, shoal } = outcome;
      const [, failed] = /Error dependency (\S+) failed to start/.exec(compose.result.stderr) ?? [];
      const waiting = world.services.filter(({ needs }) => failed && needs?.[failed] === 'ready');
      return (
        commandOf(outcome) === 'start' &&
        shoal.result.status === 0 &&
        waiting.length > 0 &&
        waiting.every(({ name }) => containersOf(compose, name).length === 0)
      );
    },
  },
  {
    reason: 'ignores services that are not deployed',
    note: /no such service to start/,
    needsDown: true,
    explains: (_, outcome) => commandOf(outcome) === 'start' && outcome.shoal.result.status === 0,
  },
  {
    reason: 'follows the dependencies of the last `up`',
    note: /waiting for dependency|Error: service /,
    needsDown: true,
    explains: (_, outcome) =>
      commandOf(outcome) === 'start' &&
      outcome.world.services
        .flatMap(({ name }) => needsOf(outcome, name))
        .some(
          ([other]) =>
            !outcome.world.services.some(({ name }) => name === other) &&
            containersOf(outcome.compose, other).some(({ state }) => state === 'exited'),
        ),
  },
  {
    reason: 'Any other node needs the registry',
    note: /connection refused/,
    needsDown: true,
    explains: (_, { world, compose, shoal }) =>
      world.isRegistryDown && compose.result.status === 0 && shoal.result.status === 1,
  },
  {
    reason: "If the registry doesn't answer, `up` warns",
    note: /connection refused/,
    needsDown: true,
    explains: (_, outcome) => lacksRegistry(outcome),
    isHidden: (outcome) => commandOf(outcome) === 'up' && lacksRegistry(outcome),
  },
  {
    // `down` removes the network of the stopped or restarting containers of other profiles, which then can't start.
    reason: faultOfCompose,
    needsDown: true,
    explains: (_, { compose }) =>
      [compose.result.stderr, ...compose.containers.map(({ error }) => error)].some((text) =>
        /network \w+ not found/.test(text),
      ),
  },
];
