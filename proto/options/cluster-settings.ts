/**
 * Cluster settings that Docker's API has no field for: labels of the cluster's spec, set by `shoal swarm update`.
 * Pure.
 */

import type { CleanupPolicy } from '../generated/shoal/v1/CleanupPolicy.ts';
import type { Labels, SwarmSpec } from '../objects/objects.ts';
import { checkRouteSettings } from '../routes/settings.ts';
import { ShoalError } from '../runtime/errors.ts';
import { parseDurationMs } from '../syntax/duration.ts';

/** The label for the maximum number of replicas of a service. */
export const maxReplicasLabel = 'shoal.max-replicas';
/** The label for how long tasks stay assigned to a node whose daemon restarts, such as 90s. 0s disables the grace period. */
export const restartGraceLabel = 'shoal.restart-grace';
/** The label for how long unused images and stopped containers stay on nodes, e.g. 168h. With 0s, they stay forever. */
export const cleanupAfterLabel = 'shoal.cleanup.after';
/** The label for the minimum free disk space, e.g. 20%. Below it, unused images and containers are removed early. 0% turns this off. */
export const cleanupMinFreeLabel = 'shoal.cleanup.min-free';
/** The label that is `true` while all traffic between nodes is encrypted. An older cluster lacks it until somebody has chosen. */
export const encryptLabel = 'shoal.encrypt';
/** The label that is `false` while nodes only report their failed self-tests. */
export const selfHealingLabel = 'shoal.self-healing';
/** The label that is `true` while the leader checks daily whether the services' tags point to other images. */
export const checkImagesLabel = 'shoal.check-images';

export const defaultMaxReplicas = 100_000;
export const defaultRestartGraceMs = 90_000;
/** One group of managers supports up to a million objects. */
export const highestMaxReplicas = 1_000_000;
const longestRestartGraceMs = 24 * 3_600_000;

/** The highest number of replicas of a service; the default when the label is missing or invalid. */
export function maxReplicasOf(spec: Pick<SwarmSpec, 'Labels'> | undefined): number {
  return parseMaxReplicas(spec?.Labels[maxReplicasLabel]) ?? defaultMaxReplicas;
}

/**
 * How long the managers wait for a node that announced its restart, in ms; the default when the label is missing or
 * invalid.
 */
export function restartGraceMsOf(spec: Pick<SwarmSpec, 'Labels'> | undefined): number {
  return parseRestartGraceMs(spec?.Labels[restartGraceLabel]) ?? defaultRestartGraceMs;
}

export function encryptsTraffic(cluster: { Spec: Pick<SwarmSpec, 'Labels'> } | undefined): boolean {
  return cluster?.Spec.Labels[encryptLabel] === 'true';
}

export function healsItself(cluster: { Spec: Pick<SwarmSpec, 'Labels'> } | undefined): boolean {
  return cluster?.Spec.Labels[selfHealingLabel] !== 'false';
}

export function checksImages(cluster: { Spec: Pick<SwarmSpec, 'Labels'> } | undefined): boolean {
  return cluster?.Spec.Labels[checkImagesLabel] === 'true';
}

/** Returns the cleanup policy that is sent to agents. A rule is disabled if its label is missing or invalid. */
export function cleanupPolicyOf(spec: Pick<SwarmSpec, 'Labels'> | undefined): CleanupPolicy {
  return {
    after_ms: parseDurationMs(spec?.Labels[cleanupAfterLabel] ?? '') ?? 0,
    min_free_percent: parsePercent(spec?.Labels[cleanupMinFreeLabel] ?? '') ?? 0,
  };
}

/** Throws 'invalid-argument' for invalid values of these settings. */
export function checkClusterSettings(labels: Labels): void {
  checkRouteSettings(labels);
  const check = (label: string, parse: (text: string) => unknown, wanted: string): void => {
    const value = labels[label];
    if (value === undefined || parse(value) !== undefined) return;
    throw new ShoalError(
      'invalid-argument',
      `Spec.Labels: ${label} must be ${wanted}, not ${JSON.stringify(value)}`,
    );
  };
  check(maxReplicasLabel, parseMaxReplicas, `a whole number from 1 to ${highestMaxReplicas}`);
  for (const label of [encryptLabel, selfHealingLabel, checkImagesLabel])
    check(label, (text) => ['true', 'false'].find((one) => one === text), 'true or false');
  check(
    restartGraceLabel,
    parseRestartGraceMs,
    'a duration of at most 24h, such as 90s (0s: no grace period)',
  );
  check(cleanupAfterLabel, parseDurationMs, 'a duration such as 168h (0s: off)');
  check(cleanupMinFreeLabel, parsePercent, 'a percentage below 100, such as 20% (0%: off)');
}

function parsePercent(text: string): number | undefined {
  return /^\d{1,2}%?$/.test(text) ? Number.parseInt(text, 10) : undefined;
}

function parseMaxReplicas(text: string | undefined): number | undefined {
  if (text === undefined || !/^[1-9]\d{0,6}$/.test(text)) return undefined;
  const count = Number(text);
  return count <= highestMaxReplicas ? count : undefined;
}

function parseRestartGraceMs(text: string | undefined): number | undefined {
  const durationMs = text === undefined ? undefined : parseDurationMs(text);
  return durationMs !== undefined && durationMs <= longestRestartGraceMs ? durationMs : undefined;
}

/** The cluster label for how long a node may still re-enrol after its certificate has expired, e.g. 720h. 0s forbids re-enrolment. */
export const returnWithinLabel = 'shoal.return-within';
