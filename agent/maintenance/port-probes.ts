/**
 * Tests whether ports are reachable between hosts. A TCP probe opens a connection. UDP probes get no answer, because the kernel owns those ports.
 * Instead, the receiver counts UDP probes in a temporary nftables chain that runs after the chains of the host's firewall.
 * Another chain records their sources before the firewall, which tells a closed firewall from a router that forwards nothing.
 */

import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { connect, isIPv6 } from 'node:net';
import type { HostResponse } from '../../proto/generated/shoal/v1/HostResponse.ts';
import type { PortProbe } from '../../proto/generated/shoal/v1/PortProbe.ts';
import { type Clock, delay, type Timer, within } from '../../proto/runtime/runtime.ts';
import type { Kernel } from '../network/kernel/kernel.ts';
import { isPortProbe, portProbeBytes } from '../network/nftables/ruleset.ts';

const connectTimeoutMs = 4_000;
/** Each probe sends several datagrams, so that packet loss is not mistaken for a firewall. */
const datagramsPerProbe = 4;
const datagramGapMs = 150;
/** Counting stops after this time, in case the leader never asks for the result. */
const countForMs = 300_000;
const table = 'inet shoal_probes';
/** These commands succeed whether or not the table exists. */
const removeTable = [`add table ${table}`, `delete table ${table}`];
/** The token is at the end of the datagram. It is preceded by zeros, so that the probe is not a valid vxlan or WireGuard packet. */
const tokenOffset = portProbeBytes - 4;
const tokenField = `@th,${8 * (8 + tokenOffset)},32`;

/** Sends the probes, and resolves with the tokens of the probes that connected. UDP probes are sent from `local` unless it is empty. */
export async function sendProbes(
  probes: readonly PortProbe[],
  local: string,
  clock: Clock,
): Promise<number[]> {
  const connected: number[] = [];
  await Promise.all(
    probes.map(async (probe) => {
      if (probe.protocol === 'udp') await sendDatagrams(probe, local, clock);
      else if (await connects(probe, clock)) connected.push(probe.token ?? 0);
    }),
  );
  return connected;
}

async function connects({ address = '', port = 0 }: PortProbe, clock: Clock): Promise<boolean> {
  const socket = connect({ host: address, port });
  const connected = await within(clock, connectTimeoutMs, once(socket, 'connect')).catch(() => undefined);
  socket.destroy();
  return connected !== undefined;
}

async function sendDatagrams(
  { address = '', port = 0, token = 0 }: PortProbe,
  local: string,
  clock: Clock,
): Promise<void> {
  const datagram = Buffer.alloc(portProbeBytes);
  datagram.writeUInt32BE(token, tokenOffset);
  const socket = createSocket(isIPv6(address) ? 'udp6' : 'udp4');
  try {
    const isBound = once(socket, 'listening');
    socket.bind(0, local || undefined);
    await isBound;
    for (let sent = 0; sent < datagramsPerProbe; sent += 1) {
      // Sending fails when this host's firewall drops the datagram. Ignore the error, because the receiver will report the probe as missing.
      socket.send(datagram, port, address, () => {});
      await delay(clock, datagramGapMs);
    }
  } finally {
    socket.close();
  }
}

export class ProbeCounter {
  readonly #kernel: Kernel;
  readonly #clock: Clock;
  /** This timer is set while the nftables table for probes exists. */
  #timer: Timer | undefined;

  constructor(kernel: Kernel, clock: Clock) {
    this.#kernel = kernel;
    this.#clock = clock;
  }

  async expect(probes: readonly PortProbe[]): Promise<void> {
    this.#timer?.cancel();
    this.#timer = this.#clock.after(countForMs, () => void this.stop());
    await this.#kernel.nft([
      ...removeTable,
      `add table ${table}`,
      `add chain ${table} arrived { type filter hook input priority 1000000; policy accept; }`,
      `add chain ${table} seen { type filter hook prerouting priority -1000; policy accept; }`,
      ...probes.flatMap(({ address = '', port, token = 0 }) => {
        const isProbe = `udp dport ${port} ${isPortProbe} ${tokenField} ${token}`;
        const [type, family] = isIPv6(address) ? ['ipv6_addr', 'ip6'] : ['ipv4_addr', 'ip'];
        return [
          `add rule ${table} arrived ${isProbe} counter drop comment "${token}"`,
          `add set ${table} source${token} { type ${type}; flags dynamic; size 4; }`,
          `add rule ${table} seen ${isProbe} add @source${token} { ${family} saddr }`,
        ];
      }),
    ]);
  }

  /** Stops counting. Resolves with the tokens of the probes that have passed the firewall, and the sources of all probes that reached the host. */
  async collect(): Promise<Pick<HostResponse, 'arrived_probes' | 'probe_sources'>> {
    const listing = await this.#kernel
      .run('nft', ['list', 'table', ...table.split(' ')])
      .finally(() => this.stop());
    const sources = listing.matchAll(/set source(\d+) \{[^}]*elements = \{ ([\da-f.:]+)/g);
    return {
      arrived_probes: [...listing.matchAll(/packets [1-9].* comment "(\d+)"/g)].map(([, token]) =>
        Number(token),
      ),
      probe_sources: [...sources].map(([, token, address = '']) => ({ token: Number(token), address })),
    };
  }

  async stop(): Promise<void> {
    if (!this.#timer) return;
    this.#timer.cancel();
    this.#timer = undefined;
    // A leftover table affects only probes, and the next check replaces it.
    await this.#kernel.nft(removeTable).catch(() => {});
  }
}
