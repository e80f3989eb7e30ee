/** Combines the cluster's problems with the results of the host checks. Pure. */

import type { ListedNode } from '../../proto/api/docker.ts';
import type { Problem } from '../../proto/api/problems.ts';
import type { HostChecks } from '../../proto/objects/host-checks.ts';
import { hasRegistered, nodeName, runsShoald } from '../../proto/objects/node.ts';
import { doctorCommand } from '../../proto/problems/remedies.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import { type Finding, finding, findingOf } from './finding.ts';
import { hostFindings } from './host-findings.ts';
import {
  movedManagerFindings,
  nonVoterFindings,
  unregisteredFinding,
  withoutMovedManagers,
} from './machine-findings.ts';
import { unencryptedNotes } from './nat-findings.ts';

/** `checks` has the measurements from the hosts, or the reason why there are none. */
export function examine(
  problems: readonly Problem[],
  nodes: readonly ListedNode[],
  checks: HostChecks | string,
): Finding[] {
  const hasFailed = typeof checks === 'string';
  const nowMs = hasFailed ? undefined : checks.NowMs;
  const measured = [
    ...nodes.filter((node) => !hasRegistered(node)).map((node) => unregisteredFinding(node, nowMs)),
    ...(hasFailed ? [failureFinding(checks)] : hostFindings(nodes, withoutMovedManagers(nodes, checks))),
  ];
  const explained = new Set(hasFailed ? [] : explainedSelfTests(checks));
  const listed = problems
    .filter((problem) => !explained.has(problem.ID) && !isFinishedRun(problem))
    .map((problem) => findingOf(withoutDoctor(problem)));
  const isSame = (one: Finding) => (other: Finding) => one.where === other.where && one.kind === other.kind;
  // Prefer measured clocks. Stored clock problems are relative to the leader's clock, which may itself be wrong.
  const hasClocks = measured.some(({ kind }) => kind === 'clock');
  const all = [
    ...nodes.flatMap((node) => movedManagerFindings(node, hasFailed ? [] : checks.BlockedPorts)),
    ...nodes.flatMap(nonVoterFindings),
    // Drop a listed problem when the same fault was measured, because the measurement is more exact.
    ...listed.filter((one) => !measured.some(isSame(one)) && !(hasClocks && one.kind === 'clock')),
    ...measured.map((one) => {
      const since = listed.find(isSame(one))?.since;
      return since === undefined ? one : { ...one, since };
    }),
    ...(hasFailed ? [] : unencryptedNotes(nodes, checks)),
  ];
  return [...all.filter(({ note }) => !note), ...all.filter(({ note }) => note)];
}

/** Returns the IDs of the failed self-tests for which the checks have a finding of their own, which also has the cause. */
function explainedSelfTests({ Hosts, FailedProbes = [], BlockedPorts }: HostChecks): string[] {
  const paths = [
    ...FailedProbes.filter(({ Kind }) => Kind === 'task'),
    ...BlockedPorts.filter(({ Use }) => Use === 'vxlan' || Use === 'wireguard'),
  ];
  return [
    ...Hosts.flatMap(({ NodeID, NetworksWithoutNat }) =>
      NetworksWithoutNat?.length ? `node/${NodeID}/nat` : [],
    ),
    ...FailedProbes.flatMap(({ Kind, From }) => (Kind === 'dns' ? `node/${From}/names` : [])),
    ...paths.flatMap(({ From, To }) => [`node/${From}/paths`, `node/${To}/paths`]),
  ];
}

/** The managers list a run that has ended as intended only to explain why its replicas don't run. */
function isFinishedRun({ Kind, IsPlanned }: Problem): boolean {
  return Kind === 'restarts-exhausted' && IsPlanned === true;
}

function withoutDoctor(problem: Problem): Problem {
  return { ...problem, Advice: problem.Advice.filter(({ Command }) => Command !== doctorCommand) };
}

/** Whether the finding makes `shoal doctor` exit with 1. Scripts rely on that status to wait for a restarting node. */
export function needsAttention({ planned, where, note }: Finding): boolean {
  return !note && (!planned || !where.startsWith('service '));
}

/** Returns a note on the nodes that don't support host checks, or undefined when all nodes do. */
export function uncheckedNote(nodes: readonly ListedNode[]): string | undefined {
  const unable = nodes.filter((node) => hasRegistered(node) && !runsShoald(node));
  if (unable.length === 0) return undefined;
  return `UDP ports, clocks and disks are not checked on stock engines: ${shortList(unable.map(nodeName))}`;
}

function failureFinding(reason: string): Finding {
  const what = `ports, clocks, disks and certificates could not be checked: ${reason}`;
  return finding('cluster', what, {
    Text: 'once all managers are up and upgraded, run shoal doctor as a user with access to all stacks',
  });
}
