/** Finds the problems of one node, using only what the managers have stored about the node. Pure. */
import type { Problem, ProblemKind, Remedy } from '../../proto/api/problems.ts';
import { hasRegistered, nodeName, runsShoald } from '../../proto/objects/node.ts';
import type { NetworkCause } from '../../proto/objects/node-labels.ts';
import {
  daemonVersionLabel,
  dataPlaneCauseLabel,
  dataPlaneLimitsLabel,
  dataPlaneMissingLabel,
  encryptionCauseLabel,
  encryptionMissingLabel,
  engineDiskLabel,
  engineUnavailableLabel,
  engineUnsupportedLabel,
} from '../../proto/objects/node-labels.ts';
import { pendingReboot } from '../../proto/options/reboot.ts';
import { clockRemedies, pruneRemedy, readOnly } from '../../proto/problems/remedies.ts';
import { refusalOfRelease } from '../../proto/rpc/upgraded.ts';
import { formatDurationMs } from '../../proto/syntax/duration.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { diskUseCommand } from '../model/full-disk.ts';
import { failuresOf } from '../model/impairments.ts';
import { type NamedNode, startRemedy } from '../model/named-nodes.ts';
import { changedAtMs, type Details, problemOf } from '../model/problem.ts';

/** The oldest Docker Engine version that Shoal is tested with. */
const oldestEngine = [20, 10] as const;
/** How long a duplicate node is reported. A refused daemon retries only when it restarts, so managers can't tell whether the duplicate still exists. */
const duplicateShownMs = 3_600_000;
/** The managers record a node's wrong reports several times within this period while they continue. */
const refusalShownMs = 3_600_000;
/** The default timeout of `shoal node reboot`. */
const plannedRebootMs = 15 * 60_000;
/** A node connects within seconds after it got its certificate, or within this time on a busy host. */
const joinGraceMs = 60_000;

type Found = readonly [Kind: ProblemKind, Cause: string, Advice: Remedy[], rest?: Partial<Details>];

/** Returns a node's problems. `all` lists all nodes, including this node. */
export function nodeProblems(
  named: NamedNode,
  all: readonly NamedNode[],
  nowMs: number,
  hasAutolock = false,
): Problem[] {
  const { node, name } = named;
  if (!hasRegistered(node)) return unregisteredProblems(named, nowMs);
  const found =
    node.Status.State === 'down'
      ? [withUnlocking(down(named), named, hasAutolock)]
      : [...reachability(named), ...host(named), ...networks(named), ...stalledReboot(named, nowMs)];
  return [...duplicate(named, all, nowMs), ...refusedReport(named, nowMs), ...found].map(
    ([Kind, Cause, Advice, rest]) =>
      problemOf({ Type: 'node', ID: node.ID, Name: name }, Kind, {
        Cause,
        Advice,
        sinceMs: changedAtMs(node),
        ...rest,
      }),
  );
}

/** While the node may still be joining, the result is only a note. */
export function unregisteredProblems(named: NamedNode, nowMs: number): Problem[] {
  const { node, name } = named;
  if (hasRegistered(node)) return [];
  const sinceMs = Date.parse(node.CreatedAt);
  const isJoining = nowMs - sinceMs < joinGraceMs;
  return [
    problemOf({ Type: 'node', ID: node.ID, Name: name }, 'node-down', {
      Cause: `this node got a certificate to join the cluster, but has ${isJoining ? 'not connected yet' : 'never connected'}`,
      Advice: [
        { Text: 'if a machine is still joining, let it reach the managers’ port (2377/tcp by default)' },
        { Text: 'if its join failed, or it has joined again', Command: removalCommand(named) },
      ],
      sinceMs,
      isNote: isJoining,
    }),
  ];
}

function removalCommand({ node, reference }: NamedNode): string {
  return `${node.Spec.Role === 'manager' ? `${shoal} node demote ${reference} && ` : ''}${shoal} node rm ${reference}`;
}

function down(named: NamedNode): Found {
  const { node } = named;
  const { Status, Private } = node;
  const since = { sinceMs: Private.DownSince ?? changedAtMs(node) };
  const remove = removalCommand(named);
  if (Status.HasLeft)
    return [
      'node-down',
      Status.Message ?? 'it has left the swarm',
      [{ Text: 'to remove it', Command: remove }],
      since,
    ];
  const refusal = runsShoald(node) && refusalOfRelease(node.Description.Engine.Labels[daemonVersionLabel]);
  if (refusal) return ['node-down', `it ${refusal}`, [{ Text: 'if it is gone', Command: remove }], since];
  if (Private.Certificate?.NeededReturnWithin) {
    const restart = {
      Text: 'then, to renew the certificate',
      Command: 'systemctl restart shoald',
      Host: nodeName(node),
    };
    return [
      'node-down',
      'it is down: the managers have refused to renew its certificate, which expired too long ago',
      [startRemedy(node), restart, { Text: 'if it is gone', Command: remove }],
      since,
    ];
  }
  // A daemon exits when it can't write, so its last report may have the cause.
  const [disk] = failuresOf(node, 'disk');
  const lastReport = disk ? `. Before that, it couldn’t write to ${disk.Detail}` : '';
  const cause = `it is down${Status.Message ? `: ${Status.Message}` : ''}${lastReport}`;
  const check = {
    Text: 'if it is running: check its disk, its clock and its MTU, and let it reach the managers’ port (2377/tcp by default)',
  };
  if (!Status.IsHostUp)
    return [
      'node-down',
      cause,
      [startRemedy(node), check, { Text: 'if it is gone', Command: remove }],
      since,
    ];
  const start = { ...startRemedy(node), Text: 'to start its daemon' };
  // A host also answers after it was reinstalled, and so does another machine that has got its address.
  const giveUp = {
    Text: 'only if the node will never return, for example after a reinstallation',
    Command: remove,
  };
  return [
    'node-down',
    `${cause}. Its host answers, so the tasks that wait for it may still work`,
    [start, check, giveUp],
    since,
  ];
}

