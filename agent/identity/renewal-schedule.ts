/** Decides when the node's certificate is renewed: before it expires, for a new role or root, and again after a failure. */
import type { NodeRole } from '../../proto/objects/objects.ts';
import { isExpired, type NodeCertificate } from '../../proto/pki/certificate.ts';
import { backoffMs } from '../../proto/runtime/backoff.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import type { Timer } from '../../proto/runtime/runtime.ts';
import type { AgentIdentityOptions } from './identity-options.ts';

/** Certificate authorities backdate certificates by this much, to allow for clocks that are behind. */
const backdateMs = 3_600_000;
const renewFrom = 0.5;
const renewUntil = 0.8;
const retryFirstMs = 500;
const retryMaxMs = 300_000;
/** The longest retry delay while the managers reject the certificate. */
const shutOutRetryMaxMs = 10_000;
/** How often a manager checks that its certificate is still valid, because the system clock may be changed. */
export const clockCheckMs = 10_000;
/** How often a node checks whether its certificate is due for renewal. */
const renewalCheckMs = 60_000;

export interface Renewable {
  certificate(): NodeCertificate | undefined;
  renew(): Promise<unknown>;
  /** Called after a failed renewal. The renewal is retried unless this callback stops the schedule. */
  onFailure(error: unknown): Promise<void>;
  mustIssueToSelf(): boolean;
  /** Whether this manager issued the certificate to itself, so that other managers don't know it. */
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

  /** Schedules another renewal after a failure, or after receiving a certificate without the expected role. */
  #retry(): void {
    const { clock, random } = this.#options;
    const certificate = this.#identity.certificate();
    const isUrgent =
      this.#identity.isSelfIssued() ||
      this.#identity.isRejected() ||
      (certificate && isExpired(certificate, clock.now()));
    const baseMs = backoffMs(this.#tries++, retryFirstMs, isUrgent ? shutOutRetryMaxMs : retryMaxMs);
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

/** Returns how long to wait before renewing. `chance` in [0, 1) selects a time between 50 % and 80 % of the lifetime. */
export function renewalDelayMs(certificate: NodeCertificate, now: number, chance: number): number {
  const { notBeforeMs, notAfterMs } = certificate;
  const startMs = notBeforeMs + backdateMs < notAfterMs ? notBeforeMs + backdateMs : notBeforeMs;
  const share = renewFrom + chance * (renewUntil - renewFrom);
  return Math.max(0, startMs + share * (notAfterMs - startMs) - now);
}
