/** Helpers that read a request's cluster, parameters and body. Errors are ShoalErrors with the Docker Engine's messages. */

import type { IncomingMessage } from 'node:http';
import { TLSSocket } from 'node:tls';
import type { Request } from 'express';
import { clientHeader } from '../../../proto/api/client-header.ts';
import { asSwarmError } from '../../../proto/api/http-errors.ts';
import type { AuditRecord, Caller } from '../../../proto/objects/access.ts';
import { type Id, newId } from '../../../proto/objects/ids.ts';
import { type Labels, stackLabel } from '../../../proto/objects/objects.ts';
import { type AdminLimits, checkLimits, limits } from '../../../proto/options/limits.ts';
import { raisedLimitsOf } from '../../../proto/options/raised-limits.ts';
import { lockedMessage } from '../../../proto/pki/credentials.ts';
import { assertNever, ShoalError } from '../../../proto/runtime/errors.ts';
import { maximumMinor } from '../../../proto/runtime/version.ts';
import { docker } from '../../../proto/syntax/recommended-commands.ts';
import { hasStack, outsideOfStacks } from '../../model/access/ownership.ts';
import type { Change } from '../../model/change.ts';
import { nodeNameById } from '../../model/view.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';
import { parseJson } from './json.ts';

const notManager = `This node is not a swarm manager. Use "${docker} swarm init" or "${docker} swarm join" to connect this node to swarm and try again.`;
const notManagerPending =
  'This node is not a swarm manager. Manager is being prepared or has trouble connecting to the cluster.';
const notManagerWorker =
  "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this command on a manager node or promote the current node to a manager.";

/** What access control has decided for a request. */
export interface RequestScope {
  readonly caller: Caller;
  /** Returns a cluster that shows only what the caller may see, and that checks and records the caller's changes. */
  restrict(cluster: ManagedCluster): ManagedCluster;
  record(outcome: Pick<AuditRecord, 'Result' | 'Reason'>): void;
  /** Records and throws the refusal, if there is one. */
  require(refusal: string | undefined): void;
}

const scopes = new WeakMap<IncomingMessage, RequestScope>();

export function setScope(request: IncomingMessage, scope: RequestScope): void {
  scopes.set(request, scope);
}

export function scopeOf(request: IncomingMessage): RequestScope {
  const scope = scopes.get(request);
  if (!scope) throw new ShoalError('internal', 'the request has not passed access control');
  return scope;
}

/** Returns how far the caller may exceed the limits of specs; undefined unless the caller is an admin. */
export function adminLimitsOf(
  request: Request,
  { store }: ManagedCluster,
  warn: AdminLimits['warn'],
): AdminLimits | undefined {
  return isAdmin(request) ? { raised: raisedLimitsOf(store.cluster()), warn } : undefined;
}

const isAdmin = (request: Request) => scopeOf(request).caller.Role === 'admin';

/** Refuses to create an object outside the caller's stacks. Call this early, or the caller may get a name conflict error instead. */
export function requireOwnStack(
  request: Request,
  kind: string,
  spec: { Name: string; Labels: Labels },
): void {
  const { caller } = scopeOf(request);
  const stack = spec.Labels[stackLabel] || undefined;
  if (hasStack(caller, stack)) return;
  throw new ShoalError('permission-denied', outsideOfStacks(caller, `${kind} ${spec.Name}`, stack));
}

/** Like unrestrictedCluster, but limited to the rights of the request's caller. Handlers must use this function. */
export async function managedCluster(host: ApiHost, request: Request): Promise<ManagedCluster> {
  return scopeOf(request).restrict(await unrestrictedCluster(host));
}

/**
 * Returns the cluster that this node manages, after waiting until the store has all writes acknowledged before the call. Throws an error with Docker's
 * message when this node is not a manager.
 */
export async function unrestrictedCluster(host: ApiHost): Promise<ManagedCluster> {
  const cluster = clusterOf(host);
  await cluster.readBarrier();
  return cluster;
}

export function clusterOf(host: ApiHost): ManagedCluster {
  const membership = host.membership();
  switch (membership.kind) {
    case 'manager':
      return membership.cluster;
    case 'none':
      throw new ShoalError('not-a-manager', notManager);
    case 'pending':
      throw new ShoalError('not-a-manager', notManagerPending);
    case 'worker':
      throw new ShoalError('not-a-manager', [notManagerWorker, membership.warning].join('\n').trim());
    case 'locked':
      throw new ShoalError('locked', lockedMessage);
    case 'error':
      throw new ShoalError(
        'not-a-manager',
        `This node is not a swarm manager now, because it failed to rejoin its swarm: ${membership.message}`,
      );
    default:
      return assertNever(membership);
  }
}

/** Commits changes. Errors have the form of swarmError. */
export async function commit(cluster: ManagedCluster, changes: readonly Change[]): Promise<void> {
  try {
    await cluster.propose(changes);
  } catch (error) {
    throw asSwarmError(error);
  }
}

