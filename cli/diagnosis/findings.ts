/** Puts the cluster's problems and the results of the hosts' tests together. Pure. */

import type { ListedNode } from '../../proto/api/docker.ts';
import type { Problem } from '../../proto/api/problems.ts';
import type { HostChecks } from '../../proto/objects/host-checks.ts';
import { nodeName } from '../../proto/objects/node.ts';
import { type AgentCapability, hasCapability } from '../../proto/options/agent-capabilities.ts';
import { someOf } from '../../proto/problems/problem.ts';
import { type Finding, findingOf, remedies } from './finding.ts';
import { hostFindings } from './host-findings.ts';
import { movedManagerFindings } from './machine-findings.ts';

/** `checks`: what was measured on the hosts, or why nothing was. */
export function examine(
  problems: readonly Problem[],
  nodes: readonly ListedNode[],
  checks: HostChecks | string,
): Finding[] {
  const hasFailed = typeof checks === 'string';
  const measured = hasFailed ? [failureFinding(checks)] : hostFindings(nodes, checks);
  const listed = problems.map(findingOf);
  const isSame = (one: Finding) => (other: Finding) => one.where === other.where && one.kind === other.kind;
  // The managers' clocks are stored as differences to the leader's, whose own may be the wrong one.
  const hasClocks = measured.some(({ kind }) => kind === 'clock');
  return [
    ...nodes.flatMap((node) => movedManagerFindings(node, hasFailed ? [] : checks.BlockedPorts)),
    // A measurement of the same fault is more exact.
    ...listed.filter((one) => !measured.some(isSame(one)) && !(hasClocks && one.kind === 'clock')),
    ...measured.map((one) => {
      const since = listed.find(isSame(one))?.since;
      return since === undefined ? one : { ...one, since };
    }),
  ];
}

/** Whether it makes `shoal doctor` exit with 1. Scripts wait with that for a node that restarts. */
export function needsAttention({ planned, where }: Finding): boolean {
  return !planned || !where.startsWith('service ');
}

/** Says which nodes can't check their hosts; undefined when all can. */
export function uncheckedNote(nodes: readonly ListedNode[]): string | undefined {
  const has = ({ Description }: ListedNode, capability: AgentCapability) =>
    hasCapability(Description.Engine.Labels ?? {}, capability);
  const note = (what: string, unable: readonly ListedNode[]) =>
    unable.length === 0 ? [] : [`${what}: ${someOf(unable.map(nodeName))}`];
  const notes = [
    ...note(
      'UDP ports, clocks and disks are not checked on stock engines and older versions of shoald',
      nodes.filter((node) => !has(node, 'maintenance')),
    ),
    ...note(
      'DNS queries and connections from tasks are not tested on nodes with shoald 0.2.0',
      nodes.filter((node) => has(node, 'maintenance') && !has(node, 'network-probes')),
    ),
  ];
  return notes.join('\n') || undefined;
}

function failureFinding(reason: string): Finding {
  const what = `ports, clocks, disks and certificates could not be checked: ${reason}`;
  return {
    where: 'cluster',
    what,
    ...remedies({
      Text: 'run shoal doctor with access to all stacks, when all managers are up and upgraded',
    }),
  };
}
