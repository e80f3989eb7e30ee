/**
 * The protocol between the agent and the DNS process: lines of JSON over a local socket. `hello` and `end` must stay the same in
 * all versions, because the agent uses them to replace a process of another version.
 */
import type { Socket } from 'node:net';
import { createInterface } from 'node:readline';
import type { EndpointsUpdate } from '../../../proto/generated/shoal/v1/EndpointsUpdate.ts';
import type { DesiredDataPlane } from '../desired-state.ts';
import type { ContainerKind, LocalContainer } from './dns-zone.ts';

/**
 * Raise this number with each change to the behaviour or the messages of the DNS process. An agent replaces the DNS process only
 * when this version differs, because queries fail briefly during the replacement.
 */
export const dnsProcessVersion = '4';

/** The messages that the agent sends. Each message except `end` gets a `done` response with the same id. */
export type SupervisorMessage =
  /** Replace the state that is used to answer queries. */
  | { readonly kind: 'state'; readonly id: number; readonly desired: DesiredDataPlane }
  /** Apply this update to the previous state, and answer from the result. */
  | { readonly kind: 'update'; readonly id: number; readonly update: EndpointsUpdate }
  /** Replace the list of this node's containers of the given kind. */
  | {
      readonly kind: 'containers';
      readonly id: number;
      readonly of: ContainerKind;
      readonly containers: readonly LocalContainer[];
    }
  /** Listen on the addresses of these networks, whose bridges should exist. `done` lists the addresses that can't be opened. */
  | { readonly kind: 'listen'; readonly id: number; readonly networks: DesiredDataPlane['networks'] }
  /** Close all sockets and exit. The control connection closes last. */
  | { readonly kind: 'end' };

/** The messages that the DNS process sends. */
export type ProcessMessage =
  /** The first message on each connection. */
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
  // readline re-emits the socket's errors. Without a listener they would crash the program.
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
