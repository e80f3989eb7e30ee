/** What all rules for problems share. Pure. */
import type { Problem, ProblemKind, ProblemObject } from '../api/problems.ts';
import { advised } from './remedies.ts';

export const theCluster: ProblemObject = { Type: 'cluster', ID: '', Name: '' };

export interface Details extends Pick<Problem, 'Cause' | 'Advice'> {
  /** Tells the object's problems apart; its kind when absent. */
  readonly topic?: string;
  /** Where the state has no start time: one since which it has certainly lasted, such as the object's last change. */
  readonly sinceMs: number;
  readonly isPlanned?: boolean;
  readonly TaskID?: Problem['TaskID'] | undefined;
  readonly Fix?: Problem['Fix'] | undefined;
}

export function problemOf(object: ProblemObject, Kind: ProblemKind, details: Details): Problem {
  const { topic = Kind, Cause, sinceMs, Advice, isPlanned, TaskID, Fix } = details;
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
  };
}

export function changedAtMs({ UpdatedAt }: { readonly UpdatedAt: string }): number {
  return Date.parse(UpdatedAt);
}

/** The first few of many names. */
export function someOf(names: readonly string[]): string {
  return names.length > 6 ? `${names.slice(0, 5).join(', ')} and ${names.length - 5} more` : names.join(', ');
}
