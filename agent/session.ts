/**
 * Keeps the agent's session with the managers open. In: the managers' addresses and the node's description. Out: one session at a time with the leader.
 * The session carries heartbeats, assignments, status reports and the streams of agent-streams.ts. When a session fails, a new session is opened
 * immediately, with another manager if necessary. Retries never stop, and tasks are not affected.
 *
 * A leader that does not answer may be dead or just busy. The agent keeps its session while it asks other managers who the leader is, because opening a
 * new session costs a busy leader more work than a minute of heartbeats.
 */
import { noCertificate } from '../proto/rpc/caller-identity.ts';
import { isDuplicateNode } from '../proto/rpc/duplicate-node.ts';
import type { NodeIdentity } from '../proto/rpc/grpc.ts';
import { backoffMs } from '../proto/runtime/backoff.ts';
import { isShoalError, messageOf, ShoalError } from '../proto/runtime/errors.ts';
import type { Clock, Runtime, Timer } from '../proto/runtime/runtime.ts';
import {
  type ConnectDispatcher,
  type DispatcherClient,
  type ManagerKind,
  reasonOfEnd,
  type Stream,
} from './dispatcher-client.ts';
import { batchedWaitMs } from './heartbeat-stream.ts';
import type { WireDescription, WireSessionMessage } from './message-conversion.ts';
import type { AgentStream } from './reconnecting-stream.ts';
import type { Remotes } from './remotes.ts';
import type { StatusReporter } from './status-reporter.ts';
import type { Worker } from './tasks/assigned-tasks.ts';
import type { KnownManager } from './tasks/task-store.ts';

/** A timer that fires later than this indicates that the event loop was busy. */
const lateMs = 100;
const readMs = 100;

/**
 * The minimum timeout for opening a session. The actual timeout starts at the last heartbeat period, because that period and a new leader's load both
 * grow with the cluster. The timeout doubles after each unanswered attempt. The first timeout is short because a host without power never answers, and a
 * node that waited too long would itself be considered lost.
 */
const shortestOpenTimeoutMs = 1_000;
const longestOpenTimeoutMs = 5_000;
/** The longest wait for a manager that accepts connections but does not answer. Such a manager is assumed to be busy. */
const longestBusyMs = 20_000;
const firstRetryMs = 50;
const lastRetryMs = 1_500;
/** Prevents a busy loop when a manager sends a period of 0. */
const shortestPeriodMs = 100;
/** If a heartbeat is unanswered for this long, the agent asks other managers who the leader is. */
const shortestAnswerMs = 1_000;
const longestAnswerMs = 2_000;
/** A session is closed when its manager has been silent this long, even if that manager is still the leader, because the connection may be broken. */
const keepSessionMs = 12_000;
const firstAskMs = 200;
/** The maximum number of consecutive leader hints to follow, because hints may form a loop. */
const maxHintsInARow = 3;
/** The agent gives up only when it is refused as a duplicate for the second time. The first refusal may be caused by its own previous session. */
const finalRefusal = 2;

export interface SessionOptions extends Runtime {
  readonly connect: ConnectDispatcher;
  readonly identity: () => NodeIdentity;
  readonly description: () => WireDescription;
  readonly remotes: Remotes;
  readonly worker: Worker;
  readonly reporter: StatusReporter;
  readonly streams: readonly AgentStream[];
  readonly onMessage: (message: WireSessionMessage) => void;
  readonly onManagers: (managers: readonly KnownManager[]) => void;
  /** Called when a Shoal manager rejected the certificate. */
  readonly onCertificateRejected: () => void;
  /** Called when the leader has determined that another host is using this node's id. */
  readonly onDuplicate?: ((error: ShoalError) => void) | undefined;
}

/** The session's state for `docker info`. */
export type SessionState =
  | { readonly kind: 'stopped' }
  | { readonly kind: 'connecting'; readonly reason: string; readonly isRemoved?: true }
  | { readonly kind: 'established'; readonly address: string; readonly sessionId: string };

/** One connection to a manager. */
interface Attempt {
  readonly client: DispatcherClient;
  session?: Stream;
  sessionId?: string;
  managers?: ManagerKind;
  timer?: Timer;
  assignments?: Stream;
  hasEnded: boolean;
}

/** A session whose manager does not answer. */
interface UnansweredSession {
  readonly attempt: Attempt;
  /** The time at which the session will be closed. */
  readonly keepUntilMs: number;
  askAgainMs: number;
}

