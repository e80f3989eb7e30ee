/**
 * Keeps one stream open to the manager that holds the agent's session. In: the start and end of each session. Out: the manager's
 * messages, which go to the handlers. A stream that ends during a session is reopened with back-off.
 */

import { backoffMs } from '../proto/runtime/backoff.ts';
import { isShoalError, messageOf } from '../proto/runtime/errors.ts';
import type { Clock, ClockAndLog, Log, Timer } from '../proto/runtime/runtime.ts';
import {
  type DispatcherClient,
  type DuplexStream,
  type ManagerKind,
  type MethodName,
  type Received,
  reasonOfEnd,
  type Sent,
} from './dispatcher-client.ts';

/** The retry delays need no jitter. When a manager fails for many nodes, their sessions end too, and session retries have jitter. */
const firstRetryMs = 1_000;
const longestRetryMs = 8_000;

/** One connection of the stream, from when it opens until it closes. */
export interface Connection<Method extends MethodName> {
  /** The client for other calls to the same manager. */
  readonly client: DispatcherClient;
  /** Sends a message, or drops it if this connection is closed, so that a late response never reaches another manager. */
  send(message: Sent<Method>): void;
}

export interface ReconnectingStreamHandlers<Method extends MethodName> {
  /** Whether Docker Swarm managers also implement the method. */
  readonly worksWithDocker?: boolean;
  onOpen?(connection: Connection<Method>): void;
  /** If this handler throws or rejects, the stream is reopened so that the manager resends its state. */
  onMessage(message: Received<Method>, connection: Connection<Method>): unknown;
  /** Called once for each connection, whichever side closed it. */
  onClose?(): void;
  onSessionEnd?(): void;
  onAgentStop?(): void;
}

/** The part of a stream's interface that the session and the agent use. */
export type AgentStream = Pick<ReconnectingStream<MethodName>, 'connect' | 'disconnect' | 'stop'>;

export class ReconnectingStream<Method extends MethodName> {
  readonly #method: Method;
  readonly #clock: Clock;
  readonly #log: Log;
  readonly #handlers: ReconnectingStreamHandlers<Method>;
  #connection: Connection<Method> | undefined;
  #call: DuplexStream<Sent<Method>> | undefined;
  #retry: Timer | undefined;

  constructor(method: Method, { clock, log }: ClockAndLog, handlers: ReconnectingStreamHandlers<Method>) {
    this.#method = method;
    this.#clock = clock;
    this.#log = log;
    this.#handlers = handlers;
  }

  /** Undefined while the stream is not open. */
  get connection(): Connection<Method> | undefined {
    return this.#connection;
  }

  /** To be called when a session is established. */
  connect(client: DispatcherClient, managers: ManagerKind | undefined): void {
    this.#close();
    if (managers === 'shoal' || this.#handlers.worksWithDocker) this.#open(client, 0);
  }

  /** To be called when the session has ended. No message is delivered and no timer runs afterwards. */
  disconnect(): void {
    this.#close();
    this.#handlers.onSessionEnd?.();
  }

  stop(): void {
    this.disconnect();
    this.#handlers.onAgentStop?.();
  }

  /** `failures` counts the consecutive attempts that failed quickly. */
  #open(client: DispatcherClient, failures: number): void {
    const openedMs = this.#clock.monotonicMs();
    const isCurrent = (): boolean => this.#connection === connection;
    const connection: Connection<Method> = {
      client,
      send: (message) => {
        if (isCurrent()) this.#call?.send(message);
      },
    };
    const reopen = (): void => {
      if (!isCurrent()) return;
      this.#close();
      // Don't reset the back-off when a message arrives, because that same message may make the stream fail each time.
      const waits = this.#clock.monotonicMs() - openedMs >= longestRetryMs ? 0 : failures;
      const waitMs = backoffMs(waits, firstRetryMs, longestRetryMs);
      this.#retry = this.#clock.after(waitMs, () => this.#open(client, waits + 1));
    };
    const guarded = async (work: () => unknown): Promise<void> => {
      try {
        if (isCurrent()) await work();
      } catch (error) {
        this.#log.error(
          { stream: this.#method, reason: messageOf(error) },
          'a stream to the manager failed on this node',
        );
        reopen();
      }
    };
    this.#connection = connection;
    void guarded(() => {
      this.#call = client.openStream(this.#method, {
        onMessage: (message) => void guarded(() => this.#handlers.onMessage(message, connection)),
        onEnd: (error) => {
          if (!isCurrent()) return;
          this.#log.debug(
            { stream: this.#method, reason: reasonOfEnd(error) },
            'a stream to the manager ended',
          );
          // Docker's managers and the previous release may lack the method. Don't retry: an upgrade of the manager would start a new session anyway.
          if (isShoalError(error, 'not-supported')) this.#close();
          else reopen();
        },
      });
      if (isCurrent()) this.#handlers.onOpen?.(connection);
    });
  }

  #close(): void {
    this.#retry?.cancel();
    if (this.#connection === undefined) return;
    this.#connection = undefined;
    this.#call?.cancel();
    this.#call = undefined;
    this.#handlers.onClose?.();
  }
}
