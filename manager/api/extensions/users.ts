/** /users: who may use the API over TCP, and with which rights. Not part of Docker's API. */

import type { Request, Router } from 'express';
import * as z from 'zod';
import { retryOnConflict } from '../../../proto/api/conflict-retry.ts';
import { checkStackName } from '../../../proto/api/stacks.ts';
import type { IssuedResponse, UserResponse } from '../../../proto/api/users.ts';
import { type Caller, grantForms, type User, userRoles } from '../../../proto/objects/access.ts';
import type { Cluster } from '../../../proto/objects/objects.ts';
import { isStackPattern, isValidPattern, longestStackName } from '../../../proto/objects/stack-patterns.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { signUserCertificate } from '../../ca/user-certificates.ts';
import { isGrant } from '../../model/access/grants.ts';
import { changeOfUser, findUser, listUsers } from '../../model/access/users.ts';
import { areManagersUpgraded } from '../../model/feature-version.ts';
import type { View } from '../../model/view.ts';
import type { ApiHost } from '../api-host.ts';
import { clusterObject } from '../http/lookup.ts';
import { actionPlan, requireShownPlan } from '../http/plans.ts';
import { jsonBody, managedCluster, pathParameter, scopeOf } from '../http/request.ts';
import { check } from '../validation/fields.ts';
import { userRemoval } from '../validation/removal-intents.ts';

/** How this daemon serves the API over TCP. */
export interface TcpService {
  /** HOST:PORT of the first TCP listener. */
  readonly address: string | undefined;
  /** The roots that clients must trust to accept --tlscert; empty when that flag is not set. */
  readonly rootsPem: string;
}

const maxUsers = 10_000;
const yearNs = 365 * 24 * 3600e9;

const names = z.array(z.string().max(longestStackName)).max(100).default([]);
const rightsRequest = z.strictObject({ Role: z.enum(userRoles), Stacks: names, Grants: names });
const renewRequest = z.strictObject({
  /** A certificate request in PEM. */
  Request: z.string(),
  /** The certificate's lifetime in nanoseconds. */
  Expiry: z
    .number()
    .min(1e9, 'at least 1s is needed')
    .max(10 * yearNs, 'the maximum is 10 years')
    .default(yearNs),
  Endpoint: z
    .string()
    .regex(/^(\[[0-9a-fA-F:]+\]|[\w.-]{1,253}):\d{1,5}$/, 'write HOST:PORT')
    .optional(),
});
const createRequest = z.strictObject({
  Name: z
    .string()
    .regex(
      /^[a-zA-Z0-9][\w.@-]{0,63}$/,
      'use up to 64 letters, digits and . _ @ -, starting with a letter or digit',
    ),
  ...rightsRequest.shape,
  ...renewRequest.shape,
});

export function addUserHandlers(router: Router, host: ApiHost, tcp: TcpService): void {
  router.get('/users/me', (request, response) => {
    const { Name, Role, Stacks, Grants } = scopeOf(request).caller;
    response.json({ Name, Role, Stacks, Grants });
  });
  router.get('/users', async (request, response) => {
    const { store } = await managedCluster(host, request);
    response.json(listUsers(store).map((user) => userResponse(clusterObject(store), user)));
  });
  router.post('/users/create', async (request, response) => {
    const body = check<z.infer<typeof createRequest>>(createRequest, jsonBody(request), 'User');
    const { Name } = body;
    const user = { Name, ...checkedRights(body), CreatedAt: new Date(host.clock.now()).toISOString() };
    const issued = await issue(host, request, tcp, body, (view) => {
      if (findUser(view, 'name', Name)) {
        throw new ShoalError(
          'already-exists',
          `user ${Name} already exists. For a new certificate: ${shoal} user renew ${Name}`,
        );
      }
      if (view.count('user') >= maxUsers) {
        throw new ShoalError(
          'failed-precondition',
          `a cluster can have at most ${maxUsers} users: remove one first`,
        );
      }
      return { ...user, Endpoint: defaultEndpoint(host, tcp) };
    });
    response.status(201).json(issued);
  });
  router.post('/users/:name/renew', async (request, response) => {
    const body = check<z.infer<typeof renewRequest>>(renewRequest, jsonBody(request), 'User');
    response.json(await issue(host, request, tcp, body, (view) => userIn(view, request)));
  });
  router.post('/users/:name/update', async (request, response) => {
    const rights = checkedRights(check(rightsRequest, jsonBody(request), 'User'));
    await saveUser(host, request, (view) => ({ ...userIn(view, request), ...rights }));
    response.status(200).end();
  });
  const removalOf = (view: View, request: Request) =>
    userRemoval(userIn(view, request), scopeOf(request).caller.Name);
  router.post('/users/:name/remove/plan', async (request, response) => {
    const { store } = await managedCluster(host, request);
    response.json(actionPlan(removalOf(store, request)));
  });
  router.delete('/users/:name', async (request, response) => {
    await retryOnConflict(async () => {
      const managed = await managedCluster(host, request);
      requireShownPlan(request, () => removalOf(managed.store, request));
      await managed.propose([changeOfUser(managed.store, userIn(managed.store, request).Name, undefined)]);
    });
    response.status(204).end();
  });
}

