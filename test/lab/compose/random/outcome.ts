/** Reduces what a step did under one product to lists that can be compared with the other's. Pure. */
import type { CommandResult } from '../../../warm-client/warm-client.ts';
import type { Container, EngineEvent } from './engines.ts';
import { dependenciesOf, type Step, type World } from './sequence.ts';

export interface Observation {
  readonly result: CommandResult;
  readonly endedAtMs: number;
  readonly events: readonly EngineEvent[];
  readonly containers: readonly Container[];
  /** The output of `ps -a` in `psFormat`, and of `logs -t`. They are read only once all else agrees. */
  readonly reports?: { readonly ps: string; readonly logs: string };
}

export interface Outcome {
  readonly step: Step;
  readonly world: World;
  readonly compose: Observation;
  readonly shoal: Observation;
}

export type Aspect = 'exit' | 'warnings' | 'output' | 'programs' | 'events' | 'order' | 'ps' | 'logs';

export interface Difference {
  readonly aspect: Aspect;
  /** The entries that only this product has. */
  readonly compose: readonly string[];
  readonly shoal: readonly string[];
}

export const psFormat =
  '{{.Service}} {{.State}} {{if eq .State "exited"}}{{.ExitCode}}{{else if eq .State "running"}}{{.Health}}{{end}}';

/** Whether no program is about to get ready, to exit or to be restarted. */
export function isSettled(containers: readonly Container[]): boolean {
  return containers.every(
    ({ loops, state, lines, status }) =>
      loops ||
      (state === 'running'
        ? lines.at(-1) === 'ready' && !status.includes('starting')
        : state !== 'restarting'),
  );
}

export const programText = ({ service, program, lines }: Container): string =>
  `${service} ${program} ${lines.join(', ')}`;

/** The products word their warnings differently, so these are the parts that both must have. */
const warnings = [/(?<=The \\?")\w+(?=\\?" variable is not set)/g, /--remove-orphans/g];

export function differencesOf(outcome: Outcome): Difference[] {
  const { step, compose, shoal } = outcome;
  // The number of restarts in a crash loop depends on the time.
  const looping = new Set(compose.containers.flatMap(({ service, loops }) => (loops ? [service] : [])));
  const isSteady = ({ loops }: { loops: boolean }) => !loops;
  const writes = 'command' in step && ['run', 'exec'].includes(step.command);
  const aspects: Record<Aspect, (one: Observation, other: Observation) => string[]> = {
    exit: ({ result }) => [result.status === null ? 'never ends' : `exit ${result.status}`],
    // Shoal may warn of more.
    warnings: (one) => warningsOf(one).filter((warning) => warningsOf(compose).includes(warning)),
    output: ({ result }) => (writes ? (result.stdout.match(/^image=.*/gm) ?? []) : []),
    programs: ({ containers }) =>
      containers.filter((one) => one.state === 'running' && isSteady(one)).map(programText),
    events: ({ events }) =>
      events
        .filter((one) => one.action !== 'kill' && isSteady(one))
        .map(({ service, action, exitCode }) =>
          action === 'start' ? `${service} starts` : `${service} exits with ${exitCode}`,
        ),
    order: (one) => {
      const faults = (of: Observation) => orderFaults(outcome, of, of.events.filter(isSteady));
      return one === compose ? [] : without(faults(shoal), faults(compose));
    },
    ps: ({ reports }) =>
      (reports?.ps.match(/.+/g) ?? []).map((line) => {
        const [service, state] = line.split(' ');
        return looping.has(service!) ? `${service} ${state === 'exited' ? state : 'loops'}` : line.trim();
      }),
    logs: (one, other) => commonLogs(one, other).filter((line) => !looping.has(line.split(/-\d+ /)[0]!)),
  };
  return Object.entries(aspects).flatMap(([aspect, entriesOf]) => {
    const [ours, theirs] = [entriesOf(shoal, compose), entriesOf(compose, shoal)];
    const difference = { compose: without(theirs, ours), shoal: without(ours, theirs) };
    return difference.compose.length + difference.shoal.length > 0
      ? [{ aspect: aspect as Aspect, ...difference }]
      : [];
  });
}

