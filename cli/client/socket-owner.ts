/** Looks up which user opened a loopback connection, using Linux's socket table. */
import { existsSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import type { Socket } from 'node:net';

const socketTable = '/proc/net/tcp';
const established = '01';
/** The socket table is read several times, because the kernel may skip a line while other connections close. */
const attempts = 3;

/** Returns the uid that owns the other end of an IPv4 connection, or undefined when that end is on another host. */
export async function peerUser(socket: Socket): Promise<number | undefined> {
  const from = tableAddress(socket.remoteAddress, socket.remotePort);
  const to = tableAddress(socket.localAddress, socket.localPort);
  for (let attempt = 0; attempt < attempts; attempt++) {
    const lines = (await readFile(socketTable, 'latin1').catch(() => '')).split('\n');
    // Match only established connections, because the table lists root as the owner of closed sockets.
    const line = lines.find((one) => one.includes(`: ${from} ${to} ${established} `));
    if (line) return Number(line.trim().split(/\s+/)[7]);
  }
  return undefined;
}

/** Whether the peer is this user, the user who ran sudo, or root. Always true on systems without Linux's socket table. */
export async function isOwnUser(socket: Socket): Promise<boolean> {
  if (!existsSync(socketTable)) return true;
  const uid = await peerUser(socket);
  return uid !== undefined && ['0', String(process.getuid?.()), process.env.SUDO_UID].includes(String(uid));
}

/** The socket table writes an address as a number in the machine's byte order. */
function tableAddress(address = '0.0.0.0', port = 0): string {
  const [number] = new Uint32Array(Uint8Array.from(address.split('.'), Number).buffer);
  return `${number!.toString(16).padStart(8, '0')}:${port.toString(16).padStart(4, '0')}`.toUpperCase();
}
