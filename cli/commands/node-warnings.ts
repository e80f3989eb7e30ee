/** Names the nodes that are up but impaired. Docker's columns have no value for that. */
import { objectText, type Problem, type ProblemKind } from '../../proto/api/problems.ts';
import type { Context } from '../client/command-context.ts';

const impairments: readonly ProblemKind[] = ['self-test', 'engine', 'disk-full'];

/** It never fails, because the warnings only add to a command's answer. */
export async function impairmentWarnings({ client }: Context): Promise<string[]> {
  const problems = await client()
    .get<Problem[]>('/swarm/problems')
    .catch(() => []);
  const warnings = problems
    .filter(({ Kind }) => impairments.includes(Kind))
    .map(({ Object: object, Cause }) => `Warning: node ${objectText(object)}: ${Cause}`);
  return warnings.length === 0 ? [] : [...warnings, 'For the remedies, run: shoal doctor'];
}
