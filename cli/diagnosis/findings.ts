/** What will cause trouble in a cluster, and what to do about it. Pure. */

import type { ListedNode } from '../../proto/api/docker.ts';
import type { HostChecks } from '../../proto/objects/host-checks.ts';
import { nodeName } from '../../proto/objects/node.ts';
import {
  daemonVersionLabel,
  dataPlaneCauseLabel,
  dataPlaneLimitsLabel,
  dataPlaneMissingLabel,
  encryptionCauseLabel,
  encryptionMissingLabel,
  engineDiskLabel,
  engineIdLabel,
  engineUnavailableLabel,
} from '../../proto/objects/node-labels.ts';
import type { Service } from '../../proto/objects/objects.ts';
import { type AgentCapability, hasCapability } from '../../proto/options/agent-capabilities.ts';
import { formatDurationMs } from '../../proto/syntax/duration.ts';
import { type ExaminedUser, type Finding, someOf } from './finding.ts';
import { hostFindings, userFindings } from './host-findings.ts';
import { networkRemedy } from './network-remedies.ts';

/** The oldest engine that is tested. */
const oldestEngine = [20, 10] as const;

/** Everything that is wrong, the cluster first. `checks`: what was measured on the hosts, or why nothing was. */
export function examine(
  nodes: readonly ListedNode[],
  services: readonly Pick<Service, 'Spec' | 'UpdateStatus'>[],
  checks: HostChecks | string,
  users: readonly ExaminedUser[] = [],
): Finding[] {
  const hasFailed = typeof checks === 'string';
  const measured = new Set(
    hasFailed ? [] : checks.Hosts.filter(({ Clock }) => Clock).map(({ NodeID }) => NodeID),
  );
  return [
    ...managerFindings(nodes),
    ...versionFindings(nodes),
    ...(hasFailed ? [failureFinding(checks)] : hostFindings(nodes, checks)),
    ...nodes.flatMap((node) => nodeFindings(node, measured.has(node.ID))),
    ...services.flatMap(updateFindings),
    ...(hasFailed ? [] : userFindings(users, checks.NowMs)),
  ];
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
    remedy: 'run shoal doctor with access to all stacks, when all managers are up and upgraded',
  };
}

function managerFindings(nodes: readonly ListedNode[]): Finding[] {
  const managers = nodes.filter((node) => node.Spec.Role === 'manager');
  const spare = nodes.filter(
    (node) => node.Spec.Role === 'worker' && node.Status.State === 'ready' && isOurs(node),
  );
  const enough = Math.floor((managers.length - 1) / 2);
  if (managers.length === 1) {
    if (nodes.length < 3) return [];
    const what = 'there is one manager: if it fails, the cluster can no longer be changed';
    const names = spare.slice(0, 2).map(nodeName);
    const remedy =
      names.length === 2
        ? `shoal node promote ${names.join(' ')}`
        : 'add two managers: `shoal swarm join-token manager`';
    return [{ where: 'cluster', what, remedy }];
  }
  if (managers.length % 2 === 1) return [];
  const what = `there are ${managers.length} managers: they tolerate the loss of ${enough}, the same as ${managers.length - 1} would`;
  const lost = managers.find((node) => node.ManagerStatus?.Reachability === 'unreachable');
  const candidate = lost ? undefined : spare[0];
  const other = lost ?? managers.find((node) => !node.ManagerStatus?.Leader) ?? managers[0]!;
  const remedy = candidate
    ? `shoal node promote ${nodeName(candidate)}`
    : `shoal node demote ${nodeName(other)}`;
  return [{ where: 'cluster', what, remedy }];
}

/** Stock engines can't be managers. */
function isOurs({ Description }: ListedNode): boolean {
  return Description.Engine.Labels?.[engineIdLabel] !== undefined;
}

function versionFindings(nodes: readonly ListedNode[]): Finding[] {
  const versions = new Map<string, string[]>();
  for (const node of nodes.filter(isOurs)) {
    const version = node.Description.Engine.Labels[daemonVersionLabel] ?? '0.1.0';
    versions.set(version, [...(versions.get(version) ?? []), nodeName(node)]);
  }
  if (versions.size < 2) return [];
  const list = [...versions].map(([version, names]) => `${version} on ${someOf(names)}`).join('; ');
  return [
    {
      where: 'cluster',
      what: `nodes have different versions of Shoal: ${list}`,
      remedy:
        'finish the upgrade: install the newest version on all of them. Create a backup first, because there is no way back after the last manager (docs/upgrade.md)',
    },
  ];
}

