/**
 * Decides when to announce which problems to a webhook. In: the current problems, earlier observations, the problems already
 * announced, and the time. Out: a message's content, and the new list of announced problems. Pure.
 */
import type { Notification } from '../../proto/api/notifications.ts';
import type { Problem } from '../../proto/api/problems.ts';
import { beganAt } from '../model/stored-time.ts';

const announceAfterMs = 60_000;
/**
 * Even an old problem must be observed for this long before it is announced. A planned problem may briefly look unplanned, or a new leader may be about
 * to fix the problem.
 */
const confirmMs = 4_000;
/** A problem counts as ended only when it has been absent for this long. */
const endAfterMs = 15_000;
/** A new leader finds some problems only after the nodes have reconnected. */
const warmUpMs = 30_000;
/** How long a message is delayed so that it can include other problems that will be due soon. */
const groupMs = 10_000;
const maxAnnounced = 500;
const retryDelaysMs = [5, 10, 20, 40, 80, 160, 300].map((seconds) => seconds * 1000);

export const maxAttempts = retryDelaysMs.length + 1;

/** The problems that a manager has observed. All times come from the manager's monotonic clock. */
export interface Observation {
  readonly startedMs: number;
  readonly atMs: number;
  /** The current problems, by ID. Planned problems are never due for announcement. */
  readonly present: ReadonlyMap<string, { readonly problem: Problem; readonly dueMs: number | undefined }>;
  /** The times at which problems recently disappeared, by ID. */
  readonly goneMs: ReadonlyMap<string, number>;
  /** For those of them that were not planned, the times at which they were due. */
  readonly formerDueMs: ReadonlyMap<string, number>;
}

export interface Plan {
  readonly content: Pick<Notification, 'Began' | 'Ended' | 'Omitted'>;
  readonly announced: readonly Problem[];
}

/** `Since` is compared with the wall clock only once, so that a clock jump doesn't change any delay. */
export function observe(
  before: Observation | undefined,
  problems: readonly Problem[],
  { now, monotonicMs: atMs }: { readonly now: number; readonly monotonicMs: number },
): Observation {
  const wasSilent = silentNodes([...(before?.present.values() ?? [])].map(({ problem }) => problem));
  const isSilent = silentNodes(problems);
  const dueOf = ({ ID, Object: object, Since, IsPlanned }: Problem): number | undefined => {
    if (IsPlanned) return undefined;
    // A node's last reports are hidden while it is silent, and are outdated when they appear again.
    const hasReturned = wasSilent.has(object.ID) && !isSilent.has(object.ID);
    const ageMs = hasReturned ? 0 : now - beganAt(Date.parse(Since) || now, { now });
    // A problem that keeps returning keeps its deadline, or it would never be announced.
    const formerDueMs = hasReturned ? undefined : before?.formerDueMs.get(ID);
    const waitMs = Math.min(announceAfterMs - ageMs, (formerDueMs ?? Infinity) - atMs);
    return (
      before?.present.get(ID)?.dueMs ?? atMs + Math.max(formerDueMs === undefined ? confirmMs : 0, waitMs)
    );
  };
  const present = new Map(problems.map((problem) => [problem.ID, { problem, dueMs: dueOf(problem) }]));
  const gone = [
    ...[...(before?.goneMs ?? [])].filter(([, goneMs]) => atMs - goneMs < 2 * (endAfterMs + groupMs)),
    ...[...(before?.present.keys() ?? [])].map((id) => [id, atMs] as const),
  ];
  const goneMs = new Map(gone.filter(([id]) => !present.has(id)));
  const formerDueMs = new Map(
    [...goneMs.keys()].flatMap((id) => {
      const dueMs = before?.present.get(id)?.dueMs ?? before?.formerDueMs.get(id);
      return dueMs === undefined ? [] : [[id, dueMs] as const];
    }),
  );
  return { startedMs: before?.startedMs ?? atMs, atMs, present, goneMs, formerDueMs };
}

function silentNodes(problems: readonly Problem[]): Set<string> {
  const silences = problems.filter(({ Kind }) => Kind === 'engine' || Kind === 'node-down');
  return new Set(silences.map((problem) => problem.Object.ID));
}

/** Returns the message that is due for a webhook, given what it was already `told`, or undefined when none is due. */
export function planMessage(seen: Observation, told: readonly Problem[]): Plan | undefined {
  // A note is forgotten without a message about its end, and never takes the place of a problem.
  const notes = told.filter(({ ID, IsNote }) => IsNote && seen.present.has(ID));
  const announced = told.filter(({ IsNote }) => !IsNote);
  const known = new Set(told.map(({ ID }) => ID));
  const starts = [...seen.present.values()].flatMap(({ problem, dueMs }) =>
    dueMs === undefined || known.has(problem.ID) ? [] : [{ problem, dueMs }],
  );
  // Nothing is known about the disks, engine and networks of a node that is down.
  const down = new Set(
    [...seen.present.values()].flatMap(({ problem }) =>
      problem.Kind === 'node-down' ? problem.Object.ID : [],
    ),
  );
  const ends = announced
    .filter(({ ID, Object: object }) => !seen.present.has(ID) && !down.has(object.ID))
    .map((problem) => {
      const goneMs = seen.goneMs.get(problem.ID) ?? seen.startedMs;
      return { problem, dueMs: Math.max(goneMs + endAfterMs, seen.startedMs + warmUpMs) };
    });
  const times = [...(announced.length < maxAnnounced ? starts : []), ...ends].map(({ dueMs }) => dueMs);
  const firstMs = times.reduce((first, dueMs) => Math.min(first, dueMs), Infinity);
  if (firstMs > seen.atMs || times.some((dueMs) => dueMs > seen.atMs && dueMs <= firstMs + groupMs))
    return undefined;

  const dueOf = (all: typeof starts) =>
    all.filter(({ dueMs }) => dueMs <= seen.atMs).map((one) => one.problem);
  const Ended = dueOf(ends);
  const lasting = announced.filter((problem) => !Ended.includes(problem));
  const due = dueOf(starts).sort((a, b) => rankOf(a) - rankOf(b));
  const Began = due.slice(0, maxAnnounced - lasting.length).map(shortened);
  return {
    content: { Began, Ended: Ended.map(remembered), Omitted: due.length - Began.length },
    announced: [...notes, ...lasting, ...Began.map(remembered)],
  };
}

/** Returns the retry delay after a number of failed attempts, or undefined after the last attempt. */
export function retryDelayMs(failures: number): number | undefined {
  return retryDelaysMs[failures - 1];
}

/** The problems of the cluster and of nodes come first, because they often cause the others. Notes come last. */
function rankOf({ Object: { Type }, IsNote }: Problem): number {
  if (IsNote) return 3;
  return Type === 'cluster' ? 0 : Type === 'node' ? 1 : 2;
}

function shortened(problem: Problem): Problem {
  return { ...problem, Cause: cut(problem.Cause, 2_000) };
}

function remembered({ ID, Kind, Object: object, Cause, Since, IsNote }: Problem): Problem {
  return {
    ID,
    Kind,
    Object: object,
    Cause: cut(Cause, 300),
    Since,
    Advice: [],
    Remedies: [],
    ...(IsNote && { IsNote }),
  };
}

/** Truncates `text` to at most `length` UTF-16 units, without splitting a character. */
export function cut(text: string, length: number): string {
  return text.length > length ? `${text.slice(0, length - 1).replace(/[\ud800-\udbff]$/, '')}…` : text;
}
