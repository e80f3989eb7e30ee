/** Parses the socket tables in /proc/PID/net. Pure. In: the files' texts by name. Out: the sockets and ports that listen. */
import type { Listening } from './engine.ts';

const listenState = '0A';
/** 127.0.0.0/8, also mapped to IPv6, and ::1. */
const loopback = /^((0{16}FFFF0000)?\w{6}7F|0{24}01000000)$/;
/** 127.0.0.11. Shoal's own DNS server listens outside of the containers. */
const engineResolver = '0B00007F';

interface Listener {
  /** The address as /proc writes it: groups of four bytes, in reverse order within each group. */
  readonly address: string;
  readonly port: number;
}

export function listeners(files: ReadonlyMap<string, string>, protocol: 'tcp' | 'udp'): Listener[] {
  return [protocol, `${protocol}6`].flatMap((name) =>
    (files.get(name) ?? '').split('\n').flatMap((line) => {
      const [, address, port, remote, state] =
        /^\s*\d+: ([0-9A-F]+):([0-9A-F]{4}) ([0-9A-F]+:[0-9A-F]{4}) (\w\w) /.exec(line) ?? [];
      if (address === undefined || port === undefined) return [];
      const isOpen = protocol === 'tcp' ? state === listenState : remote?.endsWith(':0000') === true;
      return isOpen ? [{ address, port: Number.parseInt(port, 16) }] : [];
    }),
  );
}

export function parseListening(files: ReadonlyMap<string, string>): Listening {
  const own = listeners(files, 'tcp')
    .filter(({ address }) => address !== engineResolver)
    .sort((a, b) => a.port - b.port);
  const all = new Set(own.map(({ port }) => port));
  const open = new Set(own.filter(({ address }) => !loopback.test(address)).map(({ port }) => port));
  return { ports: [...open], loopbackPorts: [...all].filter((port) => !open.has(port)) };
}
