/** Finds the volumes that are to survive the loss of their node, but would not. Pure. */

import type { Problem, Remedy } from '../../../proto/api/problems.ts';
import { mirrorText } from '../../../proto/api/volumes.ts';
import type { Service, Volume } from '../../../proto/objects/objects.ts';
import { mirrorTunnel, mirrorTunnelPort } from '../../../proto/options/ports.ts';
import { isSlotPin } from '../../../proto/options/volume-mounts.ts';
import { readOnly } from '../../../proto/problems/remedies.ts';
import { formatDurationMs } from '../../../proto/syntax/duration.ts';
import { formatSize } from '../../../proto/syntax/quantity.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { startRemedy } from '../../model/named-nodes.ts';
import { problemOf } from '../../model/problem.ts';
import { nodeNameById, type View } from '../../model/view.ts';
import { failedPullOn, imageOn, startedServices } from '../../model/volumes/member-images.ts';
import { refusalOfHeadroom } from '../../model/volumes/mirror-space.ts';
import { failingSteps, listedMirrors } from '../../model/volumes/pair-descriptions.ts';
import {
  headroomOf,
  labelledCopies,
  refusalOfMirrors,
  replaceAfterMsOf,
  wantsTwoCopies,
} from '../../model/volumes/pairs.ts';
import { refusalOfConversion } from './conversion.ts';
import { failoverAdvice, lacksRestarts } from './failover-advice.ts';
import { refusalOfFailover, secondaryCandidates } from './placement.ts';
import { ofKeptFiles, ofUnreplicatedWrites } from './unreplicated-data.ts';

export interface Finding {
  readonly cause: string;
  readonly advice: readonly Remedy[];
}

export function replicationProblems(view: View, sinceMs: number): Problem[] {
  return view.list('volume').flatMap((volume) => {
    const { Name } = volume.Spec;
    const inspect = readOnly('to see its copies', `${shoal} volume inspect --pretty ${Name}`);
    const findings = {
      replication: findingOf(view, volume),
      headroom: ofHeadroom(view, volume),
      unreplicated: ofKeptFiles(view, volume),
    };
    return Object.entries(findings).flatMap(([topic, found]) => {
      const details = found && { topic, Cause: found.cause, Advice: [...found.advice, inspect], sinceMs };
      return details ? problemOf({ Type: 'volume', ID: '', Name }, 'replication', details) : [];
    });
  });
}

function findingOf(view: View, volume: Volume): Finding | undefined {
  const isUp = view.get('node', volume.NodeID)?.Status.State === 'ready';
  if (!volume.Pair)
    return withFailingSteps(view, volume, isUp && !volume.IsReserved ? ofPlain(view, volume) : undefined);
  if (isUp) return lackOfProtection(view, volume);
  // A primary that is down is another problem. This problem says why the secondary doesn't take over.
  const refusal = isSecondaryCurrent(view, volume) ? ofRefusal(view, volume) : undefined;
  return withFailingSteps(view, volume, refusal);
}

/** Returns why a volume with `Copies` could not continue on its secondary now, or undefined if it is protected. */
export function lackOfProtection(view: View, volume: Volume): Finding | undefined {
  const isCurrent = isSecondaryCurrent(view, volume) && listedMirrors(view, volume)[0]?.State === 'current';
  const found = isCurrent ? ofRefusal(view, volume, lackOnSecondary(view, volume)) : ofCopies(view, volume);
  return withFailingSteps(view, volume, ofUnreplicatedWrites(view, volume) ?? found);
}

function isSecondaryCurrent(view: View, volume: Volume): boolean {
  return listedMirrors(view, volume)[1]?.State === 'current';
}

function withFailingSteps(view: View, volume: Volume, found: Finding | undefined): Finding | undefined {
  const steps = failingSteps(view, volume);
  if (steps.length === 0) return found;
  return {
    cause: [...(found ? [found] : []), ...steps].map(({ cause }) => cause).join('; '),
    advice: [...steps.map(({ remedy }) => remedy), ...(found?.advice ?? [])],
  };
}