function checkedRights({ Role, Stacks, Grants }: Omit<Caller, 'Name'>): Omit<Caller, 'Name'> {
  const invalid = (message: string) => new ShoalError('invalid-argument', message);
  for (const entry of Stacks) {
    if (!isStackPattern(entry)) checkStackName(entry);
    else if (!isValidPattern(entry))
      throw invalid(
        `invalid pattern ${JSON.stringify(entry)}: write letters, digits and -, and end with -*, such as "shop-pr-*". A pattern can't have _, because that separates a stack from the names of its objects`,
      );
  }
  const unknown = Grants.find((grant) => !isGrant(grant));
  if (unknown !== undefined) {
    const hint = unknown.startsWith('domain:')
      ? '. Write a domain in lower case and without a wildcard: domain:example.com includes the names below it'
      : '';
    throw invalid(`there is no grant ${JSON.stringify(unknown)}; valid grants are ${grantForms}${hint}`);
  }
  if (Role === 'admin' && Stacks.length > 0)
    throw invalid("an admin can't be limited to stacks: specify no stacks, or use the role deploy");
  if (Role !== 'deploy' && Grants.length > 0)
    throw invalid(`only the role deploy can have grants, not the role ${Role}: remove the grants`);
  return { Role, Stacks: [...new Set(Stacks)], Grants: [...new Set(Grants)] };
}

/** Issues a new certificate to the user that `userOf` returns. It replaces the user's previous certificate. */
async function issue(
  host: ApiHost,
  request: Request,
  tcp: TcpService,
  body: z.infer<typeof renewRequest>,
  userOf: (view: View) => Omit<User, 'Certificate'>,
): Promise<IssuedResponse> {
  const { store } = await managedCluster(host, request);
  const cluster = clusterObject(store);
  const { certificatePem, rootsPem, stored } = await signUserCertificate(
    cluster,
    { name: userOf(store).Name, requestPem: body.Request, lifetimeMs: body.Expiry / 1e6 },
    { now: host.clock.now(), random: host.random },
  );
  const user = await saveUser(host, request, (view) => ({
    ...userOf(view),
    ...(body.Endpoint && { Endpoint: body.Endpoint }),
    Certificate: stored,
  }));
  const notServed =
    'this manager has no tcp:// host, so docker and shoal can\'t connect to it as this user yet. Put "host": ["unix:///run/shoal/shoal.sock", "tcp://0.0.0.0:2376"] into /etc/shoal/shoald.json and restart shoald';
  return {
    ...userResponse(cluster, user),
    Certificate: certificatePem,
    TrustRoot: rootsPem + tcp.rootsPem,
    Warnings: tcp.address === undefined && body.Endpoint === undefined ? [notServed] : [],
  };
}

function saveUser(host: ApiHost, request: Request, userOf: (view: View) => User): Promise<User> {
  return retryOnConflict(async () => {
    const managed = await managedCluster(host, request);
    const user = userOf(managed.store);
    // An older manager would take a pattern for a name, and would not reserve the names of its stacks.
    if (user.Stacks.some(isStackPattern) && !areManagersUpgraded(managed.store))
      throw new ShoalError(
        'failed-precondition',
        'a pattern of stacks needs newer managers: upgrade all (docs/upgrade.md)',
      );
    await managed.propose([changeOfUser(managed.store, user.Name, user)]);
    return user;
  });
}

function userIn(view: View, request: Request): User {
  const name = pathParameter(request, 'name');
  const user = findUser(view, 'name', name);
  if (!user) throw new ShoalError('not-found', `user ${name} not found`);
  return user;
}

/** Returns the listener's address, or the advertised address if the listener is bound to all addresses. */
function defaultEndpoint(host: ApiHost, { address = '' }: TcpService): string {
  const [, name = '', port = '2376'] = /^(.*?)(?::(\d+))?\/?$/.exec(address)!;
  return `${['', '0.0.0.0', '[::]'].includes(name) ? host.advertiseAddress() : name}:${port}`;
}

function userResponse({ TLSInfo }: Cluster, { Certificate, ...user }: User): UserResponse {
  return {
    ...user,
    ExpiresAt: Certificate.ExpiresAt,
    HasFormerRoot: Certificate.IssuerPublicKey !== TLSInfo.CertIssuerPublicKey,
  };
}
