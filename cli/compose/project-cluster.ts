/** Reads the cluster that a project is tied to. */
import { ShoalError } from '../../proto/runtime/errors.ts';

/** Returns the value of `x-shoal-context` at the top level of the merged files. An empty value, as of an unset variable, is refused. */
export function clusterOf(project: object): string | undefined {
  const misspelled = Object.keys(project).find(
    (key) => key !== 'x-shoal-context' && /^x[-_]shoal[-_]?(cont[extsc]{1,4}|ctx|cluster)$/i.test(key),
  );
  if (misspelled) throw new ShoalError('invalid-argument', `${misspelled}: write x-shoal-context`);
  if (!('x-shoal-context' in project)) return undefined;
  const cluster = project['x-shoal-context'];
  if (typeof cluster === 'number' || (typeof cluster === 'string' && cluster !== '')) return String(cluster);
  throw new ShoalError(
    'invalid-argument',
    "x-shoal-context must be the name of a context, or a cluster's ID",
  );
}
