/** The part of `shoal volume ls` about data that no service uses, with the command that removes each. Pure. */
import type { ListedVolume, OtherCopy, VolumeSize } from '../../../proto/api/volumes.ts';
import { projectOf } from '../../../proto/compose/project/other-volumes.ts';
import { quoted } from '../../../proto/compose/project-mounts/survey.ts';
import { isSlotPin } from '../../../proto/options/volume-mounts.ts';
import { type Column, renderList } from '../../output/output.ts';
import { naturalOrder } from '../../output/value-text.ts';
import { sizeText } from '../../output/volume-text.ts';

interface Row extends VolumeSize {
  readonly Name: string;
  readonly Node: string;
  readonly what: string;
  readonly removal: string;
}

const columns: readonly Column<Row>[] = [
  { heading: 'LEFT OVER', field: 'Name', value: (row) => row.Name },
  { heading: 'NODE', field: 'Node', value: (row) => row.Node },
  { heading: 'SIZE', field: 'Size', value: sizeText },
  { heading: 'WHAT', field: 'What', value: (row) => row.what },
  { heading: 'TO REMOVE IT', field: 'Removal', value: (row) => row.removal },
];

/** Empty when nothing is left over. */
export function leftOverTable(volumes: readonly ListedVolume[], copies: readonly OtherCopy[]): string {
  // The volumes of a stack that is down wait for its next deploy.
  const used = volumes.filter(({ Users }) => Users.length > 0);
  const deployed = [...new Set(used.map((one) => projectOf(one, [])))].filter(Boolean);
  const unused = volumes
    .filter(({ Name, State, Users }) => Users.length === 0 && State === 'ready' && !isSlotPin(Name))
    .map((one) => ({ ...one, Stack: projectOf(one, deployed) }))
    .filter(({ Stack }) => deployed.includes(Stack));
  const rows: Row[] = [
    ...unused.map((one) => ({
      ...one,
      what: `not mounted by stack ${one.Stack}`,
      // The cluster only forgets a directory of the host.
      removal: `shoal volume rm ${one.Name}${one.Path ? ` # and delete ${one.Path} there` : ''}`,
    })),
    ...copies
      .filter(({ Status }) => Status !== 'in-use')
      .map((one) => ({ ...one, what: descriptionOf(one), removal: removalOf(one) })),
  ].sort((a, b) => naturalOrder(a.Name, b.Name) || naturalOrder(a.Node, b.Node));
  return rows.length === 0 ? '' : renderList(rows, columns, ({ Name }) => Name, {});
}

function descriptionOf({ Status, KeptUntil }: OtherCopy): string {
  if (Status === 'old')
    return KeptUntil ? `old copy, kept until ${KeptUntil.slice(0, 10)}` : 'old copy of a directory';
  if (Status === 'removed') return 'copy of a removed volume';
  return Status === 'unused' ? 'mounted by no service' : `${Status} copy`;
}

function removalOf({ Name, Node, IsNodeDown, IsLastResort, Path, Status }: OtherCopy): string {
  if (IsNodeDown) return `(node ${Node} is down)`;
  if (IsLastResort) return '(keep it: the current data is not available)';
  if (!Path) return `shoal volume rm --node ${Node} ${Name}`;
  // If the nodes share the path, the copy is the current data.
  return Status === 'old'
    ? `rm -rf ${quoted(Path)} # on node ${Node}`
    : `(delete ${Path} on ${Node}, unless the nodes share it)`;
}
