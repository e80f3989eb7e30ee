/**
 * Decides when to order a host name's certificate. In: the name's record, the settings and the time. Out: the next step, and the
 * back-off.
 */

import { isPublicAddress } from '../../proto/networks/nat.ts';
import { isWildcard } from '../../proto/routes/route.ts';
import type { DnsHook } from '../../proto/routes/settings.ts';
import { backoffMs } from '../../proto/runtime/backoff.ts';
import {
  type HostCertificate,
  type Method,
  type OrderFailure,
  quietRemovals,
  type TxtRecord,
} from '../model/kinds/certificates.ts';
import { endsAt, type Present } from '../model/stored-time.ts';
import type { TxtAnswer } from './authority.ts';
import type { Fault } from './faults.ts';

const minuteMs = 60_000;
const dayMs = 24 * 60 * minuteMs;
/**
 * These delays allow at most four failed validations an hour, unless a user retries. Let's Encrypt allows five. It also pauses a
 * name that keeps failing more than once a day.
 */
const refusalWaitMinutes = [1, 5, 15, 40, 60, 120, 360, 360, 720, 1440];
const longestLateMs = 60 * minuteMs;
const longestRetryAfterMs = 7 * dayMs;
const longestRemovalMs = 30 * dayMs;

export interface Agreement {
  readonly directory: string;
  /** A digest that changes whenever an ACME setting changes. */
  readonly digest: string;
  readonly dnsHook?: DnsHook;
}

export type Step =
  | { readonly do: 'nothing' }
  /** Removes an order and a failure that no longer matter. */
  | { readonly do: 'clear' }
  | { readonly do: 'order'; readonly at: number };

export function nextStep(
  { ID, Own, Issued, Order, Failure, IsRenewalRequested, IsCovered }: HostCertificate,
  { agreement, isRouted }: { readonly agreement: Agreement | undefined; readonly isRouted: boolean },
  present: Present,
): Step {
  // The order and the back-off are kept, so that they continue if the route is added again.
  if (!isRouted) return { do: 'nothing' };
  if (Own || IsCovered || !agreement || (isWildcard(ID) && !agreement.dnsHook))
    return { do: Order || Failure ? 'clear' : 'nothing' };
  if (
    Issued?.Directory === agreement.directory &&
    Order?.Directory !== agreement.directory &&
    !IsRenewalRequested
  ) {
    const at = renewalTime(Issued, present.now);
    if (at > present.now) return Order || Failure ? { do: 'clear' } : { do: 'order', at };
  }
  if (Failure?.Settings !== agreement.digest) return { do: 'order', at: present.now };
  return { do: 'order', at: endsAt(Date.parse(Failure.RetryAt), Failure.WaitMs ?? 0, present) };
}

function renewalTime(issued: NonNullable<HostCertificate['Issued']>, now: number): number {
  const [from, to] = [Date.parse(issued.NotBefore), Date.parse(issued.NotAfter)];
  const thirdMs = (to - from) / 3;
  // Don't renew a certificate right after receiving it. If the clock is far ahead, every new certificate looks due for renewal.
  const received = Date.parse(issued.ReceivedAt ?? '');
  return Math.max(to - thirdMs, received <= now ? received + Math.min(thirdMs, 2 * dayMs) : 0);
}

/** Returns the methods to try in a cluster with a DNS hook, the likelier one first. `addresses` is undefined when the resolver gave no answer. */
export function methodsFor(
  { ID, Order, Issued }: HostCertificate,
  addresses: readonly string[] | undefined,
): [Method, Method?] {
  if (isWildcard(ID) || addresses?.length === 0) return ['dns-01'];
  const earlier = Order ?? Issued;
  const prefersDns = earlier ? earlier.Method === 'dns-01' : addresses?.some(isPublicAddress) === false;
  return prefersDns ? ['dns-01', 'http-01'] : ['http-01', 'dns-01'];
}

export function challengeName(host: string): string {
  return `_acme-challenge.${host.replace(/^\*\./, '')}`;
}

/**
 * Whether to stop trying to remove a value. A hook also fails for a name outside of its zones, where it has added nothing, and an admin
 * may have removed the value by hand.
 */
export function mayForget(
  { Value, IsAdded, Failure }: TxtRecord,
  answers: readonly TxtAnswer[],
  now: number,
): boolean {
  if (!Failure || Failure.Count < quietRemovals) return false;
  if (answers.length > 0) return !answers.some(({ values }) => values.includes(Value));
  return !IsAdded || now - Date.parse(Failure.Since) > longestRemovalMs;
}

/** Decides about an order that an earlier attempt left unfinished. That attempt stored a failure, which only a user's retry removes. */
export function lateOrderStep(
  { Order, Failure }: HostCertificate,
  now: number,
): 'continue' | 'replace' | 'give-up' {
  if (Order?.LateSince === undefined) return 'continue';
  if (!Failure) return 'replace';
  // The stored time may come from a clock that was ahead.
  return Math.abs(now - Date.parse(Order.LateSince)) >= longestLateMs ? 'give-up' : 'continue';
}

/** Whether the leader found the fault without calling the authority. Such a check can be repeated soon. */
export function isOwnCheck(kind: OrderFailure['Kind']): boolean {
  return kind === 'name' || kind === 'nodes';
}

export type NewFailure = OrderFailure & Required<Omit<OrderFailure, 'HookOutput'>>;

/** Returns the failure to record, including the time of the next attempt. `before` is the previous failure. */
export function failureAfter(
  before: OrderFailure | undefined,
  { kind, Message, Remedy, retryAfterMs = 0, HookOutput }: Fault,
  digest: string,
  now: number,
): NewFailure {
  const earlier = before?.Settings === digest ? before : undefined;
  const Since = before && Date.parse(before.Since) <= now ? before.Since : new Date(now).toISOString();
  const Count = (earlier?.Count ?? 0) + 1;
  const Refusals = (earlier?.Refusals ?? 0) + (kind === 'refused' ? 1 : 0);
  const waits = {
    nodes: 2_000,
    name: Math.min(Math.max(Math.round((now - Date.parse(Since)) / 10), 3_000), minuteMs),
    authority: backoffMs(Count - 1, 5_000, 10 * minuteMs),
    hook: backoffMs(Count - 1, minuteMs, 30 * minuteMs),
    refused: (refusalWaitMinutes[Refusals - 1] ?? refusalWaitMinutes.at(-1)!) * minuteMs,
  };
  const WaitMs = Math.max(waits[kind], Math.min(retryAfterMs, longestRetryAfterMs));
  const RetryAt = new Date(now + WaitMs).toISOString();
  return {
    Message,
    Remedy,
    Since,
    Count,
    RetryAt,
    Kind: kind,
    WaitMs,
    Refusals,
    Settings: digest,
    ...(HookOutput && { HookOutput }),
  };
}

/** Whether to store a failure. The leader's own checks repeat every few seconds, too often for a log entry each. */
export function isWorthStoring(before: OrderFailure | undefined, failure: OrderFailure): boolean {
  return (
    !isOwnCheck(failure.Kind) || before?.Message !== failure.Message || before.Settings !== failure.Settings
  );
}

/** Returns the fields that remove the order from a record. */
export function withoutOrder({ Private: { Key } }: HostCertificate) {
  return { Order: undefined, Private: Key ? { Key } : {} };
}
