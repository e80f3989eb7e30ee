/**
 * Decides when to order a host name's certificate. In: the name's record, the settings and the time. Out: the next step, and the
 * back-off.
 */

import { backoffMs } from '../../proto/runtime/backoff.ts';
import type { HostCertificate, OrderFailure } from '../model/kinds/certificates.ts';
import { endsAt, type Present } from '../model/stored-time.ts';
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

export interface Agreement {
  readonly directory: string;
  /** A digest that changes whenever an ACME setting changes. */
  readonly digest: string;
}

export type Step =
  | { readonly do: 'nothing' }
  /** Removes an order and a failure that no longer matter. */
  | { readonly do: 'clear' }
  | { readonly do: 'order'; readonly at: number };

export function nextStep(
  { Own, Issued, Order, Failure, IsRenewalRequested }: HostCertificate,
  { agreement, isRouted }: { readonly agreement: Agreement | undefined; readonly isRouted: boolean },
  present: Present,
): Step {
  // The order and the back-off are kept, so that they continue if the route is added again.
  if (!isRouted) return { do: 'nothing' };
  if (Own || !agreement) return { do: Order || Failure ? 'clear' : 'nothing' };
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
function isOwnCheck(kind: OrderFailure['Kind']): boolean {
  return kind === 'name' || kind === 'nodes';
}

/** Returns the failure to record, including the time of the next attempt. `before` is the previous failure. */
export function failureAfter(
  before: OrderFailure | undefined,
  { kind, Message, Remedy, retryAfterMs = 0 }: Fault,
  digest: string,
  now: number,
): Required<OrderFailure> {
  const earlier = before?.Settings === digest ? before : undefined;
  const Since = before && Date.parse(before.Since) <= now ? before.Since : new Date(now).toISOString();
  const Count = (earlier?.Count ?? 0) + 1;
  const Refusals = (earlier?.Refusals ?? 0) + (kind === 'refused' ? 1 : 0);
  const waits = {
    nodes: 2_000,
    name: Math.min(Math.max(Math.round((now - Date.parse(Since)) / 10), 3_000), minuteMs),
    authority: backoffMs(Count - 1, 5_000, 10 * minuteMs),
    refused: (refusalWaitMinutes[Refusals - 1] ?? refusalWaitMinutes.at(-1)!) * minuteMs,
  };
  const WaitMs = Math.max(waits[kind], Math.min(retryAfterMs, longestRetryAfterMs));
  const RetryAt = new Date(now + WaitMs).toISOString();
  return { Message, Remedy, Since, Count, RetryAt, Kind: kind, WaitMs, Refusals, Settings: digest };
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
