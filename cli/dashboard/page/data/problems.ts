/** The managers' list of problems, kept current by the overview's stream. */

import { computed, signal } from '@preact/signals';
import type { Problem } from '../../../../proto/api/problems.ts';

/** Undefined with a daemon of 0.2.0. */
export const problems = signal<readonly Problem[] | undefined>(undefined);

const byObject = computed(() => Map.groupBy(byUrgency(problems.value ?? []), (problem) => problem.Object.ID));

export function problemsOf(id: string): readonly Problem[] {
  return byObject.value.get(id) ?? [];
}

/** Only the first problems are shown, so causes come before the replicas that they leave missing, and before advice. */
export function byUrgency(all: readonly Problem[]): Problem[] {
  const rankOf = ({ Kind, IsPlanned }: Problem) => {
    if (IsPlanned) return 4;
    if (Kind === 'configuration') return 3;
    if (Kind === 'missing-replicas') return 2;
    return Kind === 'no-quorum' || Kind === 'quorum-at-risk' ? 0 : 1;
  };
  return all.toSorted((a, b) => rankOf(a) - rankOf(b));
}
