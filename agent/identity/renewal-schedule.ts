/** Decides when the node's certificate is renewed: in time, for a new role or root, and again after a failure. */
import type { NodeRole } from '../../proto/objects/objects.ts';
import { isExpired, type NodeCertificate } from '../../proto/pki/certificate.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import type { Timer } from '../../proto/runtime/runtime.ts';
import type { AgentIdentityOptions } from './identity-options.ts';

/** The authorities set the start of a certificate this much earlier, for clocks that are behind. */
const backdateMs = 3_600_000;
const renewFrom = 0.5;
const renewUntil = 0.8;
const retryFirstMs = 500;
const retryMaxMs = 300_000;
/** The longest time between attempts while the managers reject the certificate. */
const shutOutRetryMaxMs = 10_000;
/** How often a manager compares its certificate with its clock, which may be changed. */
export const clockCheckMs = 10_000;
/** How often a node checks its clock while its certificate needs no renewal yet. */
const renewalCheckMs = 60_000;

export interface Renewable {
  certificate(): NodeCertificate | undefined;
  renew(): Promise<unknown>;
  /** May stop the schedule; otherwise the renewal is retried. */
  onFailure(error: unknown): Promise<void>;
  mustIssueToSelf(): boolean;
  /** Whether other managers don't know the certificate, because this manager issued it to itself. */
  isSelfIssued(): boolean;
  isRejected(): boolean;
}

export class RenewalSchedule {
  readonly #options: AgentIdentityOptions;
  readonly #identity: Renewable;
  #wantedRole: NodeRole | undefined;
  #tries = 0;
  #timer: Timer | undefined;
  #isStopped = false;

  constructor(options: AgentIdentityOptions, identity: Renewable) {
    this.#options = options;
    this.#identity = identity;
  }

  start(): void {
    this.onNewCertificate();
    if (this.#identity.mustIssueToSelf()) this.#arm(0);
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  expectRole(role: NodeRole): void {
    if (this.#wantedRole === role) return;
    this.#wantedRole = role;
    this.#tries = 0;
    if (!this.#hasWantedRole()) void this.attempt();
  }

  onCertificateRejected(): void {
    if (this.#tries === 0) void this.attempt();
  }

  onNewCertificate(): void {
    if (!this.#identity.certificate()) return;
    if (this.#identity.isSelfIssued()) {
      this.#retry();
      return;
    }
    if (this.#hasWantedRole()) this.#tries = 0;
    this.#awaitRenewal(this.#options.random.float());
  }

  async attempt(): Promise<void> {
    this.#timer?.cancel();
    try {
      await this.#identity.renew();
      if (this.#isStopped || this.#hasWantedRole()) return;
    } catch (error) {
      if (!this.#isStopped) await this.#identity.onFailure(error);
      if (this.#isStopped) return;
      this.#options.log.warn(
        { error: messageOf(error) },
        'the certificate could not be renewed: trying again',
      );
    }
    this.#retry();
  }

  #hasWantedRole(): boolean {
    return this.#wantedRole === undefined || this.#identity.certificate()?.role === this.#wantedRole;
  }

  /** Schedules the next attempt after a failure, or after a certificate without the expected role. */
  #retry(): void {
    const { clock, random } = this.#options;
    const certificate = this.#identity.certificate();
    const isUrgent =
      this.#identity.isSelfIssued() ||
      this.#identity.isRejected() ||
      (certificate && isExpired(certificate, clock.now()));
    const baseMs = Math.min(isUrgent ? shutOutRetryMaxMs : retryMaxMs, retryFirstMs * 2 ** this.#tries);
    this.#tries += 1;
    this.#arm(baseMs * (0.75 + random.float() / 2));
  }

  /**
   * Checks the clock repeatedly instead of using one long timer, because the clock may have been wrong when
   * the certificate was received.
   */
  #awaitRenewal(chance: number): void {
    const certificate = this.#identity.certificate();
    if (!certificate) return;
    const delayMs = renewalDelayMs(certificate, this.#options.clock.now(), chance);
    if (delayMs <= renewalCheckMs) this.#arm(delayMs);
    else this.#wait(this.#mayIssueToSelf() ? clockCheckMs : renewalCheckMs, () => this.#awaitRenewal(chance));
  }

  #mayIssueToSelf(): boolean {
    return this.#identity.certificate()?.role === 'manager' && this.#options.issueToSelf !== undefined;
  }

  /** Schedules the next attempt. */
  #arm(delayMs: number): void {
    if (this.#mayIssueToSelf() && delayMs > clockCheckMs)
      this.#wait(clockCheckMs, () => this.#arm(delayMs - clockCheckMs));
    else this.#wait(delayMs, () => void this.attempt());
  }

  /** Calls `next` after `delayMs`, or renews instead when a manager's certificate is no longer valid by then. */
  #wait(delayMs: number, next: () => void): void {
    this.#timer?.cancel();
    this.#timer = this.#options.clock.after(delayMs, () =>
      this.#identity.mustIssueToSelf() ? void this.attempt() : next(),
    );
  }
}

/** How long to wait before renewing: `chance` in [0, 1) places it between 50 % and 80 % of the lifetime. */
export function renewalDelayMs(certificate: NodeCertificate, now: number, chance: number): number {
  const { notBeforeMs, notAfterMs } = certificate;
  const startMs = notBeforeMs + backdateMs < notAfterMs ? notBeforeMs + backdateMs : notBeforeMs;
  const share = renewFrom + chance * (renewUntil - renewFrom);
  return Math.max(0, startMs + share * (notAfterMs - startMs) - now);
}
