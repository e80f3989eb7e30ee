/**
 * The protocol between the agent and the DNS process: lines of JSON over a local socket. `hello` and `end`
 * must stay the same in all versions, because a process of another version is replaced by means of them.
 */
import type { Socket } from 'node:net';
import { createInterface } from 'node:readline';
import type { EndpointsUpdate } from '../../../proto/generated/shoal/v1/EndpointsUpdate.ts';
import type { DesiredDataPlane } from '../desired-state.ts';
import type { ContainerKind, LocalContainer } from './dns-zone.ts';

/**
 * The last release that changed the DNS process, its code or its messages. Set it with each such change. An agent
 * replaces only a process of another version, because queries fail for a moment meanwhile.
 */
export const dnsProcessVersion = '0.3.0';

/** What the agent sends. Each message but `end` gets the response `done` with the same id. */
export type SupervisorMessage =
  /** Answer from this state from now on. */
  | { readonly kind: 'state'; readonly id: number; readonly desired: DesiredDataPlane }
  /** As `state`: the previous state with this update applied. */
  | { readonly kind: 'update'; readonly id: number; readonly update: EndpointsUpdate }
  /** Replace this node's containers of one kind. */
  | {
      readonly kind: 'containers';
      readonly id: number;
      readonly of: ContainerKind;
      readonly containers: readonly LocalContainer[];
    }
  /** Listen on the addresses of these networks, whose bridges should exist; `done` lists those that can't be opened. */
  | { readonly kind: 'listen'; readonly id: number; readonly networks: DesiredDataPlane['networks'] }
  /** Close everything and exit; the connection closes when that is done. */
  | { readonly kind: 'end' };

/** What the DNS process sends. */
export type ProcessMessage =
  /** The first message. */
  | { readonly kind: 'hello'; readonly version: string; readonly pid: number }
  | { readonly kind: 'done'; readonly id: number; readonly problems: readonly string[] }
  | { readonly kind: 'warn'; readonly fields: Record<string, unknown>; readonly message: string };

export function sendLine(socket: Socket, message: SupervisorMessage | ProcessMessage): void {
  if (socket.writable) socket.write(`${JSON.stringify(message)}\n`);
}

/** Calls `onMessage` with each message from `socket`. Invalid JSON closes the connection. */
export function onLines<Message extends SupervisorMessage | ProcessMessage>(
  socket: Socket,
  onMessage: (message: Message) => void,
): void {
  const lines = createInterface({ input: socket });
  // The interface repeats its input's errors. They close the connection; without a listener they would end
  // the program.
  lines.on('error', () => socket.destroy());
  lines.on('line', (line) => {
    let message: Message;
    try {
      message = JSON.parse(line) as Message;
    } catch {
      socket.destroy();
      return;
    }
    onMessage(message);
  });
}
