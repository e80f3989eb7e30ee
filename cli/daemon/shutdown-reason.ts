/** Whether the daemon alone is being stopped, or its whole host. */
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import type { OrderlyEnd } from '../../agent/shutdown-announcement.ts';

/** Exists on hosts that run systemd. */
const systemdFolder = '/run/systemd/system';
/** A host that shuts down is busy. Without an answer, managers would wait for this node's daemon to come back. */
const askTimeoutMs = 15_000;

/** Asks the host's service manager; 'daemon' unless it reports a shutdown. */
export async function findShutdownReason(): Promise<OrderlyEnd> {
  const state = existsSync(systemdFolder) ? await outputOf('systemctl', ['is-system-running']) : undefined;
  const runlevel = state === undefined ? await outputOf('runlevel', []) : undefined;
  return endOf(state, runlevel);
}

/** `state`: what `systemctl is-system-running` prints; `runlevel`: what `runlevel` prints, the previous one and the current. */
export function endOf(state: string | undefined, runlevel: string | undefined): OrderlyEnd {
  const isHost = state?.trim() === 'stopping' || /^\S+ [06]$/.test(runlevel?.trim() ?? '');
  return isHost ? 'host' : 'daemon';
}

/** The program's output, whatever its exit status; undefined when it can't be run or takes too long. */
function outputOf(program: string, args: readonly string[]): Promise<string | undefined> {
  return new Promise((resolve) => {
    execFile(program, args, { timeout: askTimeoutMs }, (error, stdout) => {
      resolve(error && typeof error.code !== 'number' ? undefined : stdout);
    });
  });
}
