/**
 * Derives the scope of a run from its seed. Most runs are short and test only managers, because consensus bugs do the most damage, and many short runs
 * find bugs sooner than a few long runs. Each run omits some kinds of faults, so that one kind can't always mask another.
 */

import type { SwarmSpec } from '../../proto/objects/objects.ts';
import { returnWithinLabel } from '../../proto/options/cluster-settings.ts';
import { oldFormats } from '../manager/formats/formats.ts';
import { seededRandom } from './effects/random.ts';

/** Settings of runs about overload and wrong clocks. */
export interface Overload {
  /** Number of tasks that the cluster runs before the faults, and has to run again after them. */
  readonly tasks: number;
  /** Number of tasks during the fault 'large-service'; undefined without that fault. */
  readonly mostTasks: number | undefined;
  /** How long a manager takes for each change that it applies. */
  readonly changeMs: number;
  /** How long a manager takes to accept a stream of an agent. */
  readonly acceptMs: number;
}

export type FrequentAction = 'delete-volume' | 'start-ended-container';

export interface Scope {
  readonly managers: number;
  /** Number of machines that start as workers. */
  readonly workers: number;
  /** Whether clients use services, networks and stacks, or only the register and node roles. */
  readonly hasServices: boolean;
  /** Whether services use `shoal.partition.stop-on-isolation`, so that a slot must never have two tasks. Network cuts last longer in such runs. */
  readonly isGuarded: boolean;
  /**
   * Set if the only services are those that must never run twice by default. Nothing can stop a task whose daemon is dead and whose host is cut off, so
   * either the cuts or the crashes of agents are long.
   */
  readonly sharedStorage?: 'long-cuts' | 'long-crashes';
  /** Whether services are jobs, scheduled jobs and autoscaled services. */
  readonly isVaried: boolean;
  /** Whether services ask for more addresses, memory and ports than the cluster has. */
  readonly isScarce: boolean;
  /** Whether users also run services with volumes. */
  readonly hasVolumes: boolean;
  /** An action that the simulated volume users choose half of the time. It is set when the run's planted bug needs that action. */
  readonly frequentAction?: FrequentAction | undefined;
  /** Whether the services belong to a Compose project, and users also stop, start and restart them. */
  readonly isProject?: true;
  /** Whether the only service is a database with replicated volumes. */
  readonly isReplicated?: true;
  /** Whether the only fault is the loss of a node, after `node what-if` was asked about it. */
  readonly isWhatIf?: true;
  /** Whether managers return from older snapshots of their disks. */
  readonly hasRestores?: true;
  /** The run's only sequence of faults. By default, the seed chooses one, and other faults come at random. */
  readonly story?: string | undefined;
  /** Settings for runs with late processes, slow starts, clocks that are wrong by years, and large services. */
  readonly overload: Overload | undefined;
  /** The earlier version that wrote the first manager's initial state; undefined for a new cluster. */
  readonly oldFormat: string | undefined;
  /** Whether Raft's messages are encoded and decoded in transit. */
  readonly isExact: boolean;
  readonly snapshotEntries: number;
  readonly flushMs: number;
  readonly clients: number;
  /** The maximum number of services that clients have at a time. */
  readonly mostServices: number;
  /** Virtual time during which faults happen. */
  readonly faultsMs: number;
  /** Mean time between two faults. */
  readonly meanGapMs: number;
  /** The cluster's settings for certificates that expire within the run; empty in other runs. */
  readonly certificates: Partial<Pick<SwarmSpec, 'CAConfig' | 'Labels'>>;
  /** Whether the run has this kind of fault. */
  readonly has: (kind: string) => boolean;
}

