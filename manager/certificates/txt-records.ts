/**
 * Adds and removes the TXT records of DNS-01. In: a challenge's value. Out: calls of the DNS hook. A value is stored before the hook
 * adds it and until the hook has removed it, so that any leader can remove it. A host name has at most one value.
 */
import type { CertificateId } from '../../proto/objects/ids.ts';
import type { DnsHook } from '../../proto/routes/settings.ts';
import { backoffMs } from '../../proto/runtime/backoff.ts';
import { untilAborted } from '../../proto/runtime/runtime.ts';
import { takingTurns } from '../../proto/runtime/turns.ts';
import { parseDurationMs } from '../../proto/syntax/duration.ts';
import { currentDnsHook } from '../model/dns-hook.ts';
import type { HookFailure, HostCertificate, TxtRecord } from '../model/kinds/certificates.ts';
import type { CertificateOrdersOptions } from './authority.ts';
import { type Fault, hookFault, missingValue } from './faults.ts';
import { HookRunner } from './hook-runner.ts';
import { challengeName, mayForget } from './next-step.ts';
import { pause, waitFor } from './waiting.ts';

/** Most providers publish a record within a minute. Slower ones need a fixed wait. */
const spreadMs = 5 * 60_000;
/** When no server answers at all, the cause is the resolver or a firewall, and waiting doesn't help. */
const silenceMs = 30_000;
/** With anycast, the authority asks other servers than the leader does, which may get the value later. acme.sh waits 20 s for them. */
const firstSettleMs = 30_000;
/** How long an order waits for another order's value. A stalled order keeps its value for an hour, and may need the waiting order's place to continue. */
const otherValueMs = 10 * 60_000;
const firstPollMs = 200;
const longestPollMs = 5_000;

export class TxtRecords {
  readonly #options: CertificateOrdersOptions;
  readonly #runner: HookRunner;
  readonly #inTurn = takingTurns();

  constructor(options: CertificateOrdersOptions) {
    this.#options = options;
    this.#runner = new HookRunner(options);
  }

  /** Resolves with a fault, or with undefined once the authority can find the value. */
  async publish(
    host: CertificateId,
    wanted: Pick<TxtRecord, 'Value' | 'OrderURL' | 'Hook'>,
    signal: AbortSignal,
  ): Promise<Fault | undefined> {
    const { Value, OrderURL, Hook } = wanted;
    const stored = this.#stored(host);
    if (stored?.IsAdded && !stored.Failure && stored.Value === Value && stored.OrderURL === OrderURL)
      return this.#awaitServers(host, stored, Hook, signal);
    const unremoved = await this.remove(host, signal);
    if (unremoved) return hookFault(`remove the earlier TXT record of ${host}`, unremoved);
    const plain = challengeName(host);
    const target = Hook.alias && (await this.#options.resolver.canonicalName(plain, Hook.resolver));
    // Whoever controls a host's DNS chooses the target, so the hook follows a CNAME only into the domain that an admin has named.
    const Name = target && `.${target}`.endsWith(`.${Hook.alias}`) ? target : plain;
    const record = { ...wanted, Name };
    await this.#saveWhenFree(host, record, signal);
    const failure = await this.#runner.run(Hook, ['present', Name, Value], signal);
    if (failure) return hookFault(`add the TXT record ${Name}`, failure);
    await this.#save(host, { ...record, IsAdded: true }, signal);
    return this.#awaitServers(host, record, Hook, signal);
  }

  /** Removes the host's value, if it has one. If the hook has changed, the earlier one may be broken, so both can be asked. */
  async remove(host: CertificateId, signal: AbortSignal): Promise<HookFailure | undefined> {
    const { store, clock, resolver } = this.#options;
    const record = this.#stored(host);
    if (!record) return undefined;
    const { Name, Value, Hook } = record;
    const hook = currentDnsHook(store) ?? Hook;
    // With another secret, the current hook may reach another provider, and report success without removing anything.
    const [first, second] = hook.secret === Hook.secret ? [hook, Hook] : [Hook, hook];
    let failure = await this.#runner.run(first, ['cleanup', Name, Value], signal);
    if (failure && JSON.stringify(hook) !== JSON.stringify(Hook))
      failure = await this.#runner.run(second, ['cleanup', Name, Value], signal);
    if (failure) {
      const { Count = 0, Since = new Date(clock.now()).toISOString() } = record.Failure ?? {};
      const failed = { ...record, Failure: { ...failure, Count: Count + 1, Since } };
      // A fixed wait means that the name servers which the leader finds are not the public ones.
      const answers = hook.wait ? [] : await resolver.authoritativeTxt(Name, hook.resolver);
      if (!mayForget(failed, answers, clock.now()))
        return this.#save(host, failed, signal).then(() => failure);
    }
    await this.#save(host, undefined, signal);
    return undefined;
  }

  /** A wildcard and its bare name share a record, but some providers keep only one value, or remove all values at once. */
  #saveWhenFree(host: CertificateId, record: TxtRecord, signal: AbortSignal): Promise<void> {
    const { store, clock } = this.#options;
    const isInUse = ({ TxtRecord: other }: HostCertificate) => other?.Name === record.Name && !other.Failure;
    const turn = this.#inTurn(record.Name, async () => {
      await waitFor(clock, signal, otherValueMs, () => !store.list('certificate').some(isInUse));
      await this.#save(host, record, signal);
    });
    return untilAborted(turn, signal);
  }

  /** A validation that meets a lagging server fails, and authorities allow only a few failures an hour. */
  async #awaitServers(
    host: CertificateId,
    { Name, Value }: TxtRecord,
    hook: DnsHook,
    signal: AbortSignal,
  ): Promise<Fault | undefined> {
    const { store, clock, resolver } = this.#options;
    if (hook.wait) return pause(clock, signal, parseDurationMs(hook.wait) ?? 0).then(() => undefined);
    const startMs = clock.monotonicMs();
    let limitMs = silenceMs;
    for (let polls = 0; ; polls++) {
      const answers = await resolver.authoritativeTxt(Name, hook.resolver);
      const lagging = answers.filter(({ values }) => !values.includes(Value)).map(({ server }) => server);
      if (answers.length > 0 && lagging.length === 0) break;
      if (answers.length > 0) limitMs = spreadMs;
      if (clock.monotonicMs() - startMs > limitMs) return missingValue(Name, lagging);
      await pause(clock, signal, backoffMs(polls, firstPollMs, longestPollMs));
    }
    const refusals = store.get('certificate', host)?.Failure?.Refusals ?? 0;
    await pause(clock, signal, backoffMs(refusals, firstSettleMs, spreadMs));
    return undefined;
  }

  #stored(host: CertificateId): TxtRecord | undefined {
    return this.#options.store.get('certificate', host)?.TxtRecord;
  }

  async #save(id: CertificateId, TxtRecord: TxtRecord | undefined, signal: AbortSignal): Promise<void> {
    signal.throwIfAborted();
    await this.#options.propose([{ op: 'merge', kind: 'certificate', id, fields: { TxtRecord } }]);
  }
}
