/** Names the nodes that are up but impaired. Docker's columns have no value for that. */
import { isImpairment, objectText, type Problem } from '../../proto/api/problems.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import type { Context } from '../client/command-context.ts';

/** It never fails, because the impairments only add to a command's answer. */
export async function fetchImpairments({ client }: Context): Promise<Problem[]> {
  const problems = await client()
    .get<Problem[]>('/swarm/problems')
    .catch(() => []);
  return problems.filter(isImpairment);
}

export async function impairmentWarnings(context: Context): Promise<string[]> {
  const warnings = (await fetchImpairments(context)).map(
    ({ Object: object, Cause }) => `Warning: node ${objectText(object)}: ${Cause}`,
  );
  return warnings.length === 0 ? [] : [...warnings, `For the remedies, run: ${shoal} doctor`];
}