export class Session {
  readonly #options: SessionOptions;
  #attempt: Attempt | undefined;
  /** The session whose manager does not answer. It is kept until the manager answers or another session is established. */
  #unansweredSession: UnansweredSession | undefined;
  #retry: Timer | undefined;
  #retryMs = firstRetryMs;
  #hints = 0;
  /** How often this agent was refused as a duplicate since a manager last answered a heartbeat. */
  #refusals = 0;
  /** The number of attempts in a row without any answer. */
  #unanswered = 0;
  #periodMs = shortestOpenTimeoutMs;
  /** The factor by which the longest timeouts are extended in a large cluster. */
  #timeoutFactor = 1;
  #isRunning = false;
  #reason = 'not connected yet';
  /** Whether the leader has refused a session because it doesn't know this node. */
  #isRemoved = false;

  constructor(options: SessionOptions) {
    this.#options = options;
  }

  get state(): SessionState {
    if (!this.#isRunning) return { kind: 'stopped' };
    const attempt = this.#attempt;
    if (this.#unansweredSession || attempt?.sessionId === undefined)
      return { kind: 'connecting', reason: this.#reason, ...(this.#isRemoved && { isRemoved: true }) };
    return { kind: 'established', address: attempt.client.address, sessionId: attempt.sessionId };
  }

  /** The connection of the established session, even if its manager is currently unresponsive. */
  get established(): { readonly client: DispatcherClient; readonly sessionId: string } | undefined {
    const { client, sessionId } = this.#unansweredSession?.attempt ?? this.#attempt ?? {};
    return client === undefined || sessionId === undefined ? undefined : { client, sessionId };
  }

  start(): void {
    if (this.#isRunning) return;
    this.#isRunning = true;
    this.#open();
  }

  stop(): void {
    this.#isRunning = false;
    this.#cancelRetry();
    this.#endAll();
  }

  /**
   * To be called when the node's description or certificate has changed: opens a new session with the same
   * manager.
   */
  reopen(): void {
    const attempt = this.#attempt;
    if (attempt === undefined && this.#unansweredSession === undefined) return;
    if (attempt?.sessionId !== undefined) this.#options.remotes.hint(attempt.client.address);
    this.#cancelRetry();
    this.#endAll();
    this.#open();
  }

  /** Sets the leader's address. A session with any other manager is replaced by a session with the leader. */
  leaderHint(address: string): void {
    const { remotes } = this.#options;
    const attempt = this.#attempt;
    if ([attempt, this.#unansweredSession?.attempt].some((known) => known?.client.address === address))
      return;
    remotes.hint(address);
    this.#retryMs = firstRetryMs;
    if (!this.#isRunning) return;
    if (attempt !== undefined) this.#end(attempt);
    this.#cancelRetry();
    this.#open();
  }

  #open(): void {
    const { remotes, connect, identity, description, worker } = this.#options;
    const address = this.#pick();
    if (address === undefined) return;
    let client: DispatcherClient;
    try {
      client = connect(address, identity());
    } catch (error) {
      remotes.failed(address);
      this.#openLater(error);
      return;
    }
    const attempt: Attempt = { client, hasEnded: false };
    this.#attempt = attempt;
    this.#awaitAnswer(attempt);
    attempt.session = client.session(description(), {
      onManagerKind: (kind) => {
        attempt.managers = kind;
        if (!attempt.hasEnded) worker.networks.managersAre(kind);
      },
      onMessage: (message) => this.#onMessage(attempt, message),
      onEnd: (error) => this.#fail(attempt, error ?? new ShoalError('unavailable', reasonOfEnd(error))),
    });
  }

  /** Returns the manager to open a session with. If the agent must wait, this schedules a retry and returns undefined. */
  #pick(): string | undefined {
    const { remotes, clock } = this.#options;
    const nowMs = clock.monotonicMs();
    if (this.#unansweredSession && nowMs >= this.#unansweredSession.keepUntilMs)
      this.#end(this.#unansweredSession.attempt);
    const address = remotes.pick();
    if (address === undefined) {
      this.#openLater(new ShoalError('unavailable', 'no manager is known'));
      return undefined;
    }
    if (address !== this.#unansweredSession?.attempt.client.address) return address;
    this.#retryIn(this.#unansweredSession.keepUntilMs - nowMs);
    return undefined;
  }

  #awaitAnswer(attempt: Attempt): void {
    const { clock, remotes } = this.#options;
    const { client } = attempt;
    const timeoutMs = Math.max(this.#periodMs, shortestOpenTimeoutMs) * 2 ** this.#unanswered;
    const firstMs = Math.min(timeoutMs, longestOpenTimeoutMs * this.#timeoutFactor);
    const giveUp = (): void => {
      this.#unanswered += 1;
      this.#fail(attempt, new ShoalError('timeout', `${client.address} does not answer`));
    };
    attempt.timer = afterReading(clock, firstMs, () => {
      // The new leader of a large cluster needs about two heartbeat periods to open the sessions of all nodes.
      const queueMs = Math.max(0, this.#periodMs - shortestOpenTimeoutMs);
      const longestMs = longestBusyMs * this.#timeoutFactor;
      const busyMs = remotes.list().length > 1 ? Math.min(timeoutMs + queueMs, longestMs) : longestMs;
      const leftMs = client.isReached?.() ? busyMs - firstMs : 0;
      if (leftMs > 0) attempt.timer = afterReading(clock, leftMs, giveUp);
      else giveUp();
    });
  }

  #onMessage(attempt: Attempt, message: WireSessionMessage): void {
    if (attempt.hasEnded) return;
    const { remotes, onManagers, onMessage } = this.#options;
    const managers = managersOf(message);
    // Ignore the list of managers until a session exists. Before that, it contains only the leader, which the error that follows names too.
    if (managers.length > 0 && (message.session_id || attempt.sessionId !== undefined)) {
      remotes.replace(managers);
      onManagers(managers);
    }
    if (message.session_id && attempt.sessionId !== message.session_id) {
      if (attempt.sessionId !== undefined) {
        this.#fail(attempt, new ShoalError('conflict', 'the manager sent a different session id'));
        return;
      }
      attempt.sessionId = message.session_id;
      this.#establish(attempt, message.session_id);
    }
    onMessage(message);
  }

  #establish(attempt: Attempt, sessionId: string): void {
    const { log, remotes, worker, reporter, streams } = this.#options;
    log.info({ manager: attempt.client.address }, 'session with the managers established');
    remotes.worked(attempt.client.address);
    this.#retryMs = firstRetryMs;
    this.#hints = 0;
    this.#unanswered = 0;
    this.#isRemoved = false;
    attempt.timer?.cancel();
    if (this.#unansweredSession) this.#end(this.#unansweredSession.attempt);
    this.#beat(attempt, sessionId);
    this.#assign(attempt, sessionId);
    // The new leader may lack the statuses that the previous leader received, so all statuses are reported again.
    for (const { id, status } of worker.statuses()) reporter.report(id, status);
    reporter.connect((updates) => attempt.client.updateTaskStatus(sessionId, updates));
    for (const stream of streams) stream.connect(attempt.client, attempt.managers);
  }

  #assign(attempt: Attempt, sessionId: string): void {
    const { worker, log } = this.#options;
    worker.restartAssignments();
    attempt.assignments = attempt.client.assignments(sessionId, {
      onMessage: (message) => {
        if (attempt.hasEnded || worker.apply(message)) return;
        log.warn({ manager: attempt.client.address }, 'an assignment message is missing: resyncing');
        attempt.assignments?.cancel();
        this.#assign(attempt, sessionId);
      },
      onEnd: (error) => this.#fail(attempt, error ?? new ShoalError('unavailable', reasonOfEnd(error))),
    });
  }

  #beat(attempt: Attempt, sessionId: string): void {
    if (attempt.hasEnded) return;
    const { clock, worker } = this.#options;
    const sentAtMs = clock.monotonicMs();
    const longestMs = longestAnswerMs * this.#timeoutFactor;
    const answerMs = Math.min(Math.max(this.#periodMs, shortestAnswerMs), longestMs);
    attempt.timer = afterReading(clock, answerMs, () => this.#onNoAnswer(attempt));
    attempt.client.heartbeat(sessionId, longestBusyMs * this.#timeoutFactor).then(
      (periodMs) => {
        if (attempt.hasEnded) return;
        attempt.timer?.cancel();
        this.#refusals = 0;
        this.#onAnswer(attempt);
        const nextMs = Math.max(periodMs, shortestPeriodMs);
        worker.recordContact(sentAtMs, nextMs);
        this.#periodMs = nextMs;
        this.#timeoutFactor = attempt.client.timeoutFactor ?? 1;
        attempt.timer = clock.after(batchedWaitMs(nextMs, clock.now()), () => this.#beat(attempt, sessionId));
      },
      (error: unknown) => this.#fail(attempt, error),
    );
  }

  /** Handles a silent manager, which may be dead or just busy, by asking another manager who the leader is. */
  #onNoAnswer(attempt: Attempt): void {
    if (attempt.hasEnded || this.#unansweredSession !== undefined) return;
    const { clock, log, remotes } = this.#options;
    const { address } = attempt.client;
    this.#reason = `${address} does not answer`;
    log.info(
      { manager: address },
      'the manager does not answer; the session is kept while this node asks the other managers who the leader is',
    );
    this.#unansweredSession = {
      attempt,
      keepUntilMs: clock.monotonicMs() + keepSessionMs * this.#timeoutFactor,
      askAgainMs: firstAskMs,
    };
    this.#attempt = undefined;
    remotes.failed(address);
    this.#open();
  }

  /** To be called when the session's manager has answered. */
  #onAnswer(attempt: Attempt): void {
    if (this.#unansweredSession?.attempt !== attempt) return;
    this.#unansweredSession = undefined;
    this.#cancelRetry();
    if (this.#attempt !== undefined) this.#end(this.#attempt);
    this.#attempt = attempt;
    this.#retryMs = firstRetryMs;
    this.#hints = 0;
    this.#unanswered = 0;
    this.#options.remotes.worked(attempt.client.address);
  }

  #fail(attempt: Attempt, error: unknown): void {
    if (attempt.hasEnded) return;
    const { remotes, log } = this.#options;
    const { address } = attempt.client;
    const wasEstablished = attempt.sessionId !== undefined;
    log.info({ manager: address, reason: messageOf(error) }, 'session with the managers ended');
    this.#end(attempt);
    if (!wasEstablished && isShoalError(error, 'not-found')) this.#isRemoved = true;
    if (isShoalError(error) && error.details.reason === noCertificate) this.#options.onCertificateRejected();
    if (isDuplicateNode(error) && ++this.#refusals === finalRefusal) this.#options.onDuplicate?.(error);
    const leader = isShoalError(error) ? error.details.leader : undefined;
    const unansweredSession = this.#unansweredSession;
    if (unansweredSession !== undefined && leader === unansweredSession.attempt.client.address) {
      this.#retryIn(unansweredSession.askAgainMs * (1 + this.#options.random.float()));
      unansweredSession.askAgainMs *= 2;
      return;
    }
    // This session was already marked as unanswered, and the search for another manager is still in progress.
    if (this.#attempt !== undefined || this.#retry !== undefined) {
      if (leader !== undefined) this.leaderHint(leader);
      return;
    }
    if (leader !== undefined && leader !== address && this.#hints < maxHintsInARow) {
      this.#hints += 1;
      remotes.hint(leader);
      this.#open();
      return;
    }
    // The leader is elected but not ready yet. Keep trying the same address for a while, because other managers would only redirect to it.
    if (leader === address && this.#retryMs < lastRetryMs / 2) remotes.hint(address);
    else if (!wasEstablished) remotes.failed(address);
    else if (!isStaleSession(error)) remotes.lostLeader(address, attempt.client.successor);
    this.#openLater(error);
  }

  #openLater(error: unknown): void {
    if (!this.#isRunning) return;
    this.#reason = messageOf(error);
    const waitMs = this.#retryMs * (1 + this.#options.random.float());
    this.#retryMs = backoffMs(1, this.#retryMs, (lastRetryMs * this.#timeoutFactor) / 2);
    this.#retryIn(waitMs);
  }

  #retryIn(waitMs: number): void {
    this.#retry = this.#options.clock.after(waitMs, () => {
      this.#retry = undefined;
      this.#hints = 0;
      this.#open();
    });
  }

  #cancelRetry(): void {
    this.#retry?.cancel();
    this.#retry = undefined;
  }

  #endAll(): void {
    for (const attempt of [this.#unansweredSession?.attempt, this.#attempt]) if (attempt) this.#end(attempt);
  }

  #end(attempt: Attempt): void {
    attempt.hasEnded = true;
    if (this.#attempt === attempt) this.#attempt = undefined;
    if (this.#unansweredSession?.attempt === attempt) this.#unansweredSession = undefined;
    attempt.timer?.cancel();
    if (attempt.sessionId !== undefined) {
      this.#options.reporter.connect(undefined);
      for (const stream of this.#options.streams) stream.disconnect();
    }
    attempt.assignments?.cancel();
    attempt.session?.cancel();
    attempt.client.close();
  }
}

/** Whether the error means that the manager is a healthy leader, but no longer has this session. */
function isStaleSession(error: unknown): boolean {
  return isShoalError(error) && ['not-found', 'invalid-argument', 'conflict'].includes(error.code);
}

function managersOf(message: WireSessionMessage): KnownManager[] {
  return (message.managers ?? []).flatMap(({ peer, weight }) =>
    peer?.addr ? { nodeId: peer.node_id ?? '', address: peer.addr, weight: Number(weight ?? 1) } : [],
  );
}

/**
 * Calls the timeout handler `action` after `delayMs`. After a stall, the event loop runs overdue timers before it reads from its
 * sockets, so `action` is postponed until the received data has been read.
 */
function afterReading(clock: Clock, delayMs: number, action: () => void): Timer {
  const dueMs = clock.monotonicMs() + delayMs;
  let timer = clock.after(delayMs, () => {
    if (clock.monotonicMs() - dueMs < lateMs) action();
    else timer = clock.after(readMs, action);
  });
  return { cancel: () => timer.cancel() };
}