/** A locked manager's daemon runs, but can't tell the other managers why it is silent. */
function withUnlocking([Kind, Cause, Advice, rest]: Found, { node }: NamedNode, hasAutolock: boolean): Found {
  const mayBeLocked = hasAutolock && node.Spec.Role === 'manager' && !node.Status.HasLeft;
  const unlock = {
    Text: 'if it has restarted, to unlock it',
    Command: 'shoal swarm unlock',
    Host: nodeName(node),
  };
  return [Kind, Cause, mayBeLocked ? [unlock, ...Advice] : Advice, rest ?? {}];
}

function reachability({ node }: NamedNode): Found[] {
  const { Status, ManagerStatus } = node;
  const host = nodeName(node);
  if (Status.RestartingUntil !== undefined) {
    const remedy = readOnly('if it does not come back', 'systemctl status shoald', host);
    return [['node-down', Status.Message ?? 'its daemon restarts', [remedy], { isPlanned: true }]];
  }
  if (!ManagerStatus || ManagerStatus.Reachability === 'reachable') return [];
  const remedies = [
    readOnly('to see whether it is stopped or locked', 'shoal info', host),
    { Text: 'allow 2377/tcp between managers' },
  ];
  // A failed manager is first unreachable and then down. Both states share a topic, so they count as one problem.
  const topic = 'node-down';
  return [
    [
      'manager-unreachable',
      ManagerStatus.Problem ?? 'the other managers can’t reach it',
      remedies,
      { topic },
    ],
  ];
}

function host({ node, reference }: NamedNode): Found[] {
  const { Description, ClockAheadMs, Private, Spec } = node;
  const { EngineVersion, Labels = {} } = Description.Engine;
  const Host = nodeName(node);
  const found: Found[] = [];
  if (ClockAheadMs !== undefined) {
    const difference = `${formatDurationMs(Math.abs(ClockAheadMs))} ${ClockAheadMs > 0 ? 'ahead of' : 'behind'}`;
    found.push([
      'clock',
      `its clock is ${difference} the leader’s`,
      clockRemedies('synchronize the clock of the leader and of this node', Host),
    ]);
  }
  const [silence, disk] = [Labels[engineUnavailableLabel], Labels[engineDiskLabel]];
  if (silence) {
    const since = { sinceMs: Private.EngineDownSince ?? changedAtMs(node) };
    const remedy = { Text: 'to restart the engine', Command: 'systemctl restart docker', Host };
    const wait = {
      Text: 'by default, the tasks and replicated volumes that can move leave this node in the first 30 s of this problem',
    };
    found.push(['engine', `its container engine does not answer: ${silence}`, [remedy, wait], since]);
  }
  if (disk) {
    const remedies = [readOnly('to see what uses the disk', diskUseCommand, Host), pruneRemedy];
    found.push(['disk-full', disk, remedies, { Fix: { action: 'prune-images', nodeId: node.ID } }]);
  }
  const unsupported = Labels[engineUnsupportedLabel];
  if (unsupported || isOutdated(EngineVersion)) {
    const cause = unsupported
      ? `its container engine is ${unsupported}, which Shoal does not support`
      : `its Docker Engine is ${EngineVersion}; the oldest supported version is ${oldestEngine.join('.')}`;
    const step = unsupported ? `move its volumes to other nodes, replace ${unsupported} with` : 'upgrade';
    const update = (availability: string) =>
      `${shoal} node update --availability ${availability} ${reference}`;
    const remedies = [
      { Text: `${step} the package docker-ce or docker.io on ${Host}` },
      { Text: 'before that, to move its tasks away', Command: update('drain') },
      { Text: 'afterwards', Command: update(Spec.Availability) },
    ];
    found.push(['configuration', cause, remedies, { topic: 'engine-version' }]);
  }
  return found;
}

/** The client drives a reboot, so a client that was killed leaves the node drained. */
function stalledReboot({ node, reference }: NamedNode, nowMs: number): Found[] {
  if (node.Spec.Availability !== 'drain' || !pendingReboot(node.Spec)) return [];
  const remedies = [
    { Text: 'unless that command still runs, continue it', Command: `${shoal} node reboot ${reference}` },
    { Text: 'or end the drain', Command: `${shoal} node update --availability active ${reference}` },
  ];
  const details = { topic: 'reboot', isPlanned: nowMs - changedAtMs(node) < plannedRebootMs };
  return [
    [
      'configuration',
      `"${shoal} node reboot" has drained it, and has not rebooted it yet`,
      remedies,
      details,
    ],
  ];
}