export interface ScopeOptions {
  readonly seed: number;
  /** The duration of the faults in virtual seconds. By default, the seed decides. */
  readonly steps?: number | undefined;
  /** Whether every run has services. */
  readonly whole?: boolean | undefined;
  /** Whether all runs are about services that stop on isolation. */
  readonly guarded?: boolean | undefined;
  /** Whether all runs are about services that must never run twice by default. */
  readonly shared?: boolean | undefined;
  /** Whether all runs are about jobs, schedules and scaling. */
  readonly varied?: boolean | undefined;
  /** Whether all runs are about overload and wrong clocks. */
  readonly overload?: boolean | undefined;
  /** Whether resources are scarce in all runs (true) or in no run (false). */
  readonly scarce?: boolean | undefined;
  /** Whether all runs (true) or no runs (false) have volumes. */
  readonly volumes?: boolean | undefined;
  readonly frequentAction?: FrequentAction | undefined;
  /** Whether all runs are about replicated volumes. */
  readonly replicated?: boolean | undefined;
  readonly story?: string | undefined;
  /** Whether all runs have services, and these keep their containers. */
  readonly projects?: boolean | undefined;
  /** Whether managers return from older snapshots of their disks in all runs. */
  readonly restores?: boolean | undefined;
  /** Whether all runs compare `node what-if` with a real loss. */
  readonly whatIf?: boolean | undefined;
  /** Limits the runs that test overload to this kind of fault. */
  readonly only?: string | undefined;
}

/**
 * The faults that a stop-on-isolation service must survive without ever running two tasks in a slot. Other faults are excluded, because an agent can't
 * guarantee this when its engine hangs, when the agent stays dead, or when its files are lost while its containers keep running.
 */
const faultsOfGuarded: ReadonlySet<string> = new Set([
  'crash-manager',
  'crash-leader',
  'crash-agent',
  'power-cut',
  'cut-one-way',
  'partition',
  'isolate-leader',
  'pause',
  'skew',
  'weather',
  'transfer',
]);

/** Runs about overload are rare, because each takes as long as several other runs. */
const overloadedOneIn = 20;
const withVolumesOneIn = 8;
const scarceOneIn = 10;
/** Seeds up to this number are the fixed seeds of `npm test`. Their runs stay unchanged, because they have found bugs. */
const lastFixedSeed = 400;

/** The scope for a seed. */
export function scopeOf(options: ScopeOptions): Scope {
  if (options.projects) {
    const scope = scopeOf({ ...options, projects: false });
    const whole = scope.hasServices ? scope : scopeOf({ ...options, projects: false, whole: true });
    return { ...whole, isProject: true };
  }
  if (options.whatIf) return whatIf(draw({ ...options, whole: true }), options);
  if (options.shared) return sharedStorage(draw({ ...options, whole: true }), options);
  if (options.replicated) return replicated(draw({ ...options, whole: true }), options);
  const drawn = draw(options);
  if (options.restores) return withRestores(drawn);
  const isPlain = !options.whole && !options.guarded && !options.varied;
  const { integer } = seededRandom(options.seed + 0x70000000);
  const isOverloaded = integer(overloadedOneIn) === 0 && isPlain;
  const ofVolumes = seededRandom(options.seed + 0x74000000).integer;
  const mayHaveVolumes = isPlain && !isOverloaded && !options.overload && options.seed > lastFixedSeed;
  const isDrawn = ofVolumes(withVolumesOneIn) === 0 && mayHaveVolumes;
  const isScarce = seededRandom(options.seed + 0x78000000).integer(scarceOneIn) === 0 && mayHaveVolumes;
  if (options.scarce ?? (isScarce && !(options.volumes ?? isDrawn))) {
    return { ...draw({ ...options, whole: true }), isScarce: true, oldFormat: undefined, mostServices: 4 };
  }
  if (options.volumes ?? isDrawn) return withVolumes(draw({ ...options, whole: true }), options);
  if (options.overload || isOverloaded) return overloaded(drawn, options, integer);
  if (options.varied) {
    return {
      ...drawn,
      isVaried: true,
      oldFormat: undefined,
      mostServices: 4,
      clients: Math.min(2, drawn.clients),
      faultsMs: options.steps === undefined ? 10_000 + 2 * drawn.faultsMs : drawn.faultsMs,
    };
  }
  if (!options.guarded) return drawn;
  return {
    ...drawn,
    isGuarded: true,
    workers: Math.max(2, drawn.workers),
    oldFormat: undefined,
    mostServices: 2,
    clients: 1,
    faultsMs: options.steps === undefined ? 40_000 + 2 * drawn.faultsMs : drawn.faultsMs,
    has: (kind) => faultsOfGuarded.has(kind) && drawn.has(kind),
  };
}

