/**
 * The agent's side of shoal.v1.Exec/Carry. Each command gets a stream to the same manager as the user's client. The streams don't use the connection of
 * the agent's session, because commands outlast a change of leader. This file does not retry.
 *
 * gRPC copies each byte of a command's stream three to four times in an agent and twice in a manager. A much higher throughput would need a dedicated
 * link, like the link between managers (proto/rpc/link.ts).
 */
import { status } from '@grpc/grpc-js';
import type { ExecOrder__Output as ExecOrder } from '../../proto/generated/shoal/v1/ExecOrder.ts';
import type { ExecReport } from '../../proto/generated/shoal/v1/ExecReport.ts';
import { waitForDrain } from '../../proto/rpc/backpressure.ts';
import type { NodeIdentity, RpcChannel } from '../../proto/rpc/grpc.ts';
import { managerChannel } from '../../proto/rpc/manager-channel.ts';
import { isShoalError, messageOf } from '../../proto/runtime/errors.ts';
import type { Clock, Timer } from '../../proto/runtime/runtime.ts';

/** Yields the manager's instructions, and ends when the manager closes the connection. */
export interface ExecStream extends AsyncIterable<ExecOrder> {
  /** Resolves when more can be sent, or the manager is gone. */
  send(report: ExecReport): Promise<void>;
  close(): void;
}

/** These timeouts are longer than usual, so that on a busy machine a terminal pauses instead of losing its command. */
const keepalive = { timeMs: 10_000, timeoutMs: 10_000 };

/**
 * For this long, a new connection also takes further commands, so that `compose top` needs no TLS handshake for each container. An older connection
 * might lead to a host that has restarted since.
 */
const sharedForMs = 2_000;

interface Connection {
  readonly channel: RpcChannel;
  /** Runs while the connection takes further commands. */
  readonly timer: Timer;
  streams: number;
}

/** Connects to managers over gRPC, with TLS and the node's certificate. A connection closes when it is no longer shared and has no stream. */
export class ExecConnections {
  readonly #clock: Clock;
  /** By the manager's address. */
  readonly #shared = new Map<string, Connection>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  open(address: string, identity: NodeIdentity): ExecStream {
    const connection = this.#shared.get(address) ?? this.#connect(address, identity);
    connection.streams += 1;
    return carry(connection.channel, (hasFailed) => {
      connection.streams -= 1;
      if (hasFailed || this.#shared.get(address) !== connection) this.#stopSharing(connection);
    });
  }

  stop(): void {
    for (const connection of this.#shared.values()) this.#stopSharing(connection);
  }

  #connect(address: string, identity: NodeIdentity): Connection {
    const connection: Connection = {
      channel: managerChannel(address, identity, keepalive),
      timer: this.#clock.after(sharedForMs, () => this.#stopSharing(connection)),
      streams: 0,
    };
    this.#shared.set(address, connection);
    return connection;
  }

  #stopSharing(connection: Connection): void {
    const { channel, timer, streams } = connection;
    timer.cancel();
    if (this.#shared.get(channel.address) === connection) this.#shared.delete(channel.address);
    if (streams === 0) channel.close();
  }
}

function carry(channel: RpcChannel, onStatus: (hasFailed: boolean) => void): ExecStream {
  const call = channel.client('Exec').Carry();
  let hasEnded = false;
  const onEnded = (): void => {
    hasEnded = true;
  };
  call.on('error', onEnded);
  call.on('close', onEnded);
  // The "status" event fires whichever side ends the call, and only after all written reports were sent.
  call.once('status', ({ code }) => onStatus(code !== status.OK));
  return {
    async send(report) {
      if (hasEnded || call.write(report)) return;
      await waitForDrain(call);
    },
    async *[Symbol.asyncIterator]() {
      for await (const order of call) yield order as ExecOrder;
    },
    close: () => void call.end(),
  };
}

export function failureReport(error: unknown): ExecReport {
  const code = isShoalError(error) ? error.code : 'internal';
  return { failure: { code, message: messageOf(error) } };
}
