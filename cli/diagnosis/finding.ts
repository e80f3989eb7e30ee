/** The form in which clients print a problem, as text and as the JSON of `shoal doctor`. */

import {
  isPastEvent,
  objectText,
  type Problem,
  type ProblemKind,
  type Remedy,
} from '../../proto/api/problems.ts';
import { remedyLine } from '../../proto/problems/remedies.ts';
import { spanOf } from '../../proto/syntax/duration.ts';

export interface Finding {
  /** A node's name, `service NAME`, `volume NAME`, `image NAME`, `user NAME`, or `cluster`. */
  readonly where: string;
  readonly what: string;
  /** The best remedy comes first. */
  readonly advice: readonly Remedy[];
  /** The same remedies as text, one on each line. */
  readonly remedy: string;
  readonly kind?: ProblemKind;
  /** When the fault began, or when a check of the hosts first found it. */
  readonly since?: string;
  readonly planned?: true;
  /** Marks advice about something that works. It doesn't change the exit status. */
  readonly note?: true;
  /** What `--fix` does about the finding. */
  readonly fix?: NonNullable<Problem['Fix']>;
}

export function remedies(...advice: readonly Remedy[]): Pick<Finding, 'advice' | 'remedy'> {
  return { advice, remedy: advice.map((one) => remedyLine(one)).join('\n') };
}

export function finding(where: string, what: string, ...advice: readonly Remedy[]): Finding {
  return { where, what, ...remedies(...advice) };
}

export function findingOf(problem: Problem): Finding {
  const { Cause, Kind, Since, IsPlanned, IsNote, Fix } = problem;
  return {
    ...finding(objectText(problem.Object), Cause, ...problem.Advice),
    kind: Kind,
    ...(!IsNote && { since: Since }),
    ...(IsPlanned && { planned: true }),
    ...((IsNote || isPastEvent(Kind)) && { note: true }),
    ...(Fix && { fix: Fix }),
  };
}

/** Whether the finding makes `shoal doctor` exit with 1. Scripts rely on that status to wait for a restarting node. */
export function needsAttention({ planned, where, note }: Finding): boolean {
  return !note && (!planned || !where.startsWith('service '));
}

export function findingText({ where, what, advice, since, note, kind }: Finding, nowMs: number): string {
  const lastedMs = since === undefined ? 0 : nowMs - Date.parse(since);
  const [span, time] = [spanOf(lastedMs), since?.replace(/\.\d+Z$/, 'Z')];
  const when = isPastEvent(kind) ? `${span} ago, at ${time}` : `for ${span}, since ${time}`;
  return [
    `${note ? 'note: ' : ''}${where}: ${what}`,
    ...advice.map((one) => `→ ${remedyLine(one, nowMs)}`),
    ...(lastedMs >= 1_000 ? [when] : []),
  ].join('\n    ');
}