const cuts: ReadonlySet<string> = new Set(['cut-one-way', 'partition', 'isolate-leader']);

/** Faults are rare enough that a failover often completes between two of them. */
function sharedStorage(drawn: Scope, { seed, steps = 45 }: ScopeOptions): Scope {
  const { integer } = seededRandom(seed + 0x7d000000);
  const managers = [1, 2, 3, 3, 3, 3, 3, 5][integer(8)]!;
  const hasCuts = integer(5) > 0;
  return {
    ...drawn,
    managers,
    workers: managers < 3 ? 2 : integer(3),
    isGuarded: true,
    sharedStorage: hasCuts ? 'long-cuts' : 'long-crashes',
    oldFormat: undefined,
    certificates: {},
    snapshotEntries: 10_000,
    isExact: false,
    faultsMs: steps * 1000,
    meanGapMs: [1_200, 2_500, 5_000][integer(3)]!,
    has: (kind) => (cuts.has(kind) ? hasCuts : faultsOfGuarded.has(kind) && drawn.has(kind)),
  };
}

/** The faults that come beside a story. Removed nodes and lost certificates are left out, because only a user can continue after them. */
const faultsOfReplicated: ReadonlySet<string> = new Set([
  ...faultsOfGuarded,
  'crash-all',
  'crash-engine',
  'fail-container',
  'slow-disk',
  'force',
]);

/** The story decides when the faults end. With two workers, the volumes can lose both their nodes while a manager remains. */
function replicated(drawn: Scope, { story, steps = 60 }: ScopeOptions): Scope {
  return {
    ...drawn,
    ...(drawn.workers === 1 && story === undefined
      ? { managers: 3, workers: 0 }
      : { managers: 1, workers: drawn.workers === 3 ? 3 : 2 }),
    isReplicated: true,
    story,
    oldFormat: undefined,
    certificates: {},
    snapshotEntries: 10_000,
    clients: 0,
    faultsMs: steps * 1000,
    meanGapMs: 3 * drawn.meanGapMs,
    has: (kind) => story === undefined && faultsOfReplicated.has(kind) && drawn.has(kind),
  };
}

/** Faults are rarer and last longer than usual, so that a restored manager has the time to join again. */
function withRestores(drawn: Scope): Scope {
  const { managers, faultsMs, meanGapMs } = drawn;
  const slower = { faultsMs: 4 * faultsMs, meanGapMs: 2 * meanGapMs };
  return {
    ...drawn,
    ...slower,
    managers: Math.max(3, managers),
    certificates: {},
    oldFormat: undefined,
    hasRestores: true,
  };
}

/** Has one to five machines. With one or two managers, the loss of a manager ends the quorum. */
function whatIf(drawn: Scope, { seed }: ScopeOptions): Scope {
  const { integer } = seededRandom(seed + 0x7f000000);
  const managers = [1, 1, 1, 2, 3, 3, 3, 3][integer(8)]!;
  const workers = managers === 1 ? [0, 1, 2, 2, 3, 3][integer(6)]! : integer(3);
  const plain = { oldFormat: undefined, certificates: {}, snapshotEntries: 10_000, isExact: false };
  return { ...drawn, ...plain, managers, workers, isWhatIf: true };
}

