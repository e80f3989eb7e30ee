/** The managers' list of problems, kept current by the overview's stream. */

import { computed, signal } from '@preact/signals';
import { isPastEvent, type Problem } from '../../../../proto/api/problems.ts';

export const problems = signal<readonly Problem[]>([]);

const byObject = computed(() => Map.groupBy(byUrgency(problems.value), (problem) => problem.Object.ID));

export function problemsOf(id: string): readonly Problem[] {
  return byObject.value.get(id) ?? [];
}

/** Sorts root causes first, ahead of the resulting missing replicas and of advice. Only the first problems are shown. */
export function byUrgency(all: readonly Problem[]): Problem[] {
  const rankOf = ({ Kind, IsPlanned }: Problem) => {
    if (IsPlanned) return 4;
    if (Kind === 'configuration' || isPastEvent(Kind)) return 3;
    if (Kind === 'missing-replicas') return 2;
    return Kind === 'no-quorum' || Kind === 'quorum-at-risk' ? 0 : 1;
  };
  return all.toSorted((a, b) => rankOf(a) - rankOf(b));
}
