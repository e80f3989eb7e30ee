/**
 * Keeps one stream to the manager of the agent's session open. In: the start and end of each session. Out: the
 * manager's messages, to the handlers. A stream that ends while the session lasts is opened again with back-off.
 */
import { isShoalError, messageOf } from '../proto/runtime/errors.ts';
import type { Clock, Log, Timer } from '../proto/runtime/runtime.ts';
import {
  type DispatcherClient,
  type DuplexStream,
  type ManagerKind,
  type MethodName,
  type Received,
  reasonOfEnd,
  type Sent,
} from './dispatcher-client.ts';

/** The waits need no jitter: when a manager fails for many nodes, their sessions end too, and those have jitter. */
const firstRetryMs = 1_000;
const longestRetryMs = 8_000;

/** One opening of the stream. */
export interface Connection<Method extends MethodName> {
  /** For other calls to the same manager. */
  readonly client: DispatcherClient;
  /** Drops the message once this connection is closed, so a late response never reaches another manager. */
  send(message: Sent<Method>): void;
}

export interface ReconnectingStreamHandlers<Method extends MethodName> {
  /** Whether managers of a Docker Swarm have the method too. */
  readonly worksWithDocker?: boolean;
  onOpen?(connection: Connection<Method>): void;
  /** When it throws or rejects, the stream is opened again, so that the manager sends its state anew. */
  onMessage(message: Received<Method>, connection: Connection<Method>): unknown;
  /** Called once for each connection, whichever side closed it. */
  onClose?(): void;
  onSessionEnd?(): void;
  onAgentStop?(): void;
}

/** A stream as the session and the agent see it. */
export type AgentStream = Pick<ReconnectingStream<MethodName>, 'connect' | 'disconnect' | 'stop'>;

export class ReconnectingStream<Method extends MethodName> {
  readonly #method: Method;
  readonly #clock: Clock;
  readonly #log: Log;
  readonly #handlers: ReconnectingStreamHandlers<Method>;
  #connection: Connection<Method> | undefined;
  #call: DuplexStream<Sent<Method>> | undefined;
  #retry: Timer | undefined;

  constructor(
    method: Method,
    { clock, log }: { readonly clock: Clock; readonly log: Log },
    handlers: ReconnectingStreamHandlers<Method>,
  ) {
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
    if (managers === 'shoal' || this.#handlers.worksWithDocker) this.#open(client, firstRetryMs);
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

  /** `retryMs` is the wait that follows if this attempt fails soon. */
  #open(client: DispatcherClient, retryMs: number): void {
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
      // A message does not reset the back-off, because it may be what makes the stream fail each time.
      const waitMs = this.#clock.monotonicMs() - openedMs >= longestRetryMs ? firstRetryMs : retryMs;
      this.#retry = this.#clock.after(waitMs, () => this.#open(client, Math.min(waitMs * 2, longestRetryMs)));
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
          // An older manager lacks the method. It can't be upgraded without ending the session.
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
