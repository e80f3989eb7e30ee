/** Sends single packets from the host, and waits for the answers. No program in a task sees them, and no process is started. */
import { createSocket } from 'node:dgram';
import { readFileSync } from 'node:fs';
import packet from 'dns-packet';
import { type Clock, within } from '../../proto/runtime/runtime.ts';
import { isIpv6 } from '../../proto/syntax/ip-address.ts';
import { discardPort, staysSilent } from '../network/task-watch.ts';
import type { ProbeTarget } from './probe-targets.ts';

/** A lost packet is sent again after this time. Kernels limit their ICMP errors to a burst of six. */
const resendMs = 500;
const sends = 3;
const headerBytes = 28;
/** The flag of a resolved entry in /proc/net/arp. */
const completeFlag = 0x2;

/** With `unresolved`, the task doesn't even answer ARP, which no firewall of its own would prevent. */
export type Reach = 'answers' | 'loses-large-packets' | 'silent' | 'unresolved';

/** The task's kernel answers a datagram for a closed port with an ICMP error. */
export async function probeTask(target: ProbeTarget, clock: Clock): Promise<Reach> {
  const send = async (bytes: number, times: number) =>
    (await exchange({ ...target, port: discardPort, payload: Buffer.alloc(bytes), times }, clock)) !==
    'silent';
  const fullSize = target.packetBytes - headerBytes;
  if (await send(fullSize, 1)) return 'answers';
  const [large, small, isTcpSilent] = await Promise.all([
    send(fullSize, sends),
    send(0, sends),
    staysSilent(target, clock),
  ]);
  if (large) return 'answers';
  if (small) return 'loses-large-packets';
  // Only ICMP is filtered then, so the size can't be tested.
  if (!isTcpSilent) return 'answers';
  return isResolved(target.address) ? 'silent' : 'unresolved';
}

/** Whether a DNS server gives any response, even an error. */
export async function answersQuery(
  server: { readonly address: string; readonly port: number },
  question: packet.Question,
  clock: Clock,
): Promise<boolean> {
  const payload = packet.encode({ type: 'query', flags: packet.RECURSION_DESIRED, questions: [question] });
  return (await exchange({ ...server, payload, times: sends }, clock)) === 'answered';
}

interface Datagram {
  readonly address: string;
  readonly port: number;
  readonly source?: string;
  readonly payload: Buffer;
  readonly times: number;
}

type Response = 'answered' | 'refused' | 'silent';

async function exchange(
  { address, port, source, payload, times }: Datagram,
  clock: Clock,
): Promise<Response> {
  const socket = createSocket(isIpv6(address) ? 'udp6' : 'udp4').unref();
  let isOpen = true;
  let isConnected = false;
  const send = () =>
    isOpen && isConnected && socket.send(payload, (error) => error && socket.emit('error', error));
  const response = new Promise<Response>((resolve) => {
    socket.on('message', () => resolve('answered'));
    // With EMSGSIZE, a router has announced a smaller MTU, and TCP adapts to that. With EPERM, the host's firewall forbids the
    // probe, which says nothing about the packets of tasks.
    socket.on('error', ({ code }: NodeJS.ErrnoException) => {
      if (code === 'ECONNREFUSED' || code === 'EMSGSIZE' || code === 'EPERM') resolve('refused');
    });
  });
  socket.once('connect', () => {
    isConnected = true;
    send();
  });
  socket.bind(0, source, () => socket.connect(port, address));
  try {
    for (let sent = 1; ; sent += 1) {
      // The answer may have arrived while this process was busy.
      const result = (await within(clock, resendMs, response)) ?? (await within(clock, 0, response));
      if (result || sent === times) return result ?? 'silent';
      send();
    }
  } finally {
    isOpen = false;
    socket.close();
  }
}

function isResolved(address: string): boolean {
  const rows = readFileSync('/proc/net/arp', 'utf8')
    .split('\n')
    .map((line) => line.split(/\s+/));
  return rows.some(([listed, , flags]) => listed === address && (Number(flags) & completeFlag) !== 0);
}
