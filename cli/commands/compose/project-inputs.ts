/** Checks a project's repository and variables against its last deploy, and returns what this deploy records. */
import { basename } from 'node:path';
import type { DeployRecord } from '../../../proto/api/stacks.ts';
import type { Repository, StackInputs } from '../../../proto/objects/stack.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { Context } from '../../client/command-context.ts';
import { readCheckout, readRepository } from '../../client/git.ts';
import { fetchInputs, type InputFlags, recordOf, requireVariables } from '../stack/last-inputs.ts';
import type { ComposePlugin } from './compose-plugin.ts';

/** How much of the files a command deploys. `run` creates the dependencies that are `missing`, or else deploys `nothing`. */
export type Extent = 'whole' | 'part' | 'missing' | 'nothing';

export async function checkProjectInputs(
  plugin: ComposePlugin,
  last: StackInputs | undefined,
  extent: Extent,
  flags: InputFlags,
): Promise<DeployRecord> {
  const { origin, repository } = await readCheckout(await plugin.directory());
  // The variables of a run may be meant only for its container, so later deploys aren't compared with them.
  const ofRun = recordOf(last, {}, { ...origin, IsOfRun: true }, flags);
  if (extent === 'nothing') return ofRun;
  const { used, set } = await plugin.variableUse();
  requireVariables(last, { used, set }, flags);
  if (extent === 'missing') return ofRun;
  // The services outside of the deploy still have the earlier values.
  const Variables = [...new Set([...(extent === 'part' ? (last?.Variables ?? []) : []), ...set])];
  return recordOf(last, { Repository: repository, Variables, UnreadVariables: [] }, origin, flags);
}

/** Throws if the project has its name only from its directory, such as `docker`, and another repository has deployed that name. Returns the last deploy's inputs. */
export async function requireOwnProject(
  context: Context,
  plugin: ComposePlugin,
  name: string,
): Promise<StackInputs | undefined> {
  const last = await fetchInputs(context, name);
  const owner = last?.Repository;
  if (!owner || plugin.hasGivenName) return last;
  const directory = await plugin.directory();
  const repository = name === defaultName(directory) && (await readRepository(directory));
  if (repository && !isSame(owner, repository))
    throw new ShoalError(
      'already-exists',
      `project ${name} was deployed from ${textOf(owner)}, but these files are from ${textOf(repository)}. Give this project its own name with "name:" in the compose file, or with -p. If it is the same project, pass -p ${name}`,
    );
  return last;
}

/** This is Compose's rule. */
function defaultName(directory: string): string {
  return basename(directory)
    .toLowerCase()
    .replace(/[^a-z0-9_-]/g, '')
    .replace(/^[_-]+/, '');
}

/** One common remote is enough, because the checkout of a fork has two. */
function isSame(one: Repository, other: Repository): boolean {
  return one.Path === other.Path && one.Remotes.some((remote) => other.Remotes.includes(remote));
}

function textOf({ Remotes, Path }: Repository): string {
  return Path ? `${Path}/ in ${Remotes[0]}` : Remotes[0]!;
}