function isOutdated(version: string): boolean {
  const match = /^(\d+)\.(\d+)/.exec(version);
  if (!match) return false;
  const [major, minor] = [Number(match[1]), Number(match[2])];
  return major < oldestEngine[0] || (major === oldestEngine[0] && minor < oldestEngine[1]);
}

function networks({ node, reference }: NamedNode): Found[] {
  const labels = node.Description.Engine.Labels ?? {};
  // Networks fail whenever the engine is unavailable, so they are not reported separately.
  if (labels[engineUnavailableLabel]) return [];
  const lacking = (topic: string, lack: string | undefined, causeLabel: string): Found[] => {
    const remedy = lack && networkRemedy(nodeName(node), labels[causeLabel]);
    return remedy ? [['network', lack, [remedy], { topic }]] : [];
  };
  const [missing, unencrypted] = [labels[dataPlaneMissingLabel], labels[encryptionMissingLabel]];
  // If a node has no overlay networks, its other limitations follow from that and are not listed.
  const limits = missing ? `no overlay networks: ${missing}` : labels[dataPlaneLimitsLabel];
  return [
    ...lacking('data-plane', limits, dataPlaneCauseLabel),
    ...lacking('encryption', unencrypted && `no encrypted networks: ${unencrypted}`, encryptionCauseLabel),
    ...(node.Problems ?? []).map(({ Message, NetworkID, ServiceID, Port, Since }): Found => {
      const topic = ['network', NetworkID, ServiceID, Port].filter(Boolean).join('/');
      const remedy = readOnly(
        'to see the state of its networks',
        `${shoal} node inspect --pretty ${reference}`,
      );
      return ['network', Message, [remedy], { topic, sinceMs: Date.parse(Since) }];
    }),
  ];
}

function duplicate({ node }: NamedNode, all: readonly NamedNode[], nowMs: number): Found[] {
  if (node.Duplicate === undefined) return [];
  const { Addr, RefusedAt } = node.Duplicate;
  const hasJoined = all.some(({ node: { Status } }) => Status.Addr === Addr && Status.State === 'ready');
  const sinceMs = Date.parse(RefusedAt);
  if (hasJoined || nowMs - sinceMs > duplicateShownMs) return [];
  const leave = `shoal swarm leave${node.Spec.Role === 'manager' ? ' --force' : ''}`;
  const cause = `two hosts have the same node id: ${node.Status.Addr} runs as this node, and ${Addr} was refused at ${RefusedAt}`;
  const remedies = [
    { Text: `if ${Addr} is the copy, have it leave, and then join it again`, Command: leave, Host: Addr },
    {
      Text: `if ${node.Status.Addr} is the copy: stop shoald there and delete its data directory, and then`,
      Command: 'systemctl restart shoald',
      Host: Addr,
    },
  ];
  return [['configuration', cause, remedies, { topic: 'duplicate', sinceMs }]];
}

function refusedReport({ node, name }: NamedNode, nowMs: number): Found[] {
  if (!node.RefusedReport) return [];
  const { Field, At } = node.RefusedReport;
  const sinceMs = Date.parse(At);
  if (nowMs - sinceMs > refusalShownMs) return [];
  const cause = `it has reported a value in a wrong form (${Field}), which the managers have ignored or corrected`;
  const remedies = [
    {
      Text: `if a name on ${name} has spaces, quotes or other unusual characters, change that name, and restart shoald there`,
    },
    { Text: `if nothing explains the report, treat ${name} as stolen (SECURITY.md)` },
  ];
  return [['configuration', cause, remedies, { topic: 'report', sinceMs }]];
}

const commands = new Map<string, string>([
  ['br_netfilter', 'modprobe br_netfilter'],
  ['iproute2', 'apt-get install iproute2'],
  ['vxlan', 'modprobe vxlan'],
  ['nftables', 'apt-get install nftables && modprobe nf_tables'],
  ['wireguard-tools', 'apt-get install wireguard-tools'],
  ['wireguard', 'modprobe wireguard'],
] satisfies [NetworkCause, string][]);

/** Returns the remedy that enables a host's overlay networks; undefined when the operator has disabled them on purpose. */
function networkRemedy(host: string, cause = ''): Remedy | undefined {
  if (cause === 'configured' || cause === 'other-daemon') return undefined;
  const command = commands.get(cause);
  // The command restarts the daemon, because the daemon tests the kernel at startup.
  if (command)
    return {
      Text: 'to install what is missing',
      Command: `${command} && systemctl restart shoald`,
      Host: host,
    };
  if (cause === 'not-root') return { Text: `on ${host}: run shoald as root, or with --data-plane proxy` };
  return { Text: `on ${host}: install a kernel and nftables that support it, and reboot` };
}
