/**
 * The agent's client for the worker protocol, as an interface that can be simulated and a gRPC implementation. A client is one connection to one
 * manager, and does not retry.
 */
import type {
  ClientDuplexStream,
  ClientReadableStream,
  ClientWritableStream,
  Metadata,
  ServiceDefinition,
} from '@grpc/grpc-js';
import type { PublishLogsMessage } from '../proto/generated/docker/swarmkit/v1/PublishLogsMessage.ts';
import {
  type AnswerOf,
  loadPackage,
  type MethodsOf,
  type NodeIdentity,
  type RequestOf,
  type RpcChannel,
  type ServiceName,
} from '../proto/rpc/grpc.ts';
import {
  fromGrpcError,
  heartbeatStreamHeader,
  managerHeader,
  successorHeader,
} from '../proto/rpc/grpc-status.ts';
import { agentKeepalive } from '../proto/rpc/keepalive.ts';
import { managerChannel } from '../proto/rpc/manager-channel.ts';
import { millisecondsOf } from '../proto/rpc/wire-values.ts';
import { messageOf, type ShoalError } from '../proto/runtime/errors.ts';
import type { Clock } from '../proto/runtime/runtime.ts';
import { HeartbeatStream } from './heartbeat-stream.ts';
import type { WireAssignments, WireDescription, WireSessionMessage } from './message-conversion.ts';
import type { StatusUpdate } from './status-reporter.ts';

const reportTimeoutMs = 10_000;

export interface StreamHandlers<Message> {
  onMessage(message: Message): void;
  /** Called once when the stream ends, unless it was cancelled. `error` is undefined when the manager ended it normally. */
  onEnd(error: ShoalError | undefined): void;
}

export interface Stream {
  cancel(): void;
}

export interface SessionHandlers extends StreamHandlers<WireSessionMessage> {
  /** Called before the first message. */
  onManagerKind(kind: ManagerKind): void;
}

/** Whether the managers run Shoal or Docker Engine. */
export type ManagerKind = 'shoal' | 'docker';

/** A gRPC method of the managers, such as 'Usage/Watch'. */
export type MethodName = { [Name in ServiceName]: `${Name}/${keyof MethodsOf<Name> & string}` }[ServiceName];
type DefinitionOf<Method> = Method extends `${infer Service extends ServiceName}/${infer Name}`
  ? MethodsOf<Service>[Name & keyof MethodsOf<Service>]
  : never;
export type Sent<Method extends MethodName> = RequestOf<DefinitionOf<Method>>;
export type Received<Method extends MethodName> = AnswerOf<DefinitionOf<Method>>;

export interface DuplexStream<Message> extends Stream {
  send(message: Message): void;
}

/** A stream of log lines to a manager. */
export interface LogUpload {
  /** Resolves when more lines can be sent. Rejects when the manager has disconnected. */
  send(message: PublishLogsMessage): Promise<void>;
  /** Ends the stream. Resolves when the manager has received the whole stream. */
  close(): Promise<void>;
}

/** A connection to one manager. Errors are ShoalErrors. When another manager is the leader, `details.leader` names it. */
export interface DispatcherClient {
  readonly address: string;
  /** Whether the manager's host has accepted a connection. Absent when the transport can't tell. */
  isReached?(): boolean;
  /** The multiplier for timeouts of calls to managers, taken from the last heartbeat response. Defaults to 1. */
  readonly timeoutFactor?: number;
  /** The address of the most likely next leader, if the manager named one at the start of the session. */
  readonly successor?: string | undefined;
  session(description: WireDescription, handlers: SessionHandlers): Stream;
  /** Resolves with the milliseconds until the next heartbeat. */
  heartbeat(sessionId: string, timeoutMs: number): Promise<number>;
  updateTaskStatus(sessionId: string, updates: StatusUpdate[]): Promise<void>;
  assignments(sessionId: string, handlers: StreamHandlers<WireAssignments>): Stream;
  publishLogs(): LogUpload;
  /** Opens a stream. For server-streaming methods it sends an empty request. */
  openStream<Method extends MethodName>(
    method: Method,
    handlers: StreamHandlers<Received<Method>>,
  ): DuplexStream<Sent<Method>>;
  /** Calls any unary method; rejects with 'not-supported' when the manager lacks it. */
  readonly call: RpcChannel['call'];
  close(): void;
}

export type ConnectDispatcher = (address: string, identity: NodeIdentity) => DispatcherClient;

/** Connects over gRPC, with TLS and the node's certificate. */
export function grpcDispatcher(clock: Clock): ConnectDispatcher {
  return (address, identity) =>
    new GrpcDispatcherClient(managerChannel(address, identity, agentKeepalive), clock);
}

