/** Finds advice about things that work. Only `shoal doctor` shows these notes, so they wake nobody. Pure. */
import type { Problem } from '../../proto/api/problems.ts';
import { dataPlaneOf } from '../../proto/networks/data-plane.ts';
import { dataPathAddress, isPublicAddress } from '../../proto/networks/nat.ts';
import { nodeName } from '../../proto/objects/node.ts';
import { encryptLabel, encryptsTraffic } from '../../proto/options/cluster-settings.ts';
import { encryptCommand } from '../../proto/problems/remedies.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import { namedNodes } from '../model/named-nodes.ts';
import { problemOf, theCluster } from '../model/problem.ts';
import type { View } from '../model/view.ts';
import { storedProblems } from './checks/check-record.ts';
import { unregisteredProblems } from './node-problems.ts';

export function notesOf(view: View, now: number): Problem[] {
  const nodes = namedNodes(view.list('node'));
  return [
    ...nodes.flatMap((named) => unregisteredProblems(named, now)),
    ...storedProblems(view, nodes),
    ...unencryptedNotes(view, now),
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
