/** Reads from /proc on which TCP ports a container listens. */
import { readFile } from 'node:fs/promises';
import type { ContainerState, Listening } from '../engine.ts';
import { parseListening } from '../socket-table.ts';

export async function readListening(
  { id, pid, hidesSockets }: Pick<ContainerState, 'id' | 'pid' | 'hidesSockets'>,
  proc = '/proc',
): Promise<Listening | undefined> {
  if (hidesSockets) return undefined;
  const read = (name: string) => readFile(`${proc}/${pid}/${name}`, 'utf8');
  try {
    // A kernel without IPv6 lacks tcp6. So does a process that has ended, but then the next file is missing too.
    const tcp6 = await read('net/tcp6').catch((error: NodeJS.ErrnoException) => {
      if (error.code !== 'ENOENT') throw error;
      return '';
    });
    const tcp = await read('net/tcp');
    // The pid may be from another host or PID namespace, or may have been reused meanwhile.
    if (!(await read('cgroup')).includes(id)) return undefined;
    return parseListening(new Map(Object.entries({ tcp, tcp6 })));
  } catch {
    return undefined;
  }
}