class GrpcDispatcherClient implements DispatcherClient {
  readonly address: string;
  readonly #channel: RpcChannel;
  readonly #clock: Clock;
  successor: string | undefined;
  #offersHeartbeatStream = false;
  #heartbeats: HeartbeatStream | undefined;

  constructor(channel: RpcChannel, clock: Clock) {
    this.address = channel.address;
    this.#channel = channel;
    this.#clock = clock;
  }

  get timeoutFactor(): number {
    return this.#heartbeats?.timeoutFactor ?? 1;
  }

  isReached(): boolean {
    return this.#channel.isReached();
  }

  session(description: WireDescription, handlers: SessionHandlers): Stream {
    const call = this.#channel.client('Dispatcher').Session({ description });
    call.on('metadata', (head: Metadata) => {
      this.#offersHeartbeatStream = head.get(heartbeatStreamHeader).length > 0;
      this.successor = head.get(successorHeader)[0]?.toString();
      handlers.onManagerKind(head.get(managerHeader).length > 0 ? 'shoal' : 'docker');
    });
    return follow(call, handlers);
  }

  async heartbeat(sessionId: string, timeoutMs: number): Promise<number> {
    if (this.#offersHeartbeatStream) {
      this.#heartbeats ??= new HeartbeatStream(this.#channel, this.#clock);
      return this.#heartbeats.send(sessionId, timeoutMs);
    }
    const deadline = this.#clock.now() + timeoutMs;
    const answer = await this.call('Dispatcher', 'Heartbeat', { session_id: sessionId }, { deadline });
    return millisecondsOf(answer.period);
  }

  async updateTaskStatus(sessionId: string, updates: StatusUpdate[]): Promise<void> {
    const deadline = this.#clock.now() + reportTimeoutMs;
    await this.call('Dispatcher', 'UpdateTaskStatus', { session_id: sessionId, updates }, { deadline });
  }

  assignments(sessionId: string, handlers: StreamHandlers<WireAssignments>): Stream {
    return follow(this.#channel.client('Dispatcher').Assignments({ session_id: sessionId }), handlers);
  }

  publishLogs(): LogUpload {
    let failure: ShoalError | undefined;
    const { promise: finished, resolve: finish } = Promise.withResolvers<void>();
    const call: ClientWritableStream<PublishLogsMessage> = this.#channel
      .client('LogBroker')
      .PublishLogs((error) => {
        if (error) failure = fromGrpcError(error);
        finish();
      });
    call.on('error', (error) => {
      failure ??= fromGrpcError(error);
    });
    return {
      async send(message) {
        if (failure !== undefined) throw failure;
        if (call.write(message)) return;
        await Promise.race([new Promise((resolve) => call.once('drain', resolve)), finished]);
        if (failure !== undefined) throw failure;
      },
      async close() {
        call.end();
        await finished;
        if (failure !== undefined) throw failure;
      },
    };
  }

  openStream<Method extends MethodName>(
    method: Method,
    handlers: StreamHandlers<Received<Method>>,
  ): DuplexStream<Sent<Method>> {
    type Call = ClientDuplexStream<Sent<Method>, Received<Method>>;
    const [service, name] = method.split('/') as [ServiceName, string];
    const client = this.#channel.client(service) as unknown as Record<string, (request?: object) => Call>;
    const { requestStream } = (loadPackage()[service].service as ServiceDefinition)[name]!;
    const call = requestStream ? client[name]!() : client[name]!({});
    return { ...follow(call, handlers), send: (message) => void call.write(message) };
  }

  readonly call: RpcChannel['call'] = (...parameters) => this.#channel.call(...parameters);

  close(): void {
    this.#heartbeats?.close();
    this.#channel.close();
  }
}

/** Forwards a server stream to `handlers` until it ends or is cancelled; later messages are dropped. */
function follow<Message>(call: ClientReadableStream<Message>, handlers: StreamHandlers<Message>): Stream {
  let hasEnded = false;
  const end = (error: ShoalError | undefined): void => {
    if (hasEnded) return;
    hasEnded = true;
    handlers.onEnd(error);
  };
  call.on('data', (message) => {
    if (!hasEnded) handlers.onMessage(message);
  });
  call.on('error', (error) => end(fromGrpcError(error)));
  call.on('end', () => end(undefined));
  return {
    cancel() {
      hasEnded = true;
      call.cancel();
    },
  };
}

/** Returns a message that says why a stream ended. */
export function reasonOfEnd(error: ShoalError | undefined): string {
  return error === undefined ? 'the manager ended the stream' : messageOf(error);
}
