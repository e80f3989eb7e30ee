/** Types and helpers shared by all rules that detect problems. Pure. */

import type { Problem, ProblemKind, ProblemObject } from '../../proto/api/problems.ts';
import type { Service } from '../../proto/objects/objects.ts';
import { advised } from '../../proto/problems/remedies.ts';

export const theCluster: ProblemObject = { Type: 'cluster', ID: '', Name: '' };

export function serviceObject({ ID, Spec }: Pick<Service, 'ID' | 'Spec'>): ProblemObject {
  return { Type: 'service', ID, Name: Spec.Name };
}

export interface Details extends Pick<Problem, 'Cause' | 'Advice'> {
  /** Distinguishes the problems of one object. Defaults to the problem's kind. */
  readonly topic?: string;
  /** When the problem began. If that is unknown, use a time at which the problem certainly existed, such as the object's last change. */
  readonly sinceMs: number;
  readonly isPlanned?: boolean;
  readonly TaskID?: Problem['TaskID'] | undefined;
  readonly AdminDetail?: string | undefined;
  /** Replaces `Advice` for admins. */
  readonly adminAdvice?: Problem['Advice'] | undefined;
  readonly Fix?: Problem['Fix'] | undefined;
  readonly Explains?: readonly string[];
  readonly isNote?: boolean;
}

export function problemOf(object: ProblemObject, Kind: ProblemKind, details: Details): Problem {
  const { topic = Kind, Cause, sinceMs, Advice, isPlanned, TaskID, Fix, AdminDetail } = details;
  const { adminAdvice, Explains = [], isNote } = details;
  return {
    ID: [object.Type, object.ID || object.Name, topic].filter(Boolean).join('/'),
    Kind,
    Object: object,
    Cause,
    Since: new Date(Number.isFinite(sinceMs) ? sinceMs : 0).toISOString(),
    ...advised(Advice),
    ...(isPlanned && { IsPlanned: true }),
    ...(TaskID && { TaskID }),
    ...(Fix && { Fix }),
    ...(AdminDetail && { AdminDetail }),
    ...(adminAdvice && { AdminAdvice: advised(adminAdvice) }),
    ...(Explains.length > 0 && { Explains }),
    ...(isNote && { IsNote: true }),
  };
}

/** Numbers the problems that share an ID, because an object can have several problems with the same topic. */
export function withUniqueIds(problems: readonly Problem[]): Problem[] {
  return [...Map.groupBy(problems, ({ ID }) => ID).values()].flatMap((alike) =>
    alike.map((problem, at) => (at === 0 ? problem : { ...problem, ID: `${problem.ID}/${at + 1}` })),
  );
}

export function changedAtMs({ UpdatedAt }: { readonly UpdatedAt: string }): number {
  return Date.parse(UpdatedAt);
}
