/**
 * The agent's side of shoal.v1.Exec/Carry. Each command gets its own connection, which goes to the same manager as the user's client. This file does not
 * retry and keeps no state.
 *
 * gRPC copies each byte of a command's stream three to four times in an agent and twice in a manager. A much higher throughput would need a dedicated
 * link, like the link between managers (proto/rpc/link.ts).
 */
import type { ExecOrder__Output as ExecOrder } from '../../proto/generated/shoal/v1/ExecOrder.ts';
import type { ExecReport } from '../../proto/generated/shoal/v1/ExecReport.ts';
import { waitForDrain } from '../../proto/rpc/backpressure.ts';
import type { NodeIdentity } from '../../proto/rpc/grpc.ts';
import { managerChannel } from '../../proto/rpc/manager-channel.ts';
import { isShoalError, messageOf } from '../../proto/runtime/errors.ts';

/** Yields the manager's instructions, and ends when the manager closes the connection. */
export interface ExecStream extends AsyncIterable<ExecOrder> {
  /** Resolves when more can be sent, or the manager is gone. */
  send(report: ExecReport): Promise<void>;
  close(): void;
}

/** These timeouts are longer than usual, so that on a busy machine a terminal pauses instead of losing its command. */
const keepalive = { timeMs: 10_000, timeoutMs: 10_000 };

/** Connects over gRPC, with TLS and the node's certificate. */
export function openExecStream(address: string, identity: NodeIdentity): ExecStream {
  const channel = managerChannel(address, identity, keepalive);
  const call = channel.client('Exec').Carry();
  let hasEnded = false;
  const onEnded = (): void => {
    hasEnded = true;
  };
  call.on('error', onEnded);
  call.on('close', onEnded);
  // The "status" event fires whichever side ends the call, and only after all written reports were sent.
  call.once('status', () => channel.close());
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
