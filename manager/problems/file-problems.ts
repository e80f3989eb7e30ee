/** Lists the services that miss the changes to a mounted file, because they can't run on the node where it was written. Pure. */
import type { Problem, Remedy } from '../../proto/api/problems.ts';
import { nodeReference } from '../../proto/objects/node.ts';
import type { Task, Volume } from '../../proto/objects/objects.ts';
import { hasRunningContainer, isActive } from '../../proto/objects/task-state.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { changingFilesOf, holdsOneFile } from '../../proto/volumes/sent-files.ts';
import { problemOf, serviceObject } from '../model/problem.ts';
import { nodeNameById, type View } from '../model/view.ts';
import { claimsOfTask, volumesOfTask } from '../model/volumes/claims.ts';
import { ownerName } from '../model/volumes/copies.ts';

export function splitFileProblems(view: View, volume: Volume): Problem[] {
  const { Name } = volume.Spec;
  if (!holdsOneFile(Name)) return [];
  const isApart = (task: Task) =>
    isActive(task) &&
    hasRunningContainer(task) &&
    task.NodeID !== volume.NodeID &&
    !claimsOfTask(view, task).includes(Name);
  return view.find('service', 'volume', Name).flatMap((service) => {
    const file = changingFilesOf(service.Spec).find((one) => one.volume === Name);
    const task = view.find('task', 'service', service.ID).find(isApart);
    if (!file || !task) return [];
    return problemOf(serviceObject(service), 'configuration', {
      topic: Name,
      Cause: `its ${file.target} on node ${nodeNameById(view, task.NodeID)} lacks the changes in volume ${Name}, because it can't run on node ${ownerName(view, volume)}`,
      Advice: [
        reunion(view, task, volume),
        { Text: 'if the services need not share the file, mount a separate one in each' },
      ],
      sinceMs: Date.parse(volume.CreatedAt),
    });
  });
}

function reunion(view: View, task: Task, { NodeID }: Volume): Remedy {
  const Text = 'to give it that file in place of its own version';
  const owner = view.get('node', NodeID);
  const other = volumesOfTask(view, task).find((volume) => volume.NodeID !== NodeID);
  return owner && other
    ? { Text, Command: `${shoal} volume move ${other.Spec.Name} ${nodeReference(owner)}` }
    : { Text: `${Text}, remove the placement settings that keep it off that node` };
}
