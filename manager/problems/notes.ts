/** Finds advice about things that work. `shoal doctor` shows these notes, and they don't count as problems. Pure. */
import type { Problem } from '../../proto/api/problems.ts';
import { dataPlaneOf } from '../../proto/networks/data-plane.ts';
import { dataPathAddress, isPublicAddress } from '../../proto/networks/nat.ts';
import { nodeName } from '../../proto/objects/node.ts';
import { isLive } from '../../proto/objects/task-state.ts';
import { encryptLabel, encryptsTraffic } from '../../proto/options/cluster-settings.ts';
import { encryptCommand, readOnly } from '../../proto/problems/remedies.ts';
import { formatSize } from '../../proto/syntax/quantity.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import { imageCheckNotes } from '../model/images/image-check.ts';
import { type NamedNode, namedNodes } from '../model/named-nodes.ts';
import { problemOf, theCluster } from '../model/problem.ts';
import { hasData } from '../model/services/update-style.ts';
import type { View } from '../model/view.ts';
import { storedProblems } from './checks/check-record.ts';
import { unregisteredProblems } from './node-problems.ts';

export function notesOf(view: View, now: number): Problem[] {
  const nodes = namedNodes(view.list('node'));
  return [
    ...nodes.flatMap((named) => unregisteredProblems(named, now)),
    ...storedProblems(view, nodes),
    ...unencryptedNotes(view, now),
    ...imageCheckNotes(view),
    ...nodes.flatMap((named) => limitNotes(view, named, now)),
  ].filter(({ IsNote }) => IsNote);
}

/** On private addresses, an admin who has declined gets no note. */
function unencryptedNotes(view: View, sinceMs: number): Problem[] {
  const overlay = view.list('node').filter((node) => dataPlaneOf(node).kind === 'vxlan');
  const exposed = overlay.filter((node) => isPublicAddress(dataPathAddress(node)));
  const hasChosen = view.cluster()?.Spec.Labels[encryptLabel] !== undefined;
  if (encryptsTraffic(view.cluster()) || (hasChosen && exposed.length === 0)) return [];
  if (new Set(overlay.map(dataPathAddress)).size < 2) return [];
  return [
    problemOf(theCluster, 'configuration', {
      topic: 'unencrypted',
      Cause:
        exposed.length > 0
          ? `traffic between nodes uses public addresses (${shortList(exposed.map(nodeName).sort())}), and that of published ports, routes and plain networks is not encrypted`
          : 'the traffic of published ports, routes and plain networks is not encrypted between the nodes',
      Advice: [{ Text: 'to encrypt it', Command: encryptCommand }],
      sinceMs,
      isNote: true,
    }),
  ];
}

/** Services with data can't make room by moving, so the node must be able to hold them all. */
function limitNotes(view: View, { node, name }: NamedNode, sinceMs: number): Problem[] {
  const limits = view
    .find('task', 'node', node.ID)
    .filter(isLive)
    .flatMap(({ RevisionID }) => view.get('revision', RevisionID)?.Spec ?? [])
    .filter(hasData)
    .reduce((sum, { TaskTemplate }) => sum + (TaskTemplate.Resources?.Limits?.MemoryBytes ?? 0), 0);
  const { MemoryBytes } = node.Description.Resources;
  if (limits <= MemoryBytes) return [];
  return [
    problemOf({ Type: 'node', ID: node.ID, Name: name }, 'configuration', {
      topic: 'memory-limits',
      Cause: `the memory limits of its services with data add up to ${formatSize(limits, 1)}, and it has ${formatSize(MemoryBytes, 1)}`,
      Advice: [
        readOnly(
          'lower the limits, or move a volume to another node; to list the volumes',
          `${shoal} volume ls`,
        ),
      ],
      sinceMs,
      isNote: true,
    }),
  ];
}
