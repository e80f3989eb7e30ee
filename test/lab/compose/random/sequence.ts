/** What a sequence of the random comparison consists of, and the files of its project after each step. Pure. */
// biome-ignore-all lint/suspicious/noTemplateCurlyInString: these are variables of compose files

/** program.sh has the behaviours. A `sick` program never passes its health check. */
export type Program = 'serves' | 'slow' | 'sick' | 'exits' | 'fails';
export type Tag = 'latest' | 'v1';

export interface Service {
  readonly name: string;
  /** A job is meant to exit, so its dependents can wait for its end. */
  readonly isJob?: boolean | undefined;
  readonly program: Program;
  readonly image: Tag | 'build';
  readonly restart?: string | undefined;
  readonly hasCheck?: boolean | undefined;
  /** `ready` waits for a job's end or for a health check. */
  readonly needs?: Readonly<Record<string, 'started' | 'ready'>> | undefined;
  readonly hasProfile?: boolean | undefined;
  readonly scale?: number | undefined;
  readonly mountsFile?: boolean | undefined;
  readonly hasVolume?: boolean | undefined;
  readonly variable?: 'environment' | 'env_file' | undefined;
  readonly pullsAlways?: boolean | undefined;
}

export interface Command {
  readonly command: string;
  readonly flags: readonly string[];
  readonly services: readonly string[];
  readonly hasProfile?: boolean | undefined;
}

export type Change =
  | { readonly change: 'define'; readonly service: Service }
  | { readonly change: 'remove' | 'crash'; readonly name: string }
  | { readonly change: 'tag'; readonly tag: Tag }
  | { readonly change: 'variable'; readonly line: string }
  | { readonly change: 'file' | 'Dockerfile' | 'registry' | 'repair' };

export type Step = Command | Change;

export interface Sequence {
  /** The start of the project's name. */
  readonly name: string;
  readonly services: readonly Service[];
  readonly steps: readonly Step[];
}

/** All that the commands depend on, apart from the containers and volumes. */
export interface World {
  readonly services: readonly Service[];
  readonly versions: Readonly<Record<Tag | 'file' | 'Dockerfile', number>>;
  /** The line in `.env` and in the services' `env_file`. */
  readonly variable: string;
  readonly isRegistryDown: boolean;
}

export function firstWorld(services: readonly Service[]): World {
  const versions = { latest: 1, v1: 1, file: 1, Dockerfile: 1 };
  return { services, versions, variable: 'WORD=first', isRegistryDown: false };
}

export function changed(world: World, step: Change): World {
  const { services, versions } = world;
  const raised = (key: keyof World['versions']) => ({
    ...world,
    versions: { ...versions, [key]: versions[key] + 1 },
  });
  switch (step.change) {
    case 'define': {
      const at = services.findIndex(({ name }) => name === step.service.name);
      return { ...world, services: at < 0 ? [...services, step.service] : services.with(at, step.service) };
    }
    case 'remove':
      return { ...world, services: services.filter(({ name }) => name !== step.name) };
    case 'crash':
      return world;
    case 'tag':
      return raised(step.tag);
    case 'variable':
      return { ...world, variable: step.line };
    case 'registry':
      return { ...world, isRegistryDown: !world.isRegistryDown };
    case 'repair':
      return { ...world, isRegistryDown: false, services: services.map(repaired) };
    default:
      return raised(step.change);
  }
}

export function repaired(service: Service): Service {
  if (service.program !== 'fails' && service.program !== 'sick') return service;
  return { ...service, program: service.isJob ? 'exits' : 'serves' };
}

export type Condition = 'service_started' | 'service_healthy' | 'service_completed_successfully';

/** Leaves out the dependencies that would make the project invalid. */
export function dependenciesOf({ services }: World, service: Service): [Service, Condition][] {
  return services.flatMap((other): [Service, Condition][] => {
    const need = service.needs?.[other.name];
    if (!need || (other.hasProfile && !service.hasProfile)) return [];
    if (need === 'started') return [[other, 'service_started']];
    if (other.isJob) return [[other, 'service_completed_successfully']];
    return [[other, other.hasCheck ? 'service_healthy' : 'service_started']];
  });
}

