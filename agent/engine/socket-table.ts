/** Parses the socket tables in /proc/PID/net. Pure. In: the files' texts by name. Out: the sockets and ports that listen. */
import type { Listening } from './engine.ts';

const listenState = '0A';
/** ESTABLISHED, and CLOSE_WAIT, in which a client that has sent everything may still wait for its answer. */
const connectedStates = ['01', '08'];
/** 127.0.0.0/8, also mapped to IPv6, and ::1. */
const loopback = /^((0{16}FFFF0000)?\w{6}7F|0{24}01000000)$/;
/** 127.0.0.11. Shoal's own DNS server listens outside of the containers. */
const engineResolver = '0B00007F';

interface Socket {
  /** The address as /proc writes it: groups of four bytes, in reverse order within each group. */
  readonly address: string;
  readonly port: number;
  readonly state: string | undefined;
  readonly isListener: boolean;
}

function sockets(files: ReadonlyMap<string, string>, protocol: 'tcp' | 'udp'): Socket[] {
  return [protocol, `${protocol}6`].flatMap((name) =>
    (files.get(name) ?? '').split('\n').flatMap((line) => {
      const [, address, port, remote, state] =
        /^\s*\d+: ([0-9A-F]+):([0-9A-F]{4}) ([0-9A-F]+:[0-9A-F]{4}) (\w\w) /.exec(line) ?? [];
      if (address === undefined || port === undefined) return [];
      const isListener = protocol === 'tcp' ? state === listenState : remote?.endsWith(':0000') === true;
      return { address, port: Number.parseInt(port, 16), state, isListener };
    }),
  );
}

export function listeners(files: ReadonlyMap<string, string>, protocol: 'tcp' | 'udp') {
  return sockets(files, protocol).flatMap(({ address, port, isListener }) =>
    isListener ? { address, port } : [],
  );
}

/** Whether a client from outside may be waiting for an answer. UDP has no connections, so any open port counts. */
export function mayHaveClients(files: ReadonlyMap<string, string>): boolean {
  const isReachable = ({ address }: Pick<Socket, 'address'>) => !loopback.test(address);
  const ports = new Set(listeners(files, 'tcp').map(({ port }) => port));
  const isIncoming = ({ port, state = '' }: Socket) => ports.has(port) && connectedStates.includes(state);
  return [...sockets(files, 'tcp').filter(isIncoming), ...listeners(files, 'udp')].some(isReachable);
}

export function parseListening(files: ReadonlyMap<string, string>): Listening {
  const own = listeners(files, 'tcp')
    .filter(({ address }) => address !== engineResolver)
    .sort((a, b) => a.port - b.port);
  const all = new Set(own.map(({ port }) => port));
  const open = new Set(own.filter(({ address }) => !loopback.test(address)).map(({ port }) => port));
  return { ports: [...open], loopbackPorts: [...all].filter((port) => !open.has(port)) };
}
