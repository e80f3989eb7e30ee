/** Finds the volumes that are to survive the loss of their node, but would not. Pure. */
import type { Problem, Remedy } from '../../../proto/api/problems.ts';
import { mirrorText } from '../../../proto/api/volumes.ts';
import type { Volume } from '../../../proto/objects/objects.ts';
import { mirrorTunnel, mirrorTunnelPort } from '../../../proto/options/ports.ts';
import { isSlotPin } from '../../../proto/options/volume-mounts.ts';
import { readOnly } from '../../../proto/problems/remedies.ts';
import { formatDurationMs } from '../../../proto/syntax/duration.ts';
import { featureVersionOf } from '../../model/feature-version.ts';
import { startRemedy } from '../../model/named-nodes.ts';
import { problemOf } from '../../model/problem.ts';
import type { View } from '../../model/view.ts';
import { listedMirrors } from '../../model/volumes/pair-descriptions.ts';
import {
  labelledCopies,
  replicationOption,
  replicationVersion,
  wantsTwoCopies,
} from '../../model/volumes/pairs.ts';
import { liveTasksOf } from '../../model/volumes/users.ts';
import { refusalOfConversion } from './conversion.ts';
import { refusalOfFailover, secondaryCandidates } from './placement.ts';

export function replicationProblems(view: View, sinceMs: number): Problem[] {
  return view.list('volume').flatMap((volume) => {
    const { Name } = volume.Spec;
    const isUp = view.get('node', volume.NodeID)?.Status.State === 'ready';
    const found = isUp && !volume.IsReserved && (volume.Pair ? ofPair(view, volume) : ofPlain(view, volume));
    if (!found) return [];
    const Advice = [...found.advice, readOnly('to see its copies', `shoal volume inspect --pretty ${Name}`)];
    return [
      problemOf({ Type: 'volume', ID: '', Name }, 'replication', { Cause: found.cause, Advice, sinceMs }),
    ];
  });
}

interface Finding {
  readonly cause: string;
  readonly advice: readonly Remedy[];
}

function ofPlain(view: View, volume: Volume): Finding | undefined {
  const isLabelled = !isSlotPin(volume.Spec.Name) && labelledCopies(view, volume.Spec.Name)?.copies === 2;
  if (volume.Operation || !(isLabelled || wantsTwoCopies(view, volume))) return undefined;
  if (featureVersionOf(view) < replicationVersion)
    return {
      cause: 'it is to have two copies, but has one',
      advice: [{ Text: 'upgrade all managers to 0.4.0 or newer' }],
    };
  const { Kind, Error: error } = volume.Outcome ?? {};
  const reason = refusalOfConversion(view, volume, 2) ?? (Kind === 'conversion' ? error : undefined);
  const again = {
    Text: 'fix the cause, then run',
    Command: `shoal volume update ${volume.Spec.Name} --copies 2`,
  };
  return reason ? { cause: `it is to have two copies, but has one: ${reason}`, advice: [again] } : undefined;
}

function lackOfRestarts(view: View, volume: Volume): string | undefined {
  const service = liveTasksOf(view, volume)
    .map(({ ServiceID }) => view.get('service', ServiceID)?.Spec)
    .find((spec) => spec?.Mode.Replicated && spec.TaskTemplate.RestartPolicy?.Condition === 'none');
  return (
    service &&
    `service ${service.Name} has no restart policy. Give it "restart: unless-stopped" in its compose file, or run "shoal service update --restart-condition any ${service.Name}"`
  );
}

function ofPair(view: View, volume: Volume): Finding | undefined {
  const [primary, secondary] = listedMirrors(view, volume);
  if (primary?.State === 'current' && secondary?.State === 'current') {
    const failing = [primary, secondary].find(({ Error: error }) => error);
    if (failing) return { cause: `its copy on node ${mirrorText(failing)}`, advice: [] };
    const refusal = refusalOfFailover(view, volume) ?? lackOfRestarts(view, volume);
    return refusal
      ? { cause: `its services can't fail over to node ${secondary.Node}: ${refusal}`, advice: [] }
      : undefined;
  }
  const candidates = secondaryCandidates(view, volume);
  const refusals = candidates.map(({ refusal }) => refusal).slice(0, 5);
  const lack = `no other node can have a second copy: ${refusals.join('; ') || 'add a node'}`;
  const hasSpare = candidates.some(({ refusal }) => !refusal);
  if (!secondary) return { cause: `it has only one copy${hasSpare ? '' : `, and ${lack}`}`, advice: [] };
  const lagging = primary!.State === 'current' ? secondary : primary!;
  const node = view.get('node', volume.Pair?.Secondary);
  const after = formatDurationMs(replicationOption(view, volume, 'volume.replaceAfter'));
  const isUnfit = secondary.State === 'node-down' || secondary.State === 'failed';
  const advice = [
    ...(node && secondary.State === 'node-down' ? [startRemedy(node)] : []),
    ...(lagging.State === 'failed'
      ? [
          {
            Text: 'check its disk',
            Host: lagging.Node,
            Command: 'dmesg | grep drbd',
            IsReadOnly: true as const,
          },
        ]
      : []),
    ...(lagging.State === 'connecting'
      ? [
          {
            Text: `if this lasts, let ${mirrorTunnelPort}/udp pass between ${primary!.Node} and ${secondary.Node}. An nftables input chain that drops by default also needs the rule 'iifname "${mirrorTunnel}" accept'`,
          },
        ]
      : []),
    ...(isUnfit ? [{ Text: hasSpare ? `otherwise another node gets a new copy after ${after}` : lack }] : []),
  ];
  const other = lagging === secondary ? primary! : secondary;
  const cause =
    other.State === 'current'
      ? `its only current copy is on node ${other.Node}, and the other copy is on ${mirrorText(lagging)}`
      : `no copy is known to be current: ${mirrorText(primary!)}, ${mirrorText(secondary)}`;
  return { cause, advice };
}