function ofHeadroom(view: View, volume: Volume): Finding | undefined {
  const refusal = refusalOfHeadroom(view, volume);
  if (!refusal) return undefined;
  const [present, wanted] = [volume.Pair!.Headroom, headroomOf(view, volume)].map((bytes) =>
    formatSize(bytes, 1),
  );
  return {
    cause: `its headroom stays at ${present} instead of ${wanted}: ${refusal}`,
    advice: [{ Text: 'lower the label shoal.volume.headroom of its services, or free space on that node' }],
  };
}

function ofPlain(view: View, volume: Volume): Finding | undefined {
  const isLabelled = !isSlotPin(volume.Spec.Name) && labelledCopies(view, volume.Spec.Name)?.copies === 2;
  if (volume.Operation || !(isLabelled || wantsTwoCopies(view, volume))) return undefined;
  const { Kind, Error: error } = volume.Outcome ?? {};
  const reason = refusalOfConversion(view, volume, 2) ?? (Kind === 'conversion' ? error : undefined);
  const again = {
    Text: 'fix the cause, then run',
    Command: `${shoal} volume update ${volume.Spec.Name} --copies 2`,
  };
  const ofDirectories = reason ? failoverAdvice(view, volume) : [];
  const advice = ofDirectories.length > 0 ? ofDirectories : [again];
  return reason ? { cause: `it is to have two copies, but has one: ${reason}`, advice } : undefined;
}

/** Returns what doesn't prevent a failover, but would keep it from succeeding for all services. */
function lackOnSecondary(view: View, volume: Volume): string | undefined {
  const node = view.get('node', volume.Pair?.Secondary)!;
  const lackOf = (service: Service) => {
    const { Name } = service.Spec;
    if (imageOn(view, node.ID, service)?.IsPresent === false)
      return failedPullOn(view, node.ID, service) ?? `it is still pulling the image of service ${Name}`;
    return lacksRestarts(view, service) ? `service ${Name} has no restart policy` : undefined;
  };
  return refusalOfMirrors(node) ?? startedServices(view, volume).map(lackOf).find(Boolean);
}

function ofRefusal(view: View, volume: Volume, otherLack?: string): Finding | undefined {
  const refusal = refusalOfFailover(view, volume) ?? otherLack;
  if (!refusal) return undefined;
  const secondary = nodeNameById(view, volume.Pair!.Secondary!);
  return {
    cause: `its services can't fail over to node ${secondary}: ${refusal}`,
    advice: failoverAdvice(view, volume),
  };
}

function ofCopies(view: View, volume: Volume): Finding {
  const [primary, secondary] = listedMirrors(view, volume).map(({ Error: _, ...mirror }) => mirror);
  const candidates = secondaryCandidates(view, volume);
  const refusals = candidates.map(({ refusal }) => refusal).slice(0, 5);
  const lack = `no other node can have a second copy: ${refusals.join('; ') || 'add a node'}`;
  const hasSpare = candidates.some(({ refusal }) => !refusal);
  if (!secondary) return { cause: `it has only one copy${hasSpare ? '' : `, and ${lack}`}`, advice: [] };
  const lagging = primary!.State === 'current' ? secondary : primary!;
  const node = view.get('node', volume.Pair?.Secondary);
  const after = formatDurationMs(replaceAfterMsOf(view, volume));
  const isUnfit =
    volume.Pair?.UnfitSince !== undefined || secondary.State === 'node-down' || secondary.State === 'failed';
  const advice: Remedy[] = [];
  if (node && secondary.State === 'node-down') advice.push(startRemedy(node));
  if (lagging.State === 'failed' && failingSteps(view, volume).length === 0)
    advice.push(readOnly('check its disk', 'dmesg | grep drbd', lagging.Node));
  if (lagging.State === 'connecting')
    advice.push({
      Text: `if this lasts, let ${mirrorTunnelPort}/udp pass between ${primary!.Node} and ${secondary.Node}. An nftables input chain that drops by default also needs the rule 'iifname "${mirrorTunnel}" accept', and such an output chain 'oifname "${mirrorTunnel}" accept'`,
    });
  if (isUnfit)
    advice.push({ Text: hasSpare ? `otherwise another node gets a new copy after ${after}` : lack });
  const other = lagging === secondary ? primary! : secondary;
  const cause =
    other.State === 'current'
      ? `its only current copy is on node ${other.Node}, and the other copy is on ${mirrorText(lagging)}`
      : `no copy is known to be current: ${mirrorText(primary!)}, ${mirrorText(secondary)}`;
  return { cause, advice };
}
