/**
 * The rules that need only what the API of 0.2.0 returns. Managers use them for their list of problems, and
 * `shoal doctor` for a daemon that has no such list. Pure.
 */
import type { Problem, ProblemObject, Remedy } from '../api/problems.ts';
import type { Service } from '../objects/objects.ts';
import { formatDurationMs } from '../syntax/duration.ts';
import { clusterProblems } from './cluster-problems.ts';
import { type ExaminedNode, namedNodes } from './examined-nodes.ts';
import { nodeProblems } from './node-problems.ts';
import { changedAtMs, problemOf } from './problem.ts';
import { readOnly } from './remedies.ts';
import { type ExaminedNetwork, subnetProblems } from './subnet-problems.ts';

const dayMs = 24 * 3_600_000;
const userWarningMs = 14 * dayMs;

export interface Examined {
  readonly nodes: readonly ExaminedNode[];
  readonly networks: readonly ExaminedNetwork[];
  readonly users: readonly ExaminedUser[];
}

export interface ExaminedUser {
  readonly Name: string;
  readonly ExpiresAt: string;
}

/** The cluster's own problems come first. */
export function sharedProblems({ nodes, networks, users }: Examined, nowMs: number): Problem[] {
  const named = namedNodes(nodes);
  return [
    ...clusterProblems(named, nowMs),
    ...named.flatMap((node) => nodeProblems(node, named, nowMs)),
    ...networks.flatMap((network) => subnetProblems(named, network, nowMs)),
    ...users.flatMap((user) => userProblems(user, nowMs)),
  ];
}

/** Nobody renews the certificates of users automatically. */
function userProblems({ Name, ExpiresAt }: ExaminedUser, nowMs: number): Problem[] {
  const expiresMs = Date.parse(ExpiresAt);
  if (expiresMs - nowMs > userWarningMs) return [];
  return [
    problemOf({ Type: 'user', ID: '', Name }, 'certificate', {
      Cause: `its certificate ${expiryOf(expiresMs - nowMs)}`,
      Advice: [
        { Text: 'to issue a new certificate and revoke the old one', Command: `shoal user renew ${Name}` },
        { Text: 'if it is no longer needed', Command: `shoal user rm ${Name}` },
      ],
      sinceMs: expiresMs - userWarningMs,
    }),
  ];
}

export function expiryOf(leftMs: number): string {
  return leftMs > 0 ? `expires in ${spanOf(leftMs)}` : `expired ${spanOf(leftMs)} ago`;
}

export function spanOf(differenceMs: number): string {
  const spanMs = Math.abs(differenceMs);
  return spanMs < 2 * dayMs ? formatDurationMs(spanMs) : `${Math.round(spanMs / dayMs)} days`;
}

export function serviceObject({ ID, Spec }: Pick<Service, 'ID' | 'Spec'>): ProblemObject {
  return { Type: 'service', ID, Name: Spec.Name };
}

export function whyRemedy(service: string, Text = 'to see the history of its tasks'): Remedy {
  return readOnly(Text, `shoal service why ${service}`);
}

export function pausedUpdate(service: Omit<Service, 'Private'>): Problem | undefined {
  const { Spec, PreviousSpec, UpdateStatus } = service;
  if (UpdateStatus?.State !== 'paused' && UpdateStatus?.State !== 'rollback_paused') return undefined;
  const canGoBack = PreviousSpec !== undefined && UpdateStatus.State === 'paused';
  return problemOf(serviceObject(service), 'update-stuck', {
    Cause: UpdateStatus.Message,
    Advice: [
      whyRemedy(Spec.Name),
      ...(canGoBack ? [{ Text: 'to go back', Command: `shoal service rollback ${Spec.Name}` }] : []),
    ],
    sinceMs: changedAtMs(service),
  });
}
