/**
 * Timeouts of conntrack entries for connections that our rules sent on. Pure. They are shorter than the
 * host's for:
 *
 * - Connections that got no answer. The client retries after a second and must then be sent to another task,
 *   because this one may have stopped or its node may be lost.
 * - Connections that have ended. When a container ends, the engine lists its conntrack entries and then
 *   deletes them by their addresses and ports. That also deleted entries of new connections that a client had
 *   opened from the same port in between, whatever their destination. A connection can still be lost this way
 *   when it ends within the last second of its container and its client takes the same port again while the
 *   engine goes through its list.
 * - The vxlan packets themselves. Each connection inside them has its own source port and would be tracked
 *   for half a minute: tens of thousands of entries that nobody needs and that slow down every search.
 */
import type { NftObject } from './nft-objects.ts';
/** Seconds by nft's name of a connection's state. */
export type TcpTimeouts = ReadonlyMap<string, number>;

const shortTimeouts: TcpTimeouts = new Map([
  ['syn_sent', 1],
  ['time_wait', 1],
  ['close', 1],
]);

/**
 * The timeout objects, and the rule statements that apply them to a new connection; empty where the kernel
 * does not support them.
 */
export interface Timeouts {
  readonly collections: readonly (readonly [string, NftObject])[];
  readonly tcp: readonly string[];
  readonly vxlan: readonly string[];
}

/** `hostTimeouts`: those of the host; undefined: the kernel does not support others. */
export function timeoutsOf(hostTimeouts: TcpTimeouts | undefined): Timeouts {
  if (hostTimeouts === undefined) return { collections: [], tcp: [], vxlan: [] };
  const states = new Map([...hostTimeouts, ...shortTimeouts]);
  // The name contains the values, because an existing timeout object can't be changed.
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