/** The labels by which the engines' containers and events are recognized. */
export const labels = {
  project: 'test.project',
  service: 'test.service',
  program: 'test.program',
  loops: 'test.loops',
} as const;

/** The image that builds start from. */
export const baseImage = 'program:lab';

export interface Place {
  readonly project: string;
  readonly repository: string;
  /** Whether a changed file must replace the containers that mount it, as it does under Shoal. */
  readonly followsFile: boolean;
}

export function filesOf(world: World, place: Place): Record<string, string | object> {
  const services = world.services.map((service) => [service.name, definitionOf(world, service, place)]);
  return {
    // Compose takes nothing back, and a rollback could come during any later step.
    'compose.yaml': {
      services: Object.fromEntries(services),
      volumes: { data: {} },
      'x-shoal-rollback-on-failure': false,
    },
    '.env': `${world.variable}\n`,
    'app.env': `${world.variable}\n`,
    'app.conf': `${world.versions.file}\n`,
    'image/Dockerfile': `FROM ${baseImage}\nENV PROJECT=${place.project} VERSION=built-${world.versions.Dockerfile}\n`,
  };
}

function definitionOf(world: World, service: Service, { project, repository, followsFile }: Place): object {
  const { name, program, image, restart, variable } = service;
  const needs = dependenciesOf(world, service).map(([other, condition]) => [other.name, { condition }]);
  const loops = program === 'fails' && /^(always|unless-stopped|on-failure)$/.test(restart ?? '');
  // A working program is checked only until it is healthy, so that a busy machine never makes it unhealthy.
  const times =
    program === 'sick'
      ? { interval: '2s', retries: 1 }
      : { interval: '1h', start_period: '1h', start_interval: '500ms' };
  return {
    ...(image === 'build' ? { build: './image' } : { image: `${repository}:${image}` }),
    command: ['/program'],
    restart,
    scale: service.scale,
    // Compose replaces all containers with broken ones too.
    deploy:
      /^(fails|sick)$/.test(program) && !service.isJob
        ? { update_config: { failure_action: 'continue' } }
        : undefined,
    profiles: service.hasProfile ? ['extra'] : undefined,
    pull_policy: service.pullsAlways && image !== 'build' ? 'always' : undefined,
    depends_on: needs.length > 0 ? Object.fromEntries(needs) : undefined,
    healthcheck: service.hasCheck ? { test: ['CMD', 'test', '-e', '/ready'], ...times } : undefined,
    environment: { PROGRAM: program, ...(variable === 'environment' && { WORD: '${WORD}' }) },
    env_file: variable === 'env_file' ? 'app.env' : undefined,
    volumes: [
      ...(service.hasVolume ? ['data:/data'] : []),
      ...(service.mountsFile ? ['./app.conf:/app.conf:ro'] : []),
    ],
    labels: {
      [labels.project]: project,
      [labels.service]: name,
      [labels.program]: program,
      ...(loops && { [labels.loops]: 'true' }),
      ...(followsFile && service.mountsFile && { 'test.file': String(world.versions.file) }),
    },
  };
}

/** `mark` is the name of the file that `run` and `exec` write. */
export function wordsOf({ command, flags, services, hasProfile }: Command, mark = 'NAME'): string[] {
  const program = command === 'run' || command === 'exec' ? ['/program', 'write', mark] : [];
  return [...(hasProfile ? ['--profile', 'extra'] : []), command, ...flags, ...services, ...program];
}

export function serviceText({ name, program, image, ...more }: Service): string {
  const options = Object.entries(more)
    .filter(([, value]) => value)
    .map(([key, value]) => (value === true ? key : `${key}=${JSON.stringify(value).replaceAll('"', '')}`));
  return [`${name}:`, program, image, ...options].join(' ');
}

export function stepText(step: Step): string {
  if ('command' in step) return `compose ${wordsOf(step).join(' ')}`;
  const { change, ...details } = step;
  return `(${[change, ...(change === 'define' ? [serviceText(step.service)] : Object.values(details))].join(' ')})`;
}