function warningsOf({ result }: Observation): string[] {
  return [...new Set(warnings.flatMap((pattern) => result.stderr.match(pattern) ?? []))];
}

/** Removes one entry for each entry of `others`. */
function without(entries: readonly string[], others: readonly string[]): string[] {
  const rest = entries.toSorted();
  for (const other of others) if (rest.includes(other)) rest.splice(rest.indexOf(other), 1);
  return rest;
}

/** How long a slow program takes to pass its health check. */
const slowMs = 2_000;

/** Lists the rules of order that were broken. Compose starts and stops independent services in any order. */
function orderFaults(
  { step, world }: Outcome,
  { result, endedAtMs }: Observation,
  events: readonly EngineEvent[],
): string[] {
  if (!('command' in step)) return [];
  const times = (name: string, action: string) =>
    events.filter((one) => one.service === name && one.action === action).map(({ atMs }) => atMs);
  const isBefore = (early: number[], late: number[]) => early.length === 0 || Math.min(...late) >= early[0]!;
  const first = (name: string, action: string) => times(name, action).sort().slice(0, 1);
  const last = (name: string, action: string) => times(name, action).sort().slice(-1);
  const faults: string[] = [];
  for (const service of world.services) {
    const { name } = service;
    for (const [other, condition] of dependenciesOf(world, service)) {
      const isSlow = events.some((one) => one.service === other.name && one.program === 'slow');
      const ready = {
        service_started: first(other.name, 'start'),
        service_healthy: first(other.name, 'start').map((atMs) => atMs + (isSlow ? slowMs / 2 : 0)),
        service_completed_successfully: last(other.name, 'die'),
      }[condition];
      if (!isBefore(ready, first(name, 'start'))) faults.push(`${name} starts before ${other.name} is ready`);
      if (/^(stop|down)$/.test(step.command) && !isBefore(last(name, 'die'), first(other.name, 'kill')))
        faults.push(`${other.name} is stopped before ${name} has exited`);
    }
    const stopped = times(name, 'kill').length > 0 ? times(name, 'die') : [];
    if (stopped.length === 1 && times(name, 'start').length === 1 && !isBefore(stopped, times(name, 'start')))
      faults.push(`${name} starts before its old container has exited`);
    if (result.status === 0 && !isBefore(first(name, 'start'), [endedAtMs]))
      faults.push(`${name} starts after the command`);
    if (result.status === 0 && step.command !== 'kill' && !isBefore(stopped.slice(0, 1), [endedAtMs]))
      faults.push(`${name} exits after the command`);
  }
  return faults;
}

/** Returns each replica's last lines, as many as both products have. Shoal also shows replaced containers, but only the last five. */
function commonLogs(one: Observation, other: Observation): string[] {
  const others = logsOf(other);
  return [...logsOf(one)].map(([replica, lines]) => {
    const times = lines.map(({ time }) => time);
    const texts = lines.slice(-(others.get(replica)?.length ?? 1)).map(({ text }) => text);
    return `${replica} ${String(times) === String(times.toSorted()) ? texts.join(', ') : 'is out of order'}`;
  });
}

/** Numbers the replicas anew, because Compose keeps any of them when it scales down. */
function logsOf({ reports }: Observation): Map<string, { time: string; text: string }[]> {
  const lines = [...(reports?.logs ?? '').matchAll(/^((\S+)-\d+) +\| (\S+) (.*)/gm)].map(
    ([, replica, service, time, text]) => ({
      replica: replica!,
      service: service!,
      time: time!,
      text: text!,
    }),
  );
  return Map.groupBy(lines, ({ replica, service }) => {
    const replicas = new Set(lines.filter((one) => one.service === service).map((one) => one.replica));
    return `${service}-${[...replicas].sort().indexOf(replica) + 1}`;
  });
}
