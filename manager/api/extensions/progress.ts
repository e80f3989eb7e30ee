/**
 * GET /swarm/progress. In: the store and its commits. Out: the progress of a deploy or of services as a line of JSON. With `follow`, a line follows each
 * change until the wait is over. Not part of Docker's API.
 */
import type { Request, Router } from 'express';
import { goals, type Progress, type ProgressQuery, progressPath } from '../../../proto/api/progress.ts';
import { asId, type ServiceId } from '../../../proto/objects/ids.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { delay, within } from '../../../proto/runtime/runtime.ts';
import type { Commit } from '../../model/store-event.ts';
import { reportOf, type Wait, withPendingDeployment } from '../../stack/progress.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';
import { managedCluster, query, strictFlag } from '../http/request.ts';
import { type ResponseStream, streamResponse } from '../http/response-stream.ts';
import { areReachable } from './network-endpoints.ts';

/** Changes within this interval are sent in one message. */
const coalesceMs = 10;
/** A fault can become a failure merely because time passes, and clients need a sign of life. */
const heartbeatMs = 1_000;
/** A stream pauses this many times as long as its last judgement took, so a large service costs it a tenth of the manager's time at most. */
const restFactor = 9;
/** The judgement must still be fresh when the leader has answered. */
const confirmationMs = 100;
/** A node needs about this long to program a new task. */
const askAgainMs = 30;
/** A terminal has room for this many bars. */
const mostStreamedReplicas = 20;

export function addProgressHandlers(router: Router, host: ApiHost): void {
  router.get(progressPath, async (request, response) => {
    const asked = readQuery(request);
    const follows = strictFlag(request, 'follow');
    const cluster = await managedCluster(host, request);
    const { store } = cluster;
    const askedAtMs = host.clock.now();
    const mostReplicas = follows ? mostStreamedReplicas : Number.POSITIVE_INFINITY;
    const wait = withPendingDeployment(store, { ...asked, askedAtMs, mostReplicas });
    if (follows) await streamResponse(response, (stream) => follow({ host, request, cluster, stream }, wait));
    else response.json(reportOf(store, wait, askedAtMs).progress);
  });
}

function readQuery(request: Request): ProgressQuery {
  const text = (name: string) => query(request, name) || undefined;
  const list = (name: string) => (name in request.query ? query(request, name).split(',') : undefined);
  const refuse = (message: string) => new ShoalError('invalid-argument', message);
  const [stack, services, since, number] = [
    text('stack'),
    list('services'),
    text('since'),
    text('deployment'),
  ];
  const goal = goals.find((known) => known === text('goal'));
  if (text('goal') && !goal) throw refuse(`goal must be one of ${goals.join(', ')}, not "${text('goal')}"`);
  if (!stack && !services) throw refuse('name a stack or services, as in ?stack=shop');
  if (!stack && (number || goal === 'outcome')) throw refuse('a deployment needs the parameter stack');
  if (number && !/^[1-9]\d*$/.test(number))
    throw refuse(`deployment must be a number from the history, not "${number}"`);
  if (since && Number.isNaN(Date.parse(since)))
    throw refuse(`since must be a time in RFC 3339, not "${since}"`);
  return {
    stack,
    services,
    awaited: list('awaited'),
    goal,
    since,
    deployment: number ? Number(number) : undefined,
  };
}

interface Follower {
  readonly host: ApiHost;
  readonly request: Request;
  readonly cluster: ManagedCluster;
  readonly stream: ResponseStream;
}

/** The stream also ends when this manager is cut off from the leader, and the client then asks again. */
async function follow({ host, request, cluster, stream }: Follower, wait: Wait): Promise<void> {
  const { clock } = host;
  const { store } = cluster;
  let report = reportOf(store, wait, clock.now());
  let changed = Promise.withResolvers<void>();
  let isCutOff = false;
  const stopListening = store.onCommit((commit) => {
    if (concerns(commit, report.progress.Services)) changed.resolve();
  });
  stream.onEnd(stopListening);
  stream.begin('application/x-ndjson');
  let held = { state: report.progress.State, sinceMs: clock.monotonicMs() };
  let started = { text: report.starts, atMs: clock.monotonicMs() };
  let checkedAtMs = clock.monotonicMs();
  let restMs = 0;
  while (!isCutOff) {
    const { progress, holdMs, starts } = report;
    const sentAtMs = clock.monotonicMs();
    if (progress.State !== held.state) held = { state: progress.State, sinceMs: sentAtMs };
    if (starts !== started.text) started = { text: starts, atMs: sentAtMs };
    const mayEnd = wait.goal !== undefined && progress.State !== 'waiting';
    const endAtMs = mayEnd ? held.sinceMs + holdMs : Number.POSITIVE_INFINITY;
    const steadyAtMs = mayEnd && starts !== undefined ? started.atMs + holdMs : Number.POSITIVE_INFINITY;
    const isOver =
      sentAtMs >= endAtMs || (sentAtMs >= steadyAtMs && (await isReachable(host, cluster, progress)));
    await stream.send(`${JSON.stringify(isOver ? progress : { ...progress, State: 'waiting' })}\n`);
    if (isOver) return;
    if (sentAtMs - checkedAtMs >= heartbeatMs) {
      checkedAtMs = sentAtMs;
      managedCluster(host, request).catch(() => {
        isCutOff = true;
      });
    }
    // No commit tells of the nodes' confirmations.
    const confirmedAtMs = Math.max(steadyAtMs, sentAtMs + askAgainMs);
    const nextAtMs = Math.min(endAtMs, confirmedAtMs, sentAtMs + heartbeatMs);
    await delay(clock, coalesceMs + restMs);
    await within(clock, Math.max(0, nextAtMs - clock.monotonicMs()), changed.promise);
    changed = Promise.withResolvers();
    const startMs = clock.monotonicMs();
    report = reportOf(store, wait, clock.now());
    restMs = restFactor * (clock.monotonicMs() - startMs);
  }
}

/** Without the leader's answer, the whole hold applies. */
async function isReachable(
  { clock }: ApiHost,
  cluster: ManagedCluster,
  { Services }: Progress,
): Promise<boolean> {
  const ids = Services.map(({ ID }) => asId<ServiceId>(ID));
  return (await within(clock, confirmationMs, areReachable(cluster, ids)).catch(() => false)) === true;
}

/** The next heartbeat notices all other changes, such as those of nodes. */
function concerns(commit: Commit, services: readonly { readonly ID: string }[]): boolean {
  if (commit.kind === 'restored') return true;
  return commit.events.some((event) => {
    const serviceId = event.kind === 'task' ? event.object.ServiceID : event.object.ID;
    return event.kind === 'stack' || services.some(({ ID }) => ID === serviceId);
  });
}
