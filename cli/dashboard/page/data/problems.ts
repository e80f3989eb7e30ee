/** The managers' list of problems, kept current by the overview's stream. */

import { computed, signal } from '@preact/signals';
import type { Problem } from '../../../../proto/api/problems.ts';

/** Undefined with a daemon of 0.2.0. */
export const problems = signal<readonly Problem[] | undefined>(undefined);

const byObject = computed(() => Map.groupBy(problems.value ?? [], (problem) => problem.Object.ID));

export function problemsOf(id: string): readonly Problem[] {
  return byObject.value.get(id) ?? [];
}
