/**
 * Compares the host privileges that a service requests with those that the cluster allows. By default it allows none. The setting
 * is a label in the cluster's spec, because Docker's API has no field for it.
 */

import type { Labels, SwarmSpec } from '../objects/objects.ts';
import { ShoalError } from '../runtime/errors.ts';
import { shoal } from '../syntax/recommended-commands.ts';
import { hasPrivilegedHook } from './hooks.ts';
import { hasDeviceRequests, type Privileges } from './privileges.ts';
import { optionLabel, type ServiceOptions, serviceOption } from './service-options.ts';

/** The label of the cluster's spec with the allowed grants: comma-separated, or `all`. */
export const allowLabel = 'shoal.allow-privileges';

export const grants = ['privileged', 'devices', 'security-opt', 'ipc', 'pid'] as const;
export type Grant = (typeof grants)[number];

export const privilegeOptions = [
  'privileged',
  'devices',
  'securityOpt',
  'ipc',
  'pid',
  'shmSize',
  'gpu',
  'gpus',
  'runtime',
  'container',
] as const satisfies readonly (keyof ServiceOptions)[];

/** The privileges in a service's labels; undefined when there are none. */
export function privilegesOf(labels: Labels): Privileges | undefined {
  if (!privilegeOptions.some((option) => labels[optionLabel(option)] !== undefined)) return undefined;
  const devices = serviceOption(labels, 'devices').filter((one) => typeof one !== 'string');
  const cdiDevices = serviceOption(labels, 'devices').filter((one) => typeof one === 'string');
  const securityOpt = serviceOption(labels, 'securityOpt');
  const ipc = serviceOption(labels, 'ipc');
  const shmBytes = serviceOption(labels, 'shmSize');
  const gpu = serviceOption(labels, 'gpu');
  const gpus = serviceOption(labels, 'gpus');
  const settings = serviceOption(labels, 'container');
  const asked: Privileges = {
    ...(serviceOption(labels, 'privileged') && { privileged: true }),
    ...(devices.length > 0 && { devices }),
    ...(securityOpt.length > 0 && { securityOpt }),
    ...(ipc !== undefined && { ipc }),
    ...(serviceOption(labels, 'pid') && { pid: 'host' }),
    ...(shmBytes !== undefined && { shmBytes }),
    ...(gpu !== undefined && { gpu }),
    ...(gpus && { gpus }),
    ...(cdiDevices.length > 0 && { cdiDevices }),
    ...(serviceOption(labels, 'runtime') && { runtime: 'nvidia' }),
    ...(settings && { settings }),
  };
  return Object.keys(asked).length > 0 ? asked : undefined;
}

/**
 * The grants that privileges require. Private shared memory and options that only restrict the container require
 * none.
 */
export function grantsFor(asked: Privileges): Grant[] {
  const { DeviceCgroupRules, CgroupnsMode } = asked.settings ?? {};
  const needs: Record<Grant, boolean> = {
    privileged: asked.privileged === true,
    devices: (asked.devices ?? asked.gpu ?? DeviceCgroupRules) !== undefined || hasDeviceRequests(asked),
    'security-opt':
      CgroupnsMode === 'host' || (asked.securityOpt ?? []).some((option) => option !== 'no-new-privileges'),
    ipc: asked.ipc === 'host',
    pid: asked.pid === 'host',
  };
  return grants.filter((grant) => needs[grant]);
}

/** The grants that a service's containers and their hooks require. */
export function grantsOfService(labels: Labels): Grant[] {
  const isPrivileged = hasPrivilegedHook(serviceOption(labels, 'hooks'));
  return grantsFor({ ...privilegesOf(labels), ...(isPrivileged && { privileged: true }) });
}

/** Parses the setting. Throws 'invalid-argument' when it is not valid. */
export function readGrants(value: string): Grant[] {
  const words = value.split(',').map((word) => word.trim());
  if (value === 'all') return [...grants];
  if (value === 'none' || value === '') return [];
  const unknown = words.find((word) => !grants.some((grant) => grant === word));
  if (unknown === undefined) return grants.filter((grant) => words.includes(grant));
  throw new ShoalError(
    'invalid-argument',
    `Spec.Labels: ${allowLabel} must be all, none, or some of ${grants.join(', ')} separated by commas, not ${JSON.stringify(value)}`,
  );
}

/** Throws 'permission-denied' when a service asks for privileges that the cluster does not allow. */
export function requireGrants(cluster: SwarmSpec | undefined, labels: Labels): void {
  const allowed = allowedBy(cluster);
  const missing = grantsOfService(labels).filter((grant) => !allowed.includes(grant));
  if (missing.length === 0) return;
  const all = grants.filter((grant) => allowed.includes(grant) || missing.includes(grant));
  throw new ShoalError(
    'permission-denied',
    `this cluster does not let services have ${missing.join(', ')}: these privileges give access to the host. To allow them: ${shoal} swarm update --allow-privileges ${all.join(',')}`,
  );
}

function allowedBy(cluster: SwarmSpec | undefined): readonly Grant[] {
  try {
    return readGrants(cluster?.Labels[allowLabel] ?? '');
  } catch {
    return [];
  }
}
