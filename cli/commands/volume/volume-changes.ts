/** shoal volume assign and rm. */

import type { Command } from 'commander';
import { retryOnConflict } from '../../../proto/api/conflict-retry.ts';
import type { AssignRequest, AssignResponse, RemoveResponse } from '../../../proto/api/volumes.ts';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { type Context, forEach, removeCommand } from '../../client/command-context.ts';
import { print, printNote } from '../../output/output.ts';
import { contentText } from '../../output/volume-text.ts';
import { RestartedServices } from './restarted-services.ts';
import { removeCopy, volumePath } from './volume-requests.ts';

export function addAssign(volume: Command, context: Context): void {
  volume
    .command('assign')
    .description('use the copy of a volume that a node already has, without copying any data')
    .argument('<volume>')
    .argument('<node>')
    .option('--empty', 'start without data on a node that has no copy')
    .action(async (name: string, node: string, flags: { empty?: boolean }) => {
      const body: AssignRequest = { Node: node, Empty: flags.empty === true };
      const services = await RestartedServices.of(context, name);
      const { Name, Node, IsChanged, GivenUp, Warnings } = await retryOnConflict(() =>
        context.client().post<AssignResponse>(`${volumePath(name)}/assign`, body),
      );
      print(`Volume ${Name} is ${IsChanged ? 'now' : 'already'} on node ${Node}.`);
      for (const copy of GivenUp) {
        printNote(
          `The copy on node ${copy.Node} (${contentText(copy, context.clock.now())}) stays there and is not used. To use it instead: ${shoal} volume assign ${Name} ${copy.Node}`,
        );
      }
      for (const warning of Warnings) printNote(`Warning: ${warning}`);
      if (IsChanged && services.didAnyRun) await services.requireRunning([Name], {});
    });
}

export function addRemove(volume: Command, context: Context): void {
  removeCommand(volume, 'remove volumes that no service mounts, with their data')
    .argument('<volume...>')
    .option('-f, --force', 'forget a volume whose node is down or gone, and ignore unknown names')
    .option('--node <node>', 'remove only the left-over copy on this node')
    .action((names: string[], { force = false, node }: { force?: boolean; node?: string }) =>
      forEach(names, async (name) => {
        const client = context.client();
        const removal =
          node === undefined
            ? client.delete<RemoveResponse>(volumePath(name), { force: String(force) })
            : removeCopy(client, name, node, force);
        const { Warnings } = await removal.catch((error: unknown) => {
          if (force && isShoalError(error, 'not-found')) return { Warnings: [error.message] };
          throw error;
        });
        print(name);
        for (const warning of Warnings) printNote(`Warning: ${warning}`);
      }),
    );
}