/** Returns a function that generates random ids. */
export function idMaker(host: ApiHost): <I extends Id<string>>() => I {
  return <I extends Id<string>>() => newId<I>(host.random);
}

// ---------------------------------------------------------------- parameters

/** A query parameter; the first value when there are several, and an empty string when there is none. */
export function query(request: Request, name: string): string {
  const value = (request.query as Record<string, unknown>)[name];
  const first: unknown = Array.isArray(value) ? value[0] : value;
  return typeof first === 'string' ? first : '';
}

/** A path parameter. */
export function pathParameter(request: Request, name: string): string {
  const value = (request.params as Record<string, string | string[] | undefined>)[name];
  return typeof value === 'string' ? value : '';
}

/** Reads a flag for which Docker treats nearly every value as true. */
export function looseFlag(request: Request, name: string): boolean {
  return !['', 'no', '0', 'false', 'none'].includes(query(request, name).trim().toLowerCase());
}

/** Reads a flag for which Docker accepts only booleans. */
export function strictFlag(request: Request, name: string): boolean {
  const value = query(request, name);
  if (['', '0', 'f', 'F', 'false', 'FALSE', 'False'].includes(value)) return false;
  if (['1', 't', 'T', 'true', 'TRUE', 'True'].includes(value)) return true;
  throw new ShoalError('invalid-argument', `invalid value for ${name}: ${value}`);
}

/** Reads the object version from the query string of an update request. */
export function versionParameter(request: Request, what: string): number {
  const raw = query(request, 'version');
  if (/^\d+$/.test(raw) && Number.isSafeInteger(Number(raw))) return Number(raw);
  if (what === 'secret' || what === 'config') {
    throw new ShoalError('invalid-argument', `invalid ${what} version`);
  }
  const fault = /^\d+$/.test(raw) ? 'value out of range' : 'invalid syntax';
  throw new ShoalError(
    'invalid-argument',
    `invalid ${what} version '${raw}': strconv.ParseUint: parsing ${JSON.stringify(raw)}: ${fault}`,
  );
}

/** Returns the minor API version in the path, or the newest supported version if the path has none. */
export function apiVersion(request: Request): number {
  return requestedVersion(request) ?? maximumMinor;
}

/** Like apiVersion, but returns undefined if the path has no version. */
export function requestedVersion(request: Request): number | undefined {
  return (request as Request & { apiMinor?: number }).apiMinor;
}

// ---------------------------------------------------------------- body

/** The request's body as text; empty when there is none. */
export function textBody(request: Request): string {
  const bytes: unknown = request.body;
  return bytes instanceof Uint8Array ? decode(bytes) : '';
}

/** The value of the request's JSON body, within the limits. */
export function jsonBody(request: Request): unknown {
  const body = uncheckedBody(request);
  checkLimits(body, 'body');
  return body;
}

/** Like jsonBody, for specs that may replace stored ones. The caller must check the limits, which depend on what is stored. */
export function uncheckedBody(request: Request): unknown {
  const type = request.headers['content-type'] ?? '';
  const text = textBody(request);
  if (text.trim() === '') {
    throw new ShoalError('invalid-argument', 'invalid JSON: got EOF while reading request body');
  }
  if (type !== '' && !/^application\/json\s*(;|$)/i.test(type)) {
    throw new ShoalError(
      'invalid-argument',
      `unsupported Content-Type header (${type}): must be 'application/json'`,
    );
  }
  return parseJson(text, isAdmin(request) ? { ...limits.body, most: Infinity } : limits.body);
}

/** Like uncheckedBody, for an update. dockerode repeats the query's `version` in the body, so that duplicate is removed. */
export function specBody(request: Request): unknown {
  const body = uncheckedBody(request);
  if (typeof body !== 'object' || body === null || Array.isArray(body)) return body;
  const { version, ...spec } = body as { version?: unknown };
  return version !== undefined && String(version) === query(request, 'version') ? spec : body;
}

/** For Docker's requests whose response has no field for warnings. */
export function warningInLog(host: ApiHost, request: Request): { warn(warning: string): void } {
  return { warn: (warning) => host.log.warn({ request: `${request.method} ${request.path}` }, warning) };
}

function decode(bytes: Uint8Array): string {
  try {
    return new TextDecoder('utf-8', { fatal: true }).decode(bytes);
  } catch {
    throw new ShoalError('invalid-argument', 'invalid JSON: the body is not UTF-8');
  }
}

/** Returns a change's author: the name in the client's certificate, or the node whose local socket received the request. */
export function authorOf(request: Request, cluster: ManagedCluster): string {
  if (request.socket instanceof TLSSocket) return scopeOf(request).caller.Name;
  return `local socket of node ${nodeNameById(cluster.store, cluster.nodeId)}`;
}

/** Whether `shoal` or its dashboard has sent the request, and not another client of Docker's API. */
export function isFromShoal(request: Request): boolean {
  return request.headers[clientHeader] !== undefined;
}