/** Adds volumes to a scope, and extends the faults so that services are changed several times. */
function withVolumes(drawn: Scope, { steps, frequentAction }: ScopeOptions): Scope {
  const faultsMs = steps === undefined ? 8_000 + 2 * drawn.faultsMs : drawn.faultsMs;
  return {
    ...drawn,
    hasVolumes: true,
    frequentAction,
    clients: 1,
    mostServices: 1,
    faultsMs,
    meanGapMs: Math.max(1_200, drawn.meanGapMs),
  };
}

/** Adds overload to a scope, and extends the faults so that slow operations finish before the faults end. */
function overloaded(drawn: Scope, { steps, only }: ScopeOptions, integer: (bound: number) => number): Scope {
  const isLarge = integer(10) === 0 || only === 'large-service';
  return {
    ...drawn,
    overload: {
      tasks: [5, 20, 60][integer(3)]!,
      mostTasks: isLarge ? 1_000 * (1 + integer(2)) : undefined,
      changeMs: [0, 0.1, 0.5][integer(3)]!,
      acceptMs: [0, 20, 60][integer(3)]!,
    },
    oldFormat: undefined,
    // A clock error of years would permanently expire certificates that are valid for only seconds.
    certificates: {},
    // Keeps the log long enough that a manager has entries to apply at startup.
    snapshotEntries: Math.max(200, drawn.snapshotEntries),
    faultsMs: steps === undefined ? 20_000 + 2 * drawn.faultsMs : drawn.faultsMs,
    meanGapMs: 2 * drawn.meanGapMs,
    ...(only === undefined ? {} : { has: (kind) => kind === only }),
  };
}

function draw({ seed, steps, whole, guarded, varied }: ScopeOptions): Scope {
  const { integer, float } = seededRandom(seed + 0x40000000);
  const hasServices = integer(10) === 0 || whole === true || guarded === true || varied === true;
  const managers = [3, 3, 3, 3, 3, 3, 5, 1][integer(8)]!;
  const workers = hasServices ? 1 + integer(3) : integer(3);
  const isExact = integer(8) === 0;
  const snapshotEntries = [12, 25, 60, 10_000][integer(4)]! * (hasServices ? 2 : 1);
  const flushMs = integer(4) === 0 ? 4 : 0.3;
  const clients = 1 + integer(4);
  const faultsMs = (steps ?? (hasServices ? 4 + integer(10) : 3 + integer(6))) * 1000;
  const meanGapMs = (hasServices ? [600, 1_200, 2_500, 6_000] : [300, 600, 1_200, 2_500])[integer(4)]!;
  const oldFormat = integer(40) === 0 ? oldFormats[integer(oldFormats.length)] : undefined;
  const missing = new Map<string, boolean>();
  const has = (kind: string): boolean => {
    const known = missing.get(kind) ?? float() < 0.25;
    missing.set(kind, known);
    return !known;
  };
  const drawn = seededRandom(seed + 0x50000000);
  const lifeMs = [undefined, undefined, 2_000, 6_000, 20_000][drawn.integer(5)];
  // A manager that re-enrols too late loses its vote, so this setting is used only in runs without role changes.
  const isStrict = lifeMs !== undefined && drawn.integer(3) === 0 && !has('role');
  const certificates = {
    ...(lifeMs === undefined ? {} : { CAConfig: { NodeCertExpiry: lifeMs * 1e6 } }),
    ...(isStrict ? { Labels: { [returnWithinLabel]: '2s' } } : {}),
  };
  return {
    certificates,
    managers,
    workers,
    hasServices,
    isGuarded: false,
    isVaried: false,
    isScarce: false,
    hasVolumes: false,
    overload: undefined,
    oldFormat,
    isExact,
    snapshotEntries,
    flushMs,
    clients,
    mostServices: 6,
    faultsMs,
    meanGapMs,
    has,
  };
}
