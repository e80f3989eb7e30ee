/** Programs that Debian lacks or has in another release. deploy/conda-programs.sh installs them for `npm test -- --all`. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { repositoryRoot } from './lab/lab.ts';

export const condaPrograms = join(repositoryRoot, 'node_modules/.cache/shoal-conda/bin');
export const condaPostgres = join(repositoryRoot, 'node_modules/.cache/shoal-conda-postgres');

/** Whether a program is in `folder`, or else on the PATH. */
export function isInstalled(program: string, folder?: string): boolean {
  return (folder ?? process.env.PATH ?? '').split(':').some((one) => existsSync(join(one, program)));
}
