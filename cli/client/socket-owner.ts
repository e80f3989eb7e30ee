/** Looks up which user opened a loopback connection, using Linux's socket table. */
import { existsSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import type { Socket } from 'node:net';

const socketTable = '/proc/net/tcp';
/** A client such as Java's opens an IPv6 socket even for 127.0.0.1. Its addresses then have the prefix ::ffff:0:0/96. */
const tables = [
  { path: socketTable, prefix: [] },
  { path: `${socketTable}6`, prefix: [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255] },
];
const uidColumn = 7;
const inodeColumn = 9;
/** The socket table is read several times, because the kernel may skip a line while other connections close. */
const attempts = 3;

/** Returns the uid that owns the other end of an IPv4 connection, or undefined when that end is closed or on another host. */
export async function peerUser(socket: Socket): Promise<number | undefined> {
  const { remoteAddress, remotePort, localAddress, localPort } = socket;
  for (let attempt = 0; attempt < attempts; attempt++) {
    for (const { path, prefix } of tables) {
      const ends = `: ${tableAddress(prefix, remoteAddress, remotePort)} ${tableAddress(prefix, localAddress, localPort)} `;
      const lines = (await readFile(path, 'latin1').catch(() => '')).split('\n');
      const rows = lines.filter((line) => line.includes(ends)).map((line) => line.trim().split(/\s+/));
      // The table lists root as the owner of a closed socket. Unlike a half-closed socket, that has no inode.
      const open = rows.find((row) => row[inodeColumn] !== '0');
      if (open) return Number(open[uidColumn]);
    }
  }
  return undefined;
}

/** Whether the peer is this user, the user who ran sudo, or root. Always true on systems without Linux's socket table. */
export async function isOwnUser(socket: Socket): Promise<boolean> {
  if (!existsSync(socketTable)) return true;
  const uid = await peerUser(socket);
  return uid !== undefined && ['0', String(process.getuid?.()), process.env.SUDO_UID].includes(String(uid));
}

/** The socket table writes each 32 bits of an address as a number in the machine's byte order. */
function tableAddress(prefix: readonly number[], address = '0.0.0.0', port = 0): string {
  const words = new Uint32Array(Uint8Array.from([...prefix, ...address.split('.')], Number).buffer);
  const digits = Array.from(words, (word) => word.toString(16).padStart(8, '0')).join('');
  return `${digits}:${port.toString(16).padStart(4, '0')}`.toUpperCase();
}
