/** Makes a project and a sequence of commands and changes from a seed. Pure. */
import { type SeededRandom, seededRandom } from '../../../simulation/effects/random.ts';
import {
  type Change,
  type Command,
  changed,
  dependenciesOf,
  firstWorld,
  repaired,
  type Sequence,
  type Service,
  type Step,
  type World,
} from './sequence.ts';

export const commandsPerSequence = 10;

const projectNames = ['shop', 'my-app', 'my_app', '2nd'];
const serviceNames = ['db', 'web', 'my-api', 'job_1', 'v1.2', 'cache'];
const variables = ['WORD=second', 'WORD="two words"', "WORD='a$b'", 'WORD=red$fox', 'WORD=', 'OTHER=1'];

export class Choices {
  readonly #random: SeededRandom;

  constructor(seed: number) {
    this.#random = seededRandom(seed);
  }

  chance(percent: number): boolean {
    return this.#random.integer(100) < percent;
  }

  oneOf<T>(values: readonly T[]): T {
    return values[this.#random.integer(values.length)]!;
  }

  weighted<const T>(...choices: readonly (readonly [weight: number, value: T])[]): T {
    return this.oneOf(choices.flatMap(([weight, value]) => Array<T>(weight).fill(value)));
  }
}

export function sequenceOf(seed: number): Sequence {
  const choose = new Choices(seed);
  // Builds take most of the time, so only some projects have them.
  const hasBuilds = choose.chance(20);
  const services: Service[] = [];
  for (let count = choose.oneOf([2, 3, 3, 4]); count > 0; count -= 1)
    services.push(newService(choose, services, hasBuilds));
  let world = firstWorld(services);
  const steps: Step[] = [];
  let isUp = false;
  for (let count = 0; count < commandsPerSequence; count += 1) {
    while (count > 0 && choose.chance(50)) {
      const change = nextChange(choose, world, hasBuilds);
      steps.push(change);
      world = changed(world, change);
    }
    const command = nextCommand(choose, world, isUp);
    steps.push(command);
    isUp = command.command === 'up' || (isUp && (command.command !== 'down' || command.services.length > 0));
  }
  return { name: choose.oneOf(projectNames), services, steps };
}

/** A service depends only on `earlier` ones, so there are no circles. The first is always active. */
function newService(choose: Choices, earlier: readonly Service[], hasBuilds: boolean): Service {
  const isJob = choose.chance(20);
  const hasCheck = !isJob && choose.chance(40);
  const needs = earlier
    .filter(() => choose.chance(55))
    .map(({ name }) => [name, choose.weighted([1, 'started'], [2, 'ready'])]);
  const policies = isJob ? ['on-failure:1'] : ['always', 'unless-stopped', 'on-failure', 'on-failure:1'];
  return {
    name: choose.oneOf(serviceNames.filter((name) => !earlier.some((one) => one.name === name))),
    isJob,
    hasCheck,
    program: isJob
      ? choose.weighted([9, 'exits'], [1, 'fails'])
      : choose.weighted([14, 'serves'], [5, 'slow'], [1, 'fails'], [hasCheck ? 1 : 0, 'sick']),
    image: choose.weighted([3, 'latest'], [1, 'v1'], [hasBuilds ? 4 : 0, 'build']),
    restart: choose.chance(isJob ? 20 : 60) ? choose.oneOf(policies) : undefined,
    needs: needs.length > 0 ? Object.fromEntries(needs) : undefined,
    hasProfile: earlier.length > 0 && choose.chance(20),
    scale: !isJob && choose.chance(15) ? 2 : undefined,
    mountsFile: choose.chance(30),
    hasVolume: choose.chance(40),
    variable: choose.weighted([3, undefined], [2, 'environment'], [1, 'env_file']),
    pullsAlways: choose.chance(7),
  };
}

function nextChange(choose: Choices, { services, isRegistryDown }: World, hasBuilds: boolean): Change {
  const service = choose.oneOf(services);
  const broken = services.find((one) => repaired(one) !== one);
  const uses = (weight: number, test: (one: Service) => unknown) => (services.some(test) ? weight : 0);
  const define = (one: Service): Change => ({ change: 'define', service: one });
  // The name of a removed service may come back, so it must not be one that an earlier service waits for.
  const added = () => {
    const one = newService(choose, services, hasBuilds);
    return services.some(({ needs }) => needs?.[one.name]) ? { ...one, needs: undefined } : one;
  };
  return choose.weighted<() => Change>(
    [6, () => ({ change: 'tag', tag: service.image === 'build' ? 'latest' : service.image })],
    [isRegistryDown ? 8 : 2, () => ({ change: 'registry' })],
    [uses(3, (one) => one.mountsFile), () => ({ change: 'file' })],
    [uses(4, (one) => one.variable), () => ({ change: 'variable', line: choose.oneOf(variables) })],
    [uses(5, (one) => one.image === 'build'), () => ({ change: 'Dockerfile' })],
    [service.isJob ? 0 : 4, () => ({ change: 'crash', name: service.name })],
    [broken ? 8 : 1, () => define(broken ? repaired(broken) : { ...service, program: 'fails' })],
    [1, () => define({ ...service, image: service.image === 'v1' ? 'latest' : 'v1' })],
    [services.length < 4 ? 1 : 0, () => define(added())],
    [service === services[0] ? 0 : 1, () => ({ change: 'remove', name: service.name })],
  )();
}

function nextCommand(choose: Choices, world: World, isUp: boolean): Command {
  const { name, isJob } = choose.oneOf(world.services);
  const builds = world.services.some(({ image }) => image === 'build') ? 3 : 0;
  const command = choose.weighted(
    [isUp ? 9 : 70, 'up'],
    [4, 'run'],
    [3, 'down'],
    [2, 'stop'],
    [2, 'start'],
    [2, 'restart'],
    [2, 'pull'],
    [1, 'kill'],
    [isJob ? 0 : 1, 'exec'],
    [builds, 'build'],
  );
  const isNamed = command === 'run' || command === 'exec' || choose.chance(isUp ? 35 : 15);
  const base = { command, services: isNamed ? [name] : [], hasProfile: choose.chance(25) };
  const flag = (...choices: (readonly [number, string])[]) =>
    choose
      .weighted(...choices)
      .split(' ')
      .filter(Boolean);
  const deploying = [
    [isNamed ? 3 : 0, '--no-deps'],
    [1, '--pull always'],
    [builds, '--build'],
  ] as const;
  const flags = {
    up: () => [
      choose.chance(30) && mayWait(world, { ...base, flags: [] }) ? '--wait' : '-d',
      ...flag([12, ''], ...deploying, [1, '--force-recreate'], [1, '--no-recreate'], [1, '--remove-orphans']),
      ...flag([12, ''], [isNamed && !isJob ? 3 : 0, `--scale ${name}=${choose.oneOf([0, 2, 3])}`]),
    ],
    run: () => ['--rm', '-T', ...flag([8, ''], ...deploying)],
    exec: () => ['-T'],
    down: () => flag([5, ''], [1, '-v'], [1, '--remove-orphans']),
  }[command as string];
  return { ...base, flags: flags?.() ?? [] };
}

/** With `--wait`, Compose succeeds or fails by chance if a program exits that no other service waits for. */
function mayWait(world: World, { services, hasProfile }: Command): boolean {
  const active = world.services.filter((one) => hasProfile || !one.hasProfile);
  const awaited = active
    .flatMap((one) => dependenciesOf(world, one))
    .flatMap(([other, condition]) => (condition === 'service_started' ? [] : [other]));
  return (services.length > 0 ? world.services : active).every(
    (one) => !(one.isJob || one.program === 'fails') || (services.length === 0 && awaited.includes(one)),
  );
}
