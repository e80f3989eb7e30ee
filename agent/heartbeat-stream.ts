/**
 * Sends heartbeats as messages on one open stream. For both sides, this costs a third as much as separate calls. Each heartbeat still has its own
 * response, error and timeout. In a large cluster, the manager also asks for keepalives between heartbeats.
 */
import type { ClientDuplexStream } from '@grpc/grpc-js';
import type { SessionHeartbeat } from '../proto/generated/shoal/v1/SessionHeartbeat.ts';
import type { SessionHeartbeatResponse__Output as Response } from '../proto/generated/shoal/v1/SessionHeartbeatResponse.ts';
import type { RpcChannel } from '../proto/rpc/grpc.ts';
import { fromGrpcError } from '../proto/rpc/grpc-status.ts';
import { ShoalError } from '../proto/runtime/errors.ts';
import type { Clock, Timer } from '../proto/runtime/runtime.ts';

/** How long to wait for a busy manager to read that the agent is closing the stream on purpose. */
const closingMs = 20_000;
const batchMs = 100;

/**
 * Shortens `waitMs` so that the wait ends on a multiple of 100 ms. Messages from many nodes then arrive together. This saves the manager work, because
 * waking up costs more than reading a message.
 */
export function batchedWaitMs(waitMs: number, now: number): number {
  return waitMs > 10 * batchMs ? waitMs - ((now + waitMs) % batchMs) : waitMs;
}

interface Unanswered {
  readonly resolve: (periodMs: number) => void;
  readonly reject: (error: ShoalError) => void;
  readonly timer: Timer;
}

export class HeartbeatStream {
  /** The timeout factor from the manager's last response. */
  timeoutFactor = 1;
  readonly #call: ClientDuplexStream<SessionHeartbeat, Response>;
  readonly #clock: Clock;
  /** The heartbeats that await a response, oldest first. Responses arrive in the same order. */
  readonly #unanswered: Unanswered[] = [];
  #failure: ShoalError | undefined;
  #closingTimer: Timer | undefined;
  #hasEnded = false;
  #keepaliveMs = 0;
  #keepaliveTimer: Timer | undefined;

  constructor(channel: RpcChannel, clock: Clock) {
    this.#clock = clock;
    this.#call = channel.client('Heartbeats').Exchange();
    this.#call.on('data', ({ period_ms = 0, keepalive_ms = 0, timeout_factor }: Response) => {
      this.timeoutFactor = timeout_factor || 1;
      this.#keepaliveMs = keepalive_ms;
      this.#scheduleKeepalive();
      const oldest = this.#unanswered.shift();
      oldest?.timer.cancel();
      oldest?.resolve(period_ms);
    });
    this.#call.on('error', (error) => this.#fail(fromGrpcError(error)));
    this.#call.on('status', () => {
      this.#hasEnded = true;
      this.#closingTimer?.cancel();
    });
    this.#call.on('end', () => this.close());
  }

  /** Resolves with the milliseconds until the next heartbeat. After one heartbeat has failed, all later heartbeats fail too. */
  send(sessionId: string, timeoutMs: number): Promise<number> {
    if (this.#failure) return Promise.reject(this.#failure);
    return new Promise((resolve, reject) => {
      const timer = this.#clock.after(timeoutMs, () =>
        this.#fail(new ShoalError('timeout', `no answer to a heartbeat within ${timeoutMs / 1000} s`)),
      );
      this.#unanswered.push({ resolve, reject, timer });
      this.#call.write({ session_id: sessionId });
    });
  }

  close(): void {
    this.#fail(new ShoalError('unavailable', 'the heartbeat stream has ended'));
  }

  #scheduleKeepalive(): void {
    this.#keepaliveTimer?.cancel();
    if (this.#keepaliveMs === 0 || this.#failure) return;
    this.#keepaliveTimer = this.#clock.after(batchedWaitMs(this.#keepaliveMs, this.#clock.now()), () => {
      this.#call.write({ kind: 'KEEPALIVE' });
      this.#scheduleKeepalive();
    });
  }

  /** If a manager expects keepalives or is about to ask for them, it treats a cancelled stream as a crash of the agent. */
  #endCall(): void {
    if (this.#keepaliveMs === 0 && this.#unanswered.length === 0) {
      this.#call.cancel();
      return;
    }
    this.#call.end({ kind: 'CLOSING' });
    this.#closingTimer = this.#clock.after(closingMs, () => this.#call.cancel());
  }

  #fail(error: ShoalError): void {
    if (this.#failure) return;
    this.#failure = error;
    this.#keepaliveTimer?.cancel();
    if (!this.#hasEnded) this.#endCall();
    for (const { reject, timer } of this.#unanswered.splice(0)) {
      timer.cancel();
      reject(error);
    }
  }
}
