/**
 * Orders and renews the certificates of routes. In: the records of host names, the cluster's ACME settings and the
 * nodes' progress with challenges. Out: calls to the authority and the DNS hook, and orders, certificates and failures in the records.
 * It runs on the leader. Without records it has no timer.
 */

import { createHash } from 'node:crypto';
import type { CertificateId } from '../../proto/objects/ids.ts';
import { type AcmeSettings, agreedAcmeSettings } from '../../proto/routes/settings.ts';
import { backoffMs } from '../../proto/runtime/backoff.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { delay, type Timer } from '../../proto/runtime/runtime.ts';
import type { Change } from '../model/change.ts';
import type { HostCertificate } from '../model/kinds/certificates.ts';
import { changesRoutes } from '../model/routes/route-events.ts';
import type { Commit } from '../model/store-event.ts';
import { Account } from './account.ts';
import type { CertificateOrdersOptions } from './authority.ts';
import { EarlyRenewals } from './early-renewals.ts';
import type { Fault } from './faults.ts';
import {
  type Agreement,
  failureAfter,
  isWorthStoring,
  type NewFailure,
  nextStep,
  withoutOrder,
} from './next-step.ts';
import { OrderAttempt } from './order.ts';
import { TxtRecords } from './txt-records.ts';

/** Limit of concurrent attempts. Slow attempts don't count towards it, so that names that fail slowly don't delay other names. */
const mostQuickAttempts = 4;
const slowMs = 3_000;
const mostAttempts = 20;
const coalesceMs = 20;
/** The maximum sleep time, so that a jump of the wall clock is noticed. */
const longestSleepMs = 60_000;
const storeRetryMs = 1_000;
const mostChanges = 1_000;
/** Each removal of a TXT record runs a container. */
const mostRemovals = 4;
const firstRemovalWaitMs = 5_000;
const longestRemovalWaitMs = 30 * 60_000;

export type { CertificateOrdersOptions };

type Settings = AcmeSettings & Agreement;

interface Attempt {
  readonly stopping: AbortController;
  readonly startedMs: number;
}

export class CertificateOrders {
  readonly #options: CertificateOrdersOptions;
  readonly #account: Account;
  readonly #earlyRenewals: EarlyRenewals;
  readonly #txtRecords: TxtRecords;
  /** The removals of TXT records that are in progress, and the ends of the waits after failed ones. */
  readonly #removals = new Map<CertificateId, AbortController>();
  readonly #removalWaits = new Map<CertificateId, number>();
  readonly #attempts = new Map<CertificateId, Attempt>();
  /** The end of each name's back-off, on the monotonic clock. The store doesn't have this time for the leader's own repeated checks. */
  readonly #waits = new Map<CertificateId, number>();
  /** A fault that affects all names. Until `endMs`, every name gets this fault without making an attempt. */
  #general: { readonly fault: Fault; readonly endMs: number } | undefined;
  #settings: Settings | undefined;
  #emailUpdate: AbortController | undefined;
  #timer: Timer | undefined;
  #isDueSoon = false;
  #isWriting = false;
  #isStopped = false;
  #steadySince = Number.POSITIVE_INFINITY;

  constructor(options: CertificateOrdersOptions) {
    this.#options = options;
    this.#account = new Account(options);
    this.#txtRecords = new TxtRecords(options);
    this.#earlyRenewals = new EarlyRenewals(options);
  }

