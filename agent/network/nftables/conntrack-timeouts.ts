/**
 * Conntrack timeouts for connections that our rules forwarded. Pure. They are shorter than the host's timeouts for:
 *
 * - Connections that got no answer. The client retries after a second and must then reach another task, because the first task
 * may have stopped or its node may be lost.
 * - Closed connections. When a container exits, the engine lists its conntrack entries and then deletes them by address and port.
 * That also deletes the entry of any new connection that a client has meanwhile opened from the same port, whatever its
 * destination. This can still happen when a connection closes in its container's last second and the client reuses the port while
 * the engine works through its list.
 * - The vxlan packets themselves. Each connection inside them has its own source port and would be tracked for half a minute.
 * That would add tens of thousands of useless entries and slow down every search.
 *
 * The timeout is longer for half-closed connections, on which a client still waits for its answer. Without the entry, that answer would not find the client.
 */
import type { NftObject } from './nft-objects.ts';
/** nft's name of a TCP state → its timeout in seconds. */
export type TcpTimeouts = ReadonlyMap<string, number>;

const shortTimeouts: TcpTimeouts = new Map([
  ['syn_sent', 1],
  ['time_wait', 1],
  ['close', 1],
]);

/** The kernel's default is a minute. A much longer time would fill the table, because clients on the internet often vanish without closing their side. */
const halfClosedSeconds = 3_600;

/** The timeout objects, and the rule statements that apply them to a new connection. Empty if the kernel lacks support. */
export interface Timeouts {
  readonly collections: readonly (readonly [string, NftObject])[];
  readonly tcp: readonly string[];
  readonly vxlan: readonly string[];
}

/** `hostTimeouts` are the host's timeouts, or undefined when the kernel does not support custom timeouts. */
export function timeoutsOf(hostTimeouts: TcpTimeouts | undefined): Timeouts {
  if (hostTimeouts === undefined) return { collections: [], tcp: [], vxlan: [] };
  const states = new Map([...hostTimeouts, ...shortTimeouts]);
  states.set('close_wait', Math.max(states.get('close_wait') ?? 0, halfClosedSeconds));
  // The object's name includes the timeout values, because an existing timeout object can't be changed.
  const name = `tcp_${[...states.values()].join('_')}`;
  const policy = [...states].map(([state, seconds]) => `${state} : ${seconds}`).join(', ');
  const timeoutObject = (words: string): NftObject => ({
    kind: 'ct timeout',
    type: words,
    elements: new Map(),
  });
  return {
    collections: [
      [name, timeoutObject(`protocol tcp; policy = { ${policy} }`)],
      ['shoal_vxlan', timeoutObject('protocol udp; policy = { unreplied : 1, replied : 1 }')],
    ],
    tcp: [`ct timeout set "${name}"`],
    vxlan: ['ct timeout set "shoal_vxlan"'],
  };
}
