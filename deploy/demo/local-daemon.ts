/** Helpers for daemons on this machine: finding free ports, finding their processes, and waiting for them. Tests use these too. */
import { randomInt } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { basename } from 'node:path';
import { realClock } from '../../cli/runtime.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { delay } from '../../proto/runtime/runtime.ts';

const givenPorts = new Set<number>();

/**
 * Returns a free port on 127.0.0.1. No port is returned twice, because its daemon may be stopped and started again. Ports from
 * 32768 on are skipped, because an outgoing connection could take such a port and keep the daemon from starting.
 */
export async function freePort(): Promise<number> {
  for (;;) {
    const port = randomInt(10_000, 32_768);
    if (givenPorts.has(port) || !(await reserve(port)) || !(await isFree(port))) continue;
    givenPorts.add(port);
    return port;
  }
}

/**
 * Keeps other processes that call `freePort` from choosing this port while its daemon is not listening. The reservation is an
 * abstract socket, which Linux removes when this process exits. Other systems have no such sockets, and reserve nothing.
 */
function reserve(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer().unref();
    server.once('error', (error: NodeJS.ErrnoException) => resolve(error.code !== 'EADDRINUSE'));
    server.listen(`\0shoal-port-${port}`, () => resolve(true));
  });
}

function isFree(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once('error', () => resolve(false));
    server.listen(port, '127.0.0.1', () => server.close(() => resolve(true)));
  });
}

/** Returns the process ids of the shoald that uses this data directory, in any pid namespace. */
export function daemonPids(dataDir: string): number[] {
  return readdirSync('/proc')
    .filter((name) => /^\d+$/.test(name))
    .filter((pid) => {
      try {
        const words = readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0');
        return basename(words[0] ?? '') === 'node' && words.includes(dataDir);
      } catch {
        return false; // It has ended meanwhile.
      }
    })
    .map(Number);
}

/** Waits until `probe` returns true. After `boundMs` it rejects with an error that names `what`. */
export async function waitFor(
  what: string,
  boundMs: number,
  probe: () => Promise<boolean> | boolean,
): Promise<void> {
  const startMs = realClock.monotonicMs();
  while (!(await probe())) {
    const waitedMs = realClock.monotonicMs() - startMs;
    if (waitedMs > boundMs) throw new ShoalError('timeout', `waited ${boundMs / 1000} s for ${what}`);
    // Probes less often as the wait grows, because many probes start a process.
    await delay(realClock, Math.min(500, 50 + waitedMs / 10));
  }
}