  start(): void {
    this.#followSettings();
    if (this.#options.store.count('certificate') > 0) this.#wake();
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
    this.#abortAll();
  }

  onCommit(commit: Commit): void {
    const events = commit.kind === 'changed' ? commit.events : undefined;
    if (!events || events.some(({ kind }) => kind === 'cluster' || kind === 'secret')) this.#followSettings();
    if (!events) this.#wake();
    for (const event of events ?? []) {
      if (event.kind !== 'certificate' && !changesRoutes(event)) continue;
      this.#wake();
      if (event.kind !== 'certificate') continue;
      const { op, object, previous } = event;
      if (op === 'remove') this.#attempts.get(object.ID)?.stopping.abort();
      const isRetried = op === 'update' && previous?.Failure !== undefined && object.Failure === undefined;
      if (isRetried) this.#general = undefined;
      if (isRetried || op === 'remove') this.#waits.delete(object.ID);
    }
  }

  #followSettings(): void {
    const { store } = this.#options;
    const agreed = agreedAcmeSettings(store.cluster()?.Spec.Labels ?? {});
    // Each version of a secret has an id of its own.
    const secretId = agreed?.dnsHook && store.find('secret', 'name', agreed.dnsHook.secret)[0]?.ID;
    const digest =
      agreed &&
      createHash('sha256')
        .update(JSON.stringify({ ...agreed, secretId }))
        .digest('hex')
        .slice(0, 16);
    if (digest === this.#settings?.digest) return;
    this.#settings = agreed && { ...agreed, digest: digest! };
    this.#abortAll();
    this.#waits.clear();
    this.#removalWaits.clear();
    this.#general = undefined;
    if (agreed && this.#account.hasOtherEmail(agreed)) void this.#updateEmail(agreed);
    this.#wake();
  }

  #abortAll(): void {
    this.#emailUpdate?.abort();
    this.#earlyRenewals.abort();
    for (const { stopping } of this.#attempts.values()) stopping.abort();
    for (const stopping of this.#removals.values()) stopping.abort();
  }

  async #updateEmail(settings: AcmeSettings): Promise<void> {
    const stopping = new AbortController();
    this.#emailUpdate = stopping;
    await this.#account
      .use(settings, stopping.signal, async () => {})
      .catch((error: unknown) => {
        if (stopping.signal.aborted) return;
        const message = "can't change the ACME account's email address; trying again with the next order";
        this.#options.log.warn({ error: messageOf(error) }, message);
      });
    stopping.abort();
  }

  #wake(): void {
    if (this.#isDueSoon) return;
    this.#isDueSoon = true;
    this.#planIn(coalesceMs);
  }

  #planIn(delayMs: number): void {
    this.#timer?.cancel();
    if (this.#isStopped || delayMs === Number.POSITIVE_INFINITY) return;
    this.#timer = this.#options.clock.after(Math.min(delayMs, longestSleepMs), () => {
      this.#isDueSoon = false;
      if (!this.#isWriting) this.#plan();
    });
  }

  #plan(): void {
    const { store, clock } = this.#options;
    const [now, nowMs] = [clock.now(), clock.monotonicMs()];
    this.#steadySince = Math.min(this.#steadySince, now);
    const general = this.#general && this.#general.endMs > nowMs ? this.#general : undefined;
    const due: HostCertificate[] = [];
    const resting: HostCertificate[] = [];
    const changes: Change[] = [];
    const records = store.list('certificate');
    let sleepMs = this.#removeUnusedValues(records.filter(({ TxtRecord }) => TxtRecord));
    for (const record of records) {
      const isRouted = store.find('service', 'routeHost', record.ID).length > 0;
      const present = { now, steadySince: this.#steadySince };
      const step = nextStep(record, { agreement: this.#settings, isRouted }, present);
      const attempt = this.#attempts.get(record.ID);
      if (step.do !== 'order') attempt?.stopping.abort();
      if (attempt || this.#removals.has(record.ID) || step.do === 'nothing') continue;
      if (step.do === 'clear') {
        changes.push(merge(record, { ...withoutOrder(record), Failure: undefined }));
        continue;
      }
      if (step.at > now && !record.Failure) resting.push(record);
      const waitMs = Math.max(step.at - now, (this.#waits.get(record.ID) ?? nowMs) - nowMs);
      if (waitMs <= 0 && !general) due.push(record);
      else sleepMs = Math.min(sleepMs, waitMs > 0 ? waitMs : general!.endMs - nowMs);
      if (waitMs <= 0 && general) changes.push(...this.#share(record, general.fault, general.endMs - nowMs));
    }
    if (this.#settings) this.#earlyRenewals.check(resting, this.#settings);
    if (changes.length > 0) return void this.#write(changes);
    const delayMs = Math.min(sleepMs, this.#begin(due));
    // An attempt's first change may already have asked for the next plan.
    if (!this.#isDueSoon) this.#planIn(delayMs);
  }

  /** Starts to remove the TXT values that no order needs. Returns the delay after which a failed removal is due again. */
  #removeUnusedValues(records: readonly HostCertificate[]): number {
    const { store, clock } = this.#options;
    const isNeeded = ({ ID, Order, TxtRecord }: HostCertificate) =>
      this.#attempts.has(ID) ||
      (this.#settings?.dnsHook &&
        TxtRecord!.IsAdded &&
        !TxtRecord!.Failure &&
        Order?.URL === TxtRecord!.OrderURL &&
        store.find('service', 'routeHost', ID).length > 0);
    // A wildcard and its bare name share a record, and some providers' scripts remove all values of a record.
    const namesInUse = new Set(records.filter(isNeeded).map(({ TxtRecord }) => TxtRecord!.Name));
    let sleepMs = Number.POSITIVE_INFINITY;
    for (const { ID, TxtRecord } of records) {
      if (namesInUse.has(TxtRecord!.Name) || this.#removals.has(ID)) continue;
      const waitMs = TxtRecord!.Failure ? (this.#removalWaits.get(ID) ?? 0) - clock.monotonicMs() : 0;
      if (waitMs > 0) sleepMs = Math.min(sleepMs, waitMs);
      else if (this.#removals.size < mostRemovals) void this.#removeValue(ID, TxtRecord!.Failure?.Count ?? 0);
    }
    return sleepMs;
  }

  async #removeValue(host: CertificateId, failures: number): Promise<void> {
    const stopping = new AbortController();
    this.#removals.set(host, stopping);
    // Set in advance, so that a change of the settings during the removal also ends this wait.
    this.#removalWaits.set(host, Number.POSITIVE_INFINITY);
    const failure = await this.#txtRecords
      .remove(host, stopping.signal)
      .catch((error) => (stopping.signal.aborted ? undefined : this.#settle(error)));
    const waitMs = backoffMs(failures, firstRemovalWaitMs, longestRemovalWaitMs);
    if (this.#removalWaits.delete(host) && failure)
      this.#removalWaits.set(host, this.#options.clock.monotonicMs() + waitMs);
    this.#removals.delete(host);
    this.#wake();
  }

  /**
   * Copies a fault that affects all names to this record. If the record already has a fault about its own name, that fault is kept, because it is more
   * informative.
   */
  #share(record: HostCertificate, fault: Fault, waitMs: number): Change[] {
    if (record.Failure?.Kind === 'name') return [];
    const now = this.#options.clock.now();
    const Failure = {
      ...failureAfter(record.Failure, fault, this.#settings!.digest, now),
      WaitMs: Math.ceil(waitMs),
      RetryAt: new Date(now + Math.ceil(waitMs)).toISOString(),
    };
    this.#waits.set(record.ID, this.#general!.endMs);
    return isWorthStoring(record.Failure, Failure) ? [merge(record, { Failure })] : [];
  }

  async #write(changes: readonly Change[]): Promise<void> {
    this.#isWriting = true;
    try {
      for (let from = 0; from < changes.length; from += mostChanges)
        await this.#options.propose(changes.slice(from, from + mostChanges));
    } catch (error) {
      await this.#settle(error);
    }
    this.#isWriting = false;
    this.#wake();
  }

  /** Starts as many attempts as the limits allow. Returns the delay after which more attempts may be able to start. */
  #begin(due: HostCertificate[]): number {
    const startedMs = this.#options.clock.monotonicMs();
    const quick = [...this.#attempts.values()].filter((one) => startedMs - one.startedMs < slowMs);
    const room = Math.min(mostQuickAttempts - quick.length, mostAttempts - this.#attempts.size);
    // Orders in progress come first. Names with a failure come last.
    const rank = ({ Order, Failure }: HostCertificate) => (Order ? 0 : Failure ? 2 : 1);
    const waitEnd = ({ ID }: HostCertificate) => this.#waits.get(ID) ?? 0;
    due.sort((a, b) => rank(a) - rank(b) || waitEnd(a) - waitEnd(b));
    for (const { ID } of due.slice(0, room)) {
      const stopping = new AbortController();
      this.#attempts.set(ID, { stopping, startedMs });
      void this.#attempt(ID, this.#settings!, stopping.signal).then(() => {
        stopping.abort();
        this.#attempts.delete(ID);
        this.#wake();
      });
    }
    return due.length > room ? slowMs / 3 : Number.POSITIVE_INFINITY;
  }

  async #attempt(host: CertificateId, settings: Settings, signal: AbortSignal): Promise<void> {
    const { store, propose, clock, log } = this.#options;
    try {
      const before = store.get('certificate', host)!;
      // An order by DNS-01 can take minutes, in which the hook's earlier failure would look like the result of the correction.
      if (before.Failure?.Kind === 'hook' && before.Failure.Settings !== settings.digest)
        await propose([merge(before, { Failure: undefined })]);
      const fault = await new OrderAttempt(this.#options, this.#txtRecords, host, settings, signal).run(
        this.#account,
      );
      signal.throwIfAborted();
      const record = store.get('certificate', host)!;
      if (!fault) return log.info({ host, expires: record.Issued?.NotAfter }, 'got a certificate');
      const Failure = failureAfter(record.Failure, fault, settings.digest, clock.now());
      const isNews = this.#wait(host, fault, Failure);
      if (!isWorthStoring(record.Failure, Failure)) return;
      // Uses a single log entry, so that the next leader finds either the failed order or its back-off.
      await propose([merge(record, { Failure, ...(fault.endsOrder ? withoutOrder(record) : {}) })]);
      if (isNews)
        log.warn({ host, reason: Failure.Message, retryAt: Failure.RetryAt }, "can't get a certificate");
    } catch (error) {
      if (!signal.aborted) await this.#settle(error);
    }
  }

  /** Starts the back-off after a fault. Returns false when another attempt has just found a fault that affects all names. */
  #wait(host: CertificateId, fault: Fault, { WaitMs }: NewFailure): boolean {
    const nowMs = this.#options.clock.monotonicMs();
    this.#waits.set(host, nowMs + WaitMs);
    if (!fault.isGeneral) return true;
    if (this.#general && this.#general.endMs > nowMs) return false;
    this.#general = { fault, endMs: nowMs + WaitMs };
    return true;
  }

  /** A failed proposal may still be applied. This method commits an empty proposal, after which the store shows the outcome. */
  async #settle(error: unknown): Promise<void> {
    const { propose, clock, log } = this.#options;
    if (!this.#isStopped)
      log.warn({ error: messageOf(error) }, "can't store a certificate's order; trying again");
    let index: number | undefined;
    while (index === undefined && !this.#isStopped) {
      await delay(clock, storeRetryMs);
      if (!this.#isStopped) index = await propose([]).catch(() => undefined);
    }
  }
}

function merge({ ID }: HostCertificate, fields: Partial<HostCertificate>): Change {
  return { op: 'merge', kind: 'certificate', id: ID, fields };
}
