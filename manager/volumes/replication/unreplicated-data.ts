/** Describes the data that containers have written to a node's disk instead of their replicated volume. Pure. */
import type { Remedy } from '../../../proto/api/problems.ts';
import type { Volume } from '../../../proto/objects/objects.ts';
import { readOnly } from '../../../proto/problems/remedies.ts';
import { shoal, shoalLine } from '../../../proto/syntax/recommended-commands.ts';
import { shellLine } from '../../../proto/syntax/shell-line.ts';
import { nounWithNames, plural } from '../../../proto/syntax/wording.ts';
import { nodeNameById, type View } from '../../model/view.ts';
import { copyOn } from '../../model/volumes/copies.ts';

/** A node must not get a user to delete any other path. */
const keptDirectory = /^\/.*\/shoal-unreplicated\/\w[\w.-]*\/\d{8}-\d{6}$/;

function reportsOn(view: View, { Spec: { Name } }: Volume) {
  return view.find('node', 'volume', Name).flatMap((node) => {
    const report = copyOn(node, Name)?.Mirror?.Unreplicated;
    if (!report) return [];
    const Directories = report.Directories.filter((path) => keptDirectory.test(path));
    return [{ ...report, Directories, Host: nodeNameById(view, node.ID) }];
  });
}

export function ofUnreplicatedWrites(view: View, volume: Volume) {
  const report = reportsOn(view, volume).find(({ Containers }) => Containers.length > 0);
  if (!report) return undefined;
  const { Containers, Host } = report;
  const stop: Remedy = {
    Text: `a new task gets the volume's data. The other files are kept, and "${shoal} doctor" then lets you choose between the two. To begin`,
    Command: shellLine(['docker', 'stop', ...Containers]),
    Host,
  };
  const subject = `${nounWithNames('container', Containers)} on node ${Host} ${plural(Containers.length, 'runs', 'run')}`;
  return {
    cause: `${subject} without the volume's data, because Docker did not mount the volume. New files go to that node's disk, and are not replicated or backed up`,
    advice: [stop],
  };
}

/** Describes one directory at a time, because each needs a decision of its own. */
export function ofKeptFiles(view: View, volume: Volume) {
  const report = volume.Pair && reportsOn(view, volume).find(({ Directories }) => Directories.length > 0);
  if (!report) return undefined;
  const { Directories, Host } = report;
  const directory = Directories[0]!;
  const advice: Remedy[] = [
    readOnly('to see these files', shellLine(['ls', '-lA', directory]), Host),
    {
      Text: "to continue with these files, and keep the volume's present data as an old copy for a week (from a worker, copy the directory to a manager first)",
      Command: shoalLine(['volume', 'import', '--force', volume.Spec.Name, directory]),
      Host,
    },
    {
      Text: "to delete these files, after the import or if the volume's data is the right one",
      Command: shellLine(['rm', '-r', directory]),
      Host,
    },
  ];
  return {
    cause: `a container on node ${Host} has run without the volume's data. The files that it wrote are not in the volume, and are kept in ${directory}`,
    advice,
  };
}
