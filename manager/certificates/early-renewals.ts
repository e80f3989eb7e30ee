/**
 * Asks the authority whether certificates must be renewed early, for example because it has revoked them (RFC 9773). In: the records
 * that wait for their renewal. Out: `IsRenewalRequested`. Nothing else is stored, so a new leader asks again.
 */
import { createHash } from 'node:crypto';
import type { AcmeSettings } from '../../proto/routes/settings.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import type { HostCertificate } from '../model/kinds/certificates.ts';
import type { CertificateOrdersOptions, RenewalWindow, Session } from './authority.ts';

const hourMs = 3_600_000;
/** The wait without a Retry-After. It is also the least age of a certificate, so that no answer can cause a loop of orders. */
const usualWaitMs = 6 * hourMs;

/** Returns how long to wait before asking again, or 0 to renew now. */
export function waitAfter(window: RenewalWindow | undefined, chain: string): number {
  if (!window) return usualWaitMs;
  const { startsInMs, endsInMs, retryAfterMs = usualWaitMs } = window;
  // Renewals are spread over the window. The digest gives a certificate the same place with each answer and each leader.
  const share = createHash('sha256').update(chain).digest().readUInt16BE() / 2 ** 16;
  const renewsInMs = startsInMs + share * (endsInMs - startsInMs);
  return renewsInMs <= 0 ? 0 : Math.max(Math.min(renewsInMs, retryAfterMs, 24 * hourMs), 60_000);
}

export class EarlyRenewals {
  readonly #options: CertificateOrdersOptions;
  /** When to ask about each host name again, on the monotonic clock. */
  readonly #waits = new Map<string, number>();
  #asking: AbortController | undefined;

  constructor(options: CertificateOrdersOptions) {
    this.#options = options;
  }

  /** Asks about the certificates whose turn has come, one after another. */
  check(records: readonly HostCertificate[], settings: AcmeSettings): void {
    if (this.#asking) return;
    const { clock, log } = this.#options;
    const [now, nowMs] = [clock.now(), clock.monotonicMs()];
    for (const [host, endMs] of this.#waits) if (endMs <= nowMs) this.#waits.delete(host);
    const due = records.filter(
      ({ ID, Issued }) =>
        !this.#waits.has(ID) && !(Math.abs(now - Date.parse(Issued?.ReceivedAt ?? '')) < usualWaitMs),
    );
    if (due.length === 0) return;
    const asking = new AbortController();
    this.#asking = asking;
    void this.#askAll(due, settings, asking.signal).then((errors) => {
      // This is no failure of an order, because the normal renewal doesn't depend on the answer.
      if (errors.length > 0 && !asking.signal.aborted)
        log.warn(
          { error: messageOf(errors[0]), certificates: errors.length },
          "can't ask whether certificates must be renewed early; trying again in an hour",
        );
      asking.abort();
      this.#asking = undefined;
    });
  }

  abort(): void {
    this.#asking?.abort();
  }

  async #askAll(
    records: readonly HostCertificate[],
    settings: AcmeSettings,
    signal: AbortSignal,
  ): Promise<unknown[]> {
    const { acme, clock } = this.#options;
    const errors: unknown[] = [];
    let session: Promise<Session> | undefined;
    for (const record of records) {
      let waitMs = hourMs;
      try {
        // The session needs a key, although these requests are not signed.
        session ??= acme.connect(settings, { key: acme.newKey(), url: undefined }, signal);
        waitMs = await this.#ask(await session, record, signal);
      } catch (error) {
        errors.push(error);
      }
      if (signal.aborted) break;
      this.#waits.set(record.ID, clock.monotonicMs() + waitMs);
    }
    return errors;
  }

  async #ask(session: Session, { ID, Issued }: HostCertificate, signal: AbortSignal): Promise<number> {
    const { store, propose, log } = this.#options;
    const waitMs = waitAfter(await session.renewalWindow(Issued!.Chain), Issued!.Chain);
    signal.throwIfAborted();
    const present = store.get('certificate', ID);
    if (waitMs > 0 || present?.Order || present?.Issued?.Chain !== Issued!.Chain) return waitMs;
    await propose([{ op: 'merge', kind: 'certificate', id: ID, fields: { IsRenewalRequested: true } }]);
    log.info({ host: ID }, 'the certificate authority asks for a renewal');
    return usualWaitMs;
  }
}