/** From what the managers have stored. `isMeasured`: there are newer values of its clock and disk. */
function nodeFindings(node: ListedNode, isMeasured: boolean): Finding[] {
  const where = nodeName(node);
  const { Description, Status, ManagerStatus, ClockAheadMs, Problems = [] } = node;
  const labels = Description.Engine.Labels ?? {};
  const findings: Finding[] = [];
  const add = (what: string | undefined, remedy: string): void => {
    if (what !== undefined && what !== '') findings.push({ where, what, remedy });
  };
  if (Status.State === 'down' && Status.HasLeft) {
    add(Status.Message, `shoal node rm ${where}`);
    return findings;
  }
  if (Status.RestartingUntil !== undefined) {
    add(Status.Message, `if it does not come back, on ${where}: systemctl status shoald`);
  }
  if (Status.State === 'down') {
    add(
      `it is down${Status.Message ? `: ${Status.Message}` : ''}`,
      `on ${where}: systemctl start ${isOurs(node) ? 'shoald' : 'docker'}\nif it is running: check its clock, and let it reach the managers’ port (2377/tcp by default)\nif it is gone: ${ManagerStatus ? `shoal node demote ${where} && ` : ''}shoal node rm ${where}`,
    );
    return findings;
  }
  if (ManagerStatus && ManagerStatus.Reachability !== 'reachable') {
    add(
      ManagerStatus.Problem ?? 'the other managers can’t reach it',
      `run "shoal info" on ${nodeName(node)}, which may be stopped or locked, and allow 2377/tcp between managers`,
    );
  }
  if (ClockAheadMs !== undefined && !isMeasured) {
    const side = ClockAheadMs > 0 ? 'ahead of' : 'behind';
    add(
      `its clock is ${formatDurationMs(Math.abs(ClockAheadMs))} ${side} the leader’s`,
      'timedatectl set-ntp true, on both hosts',
    );
  }
  const engine = labels[engineUnavailableLabel];
  add(engine && `its container engine does not answer: ${engine}`, `on ${where}: systemctl restart docker`);
  if (!isMeasured) add(labels[engineDiskLabel], `on ${where}: docker system df`);
  if (isOutdated(Description.Engine.EngineVersion)) {
    add(
      `its Docker Engine is ${Description.Engine.EngineVersion}; the oldest supported version is ${oldestEngine.join('.')}`,
      `shoal node update --availability drain ${where}\non ${where}: apt-get install --only-upgrade docker-ce (or docker.io)\nshoal node update --availability ${node.Spec.Availability} ${where}`,
    );
  }
  const missing = labels[dataPlaneMissingLabel];
  const unencrypted = labels[encryptionMissingLabel];
  // The limits of a node without networks follow from that.
  for (const [lack, cause] of [
    [
      missing ? `no networks between hosts: ${missing}` : labels[dataPlaneLimitsLabel],
      labels[dataPlaneCauseLabel],
    ],
    [unencrypted && `no encrypted networks: ${unencrypted}`, labels[encryptionCauseLabel]],
  ]) {
    const remedy = lack && networkRemedy(where, lack, cause);
    if (remedy) add(lack, remedy);
  }
  for (const { Message } of Problems) add(Message, `shoal node inspect --pretty ${where}`);
  return findings;
}

function isOutdated(version: string): boolean {
  const match = /^(\d+)\.(\d+)/.exec(version);
  if (!match) return false;
  const [major, minor] = [Number(match[1]), Number(match[2])];
  return major < oldestEngine[0] || (major === oldestEngine[0] && minor < oldestEngine[1]);
}

function updateFindings({ Spec, UpdateStatus }: Pick<Service, 'Spec' | 'UpdateStatus'>): Finding[] {
  if (UpdateStatus?.State !== 'paused' && UpdateStatus?.State !== 'rollback_paused') return [];
  const remedy = `shoal service why ${Spec.Name}`;
  return [{ where: `service ${Spec.Name}`, what: UpdateStatus.Message, remedy }];
}
