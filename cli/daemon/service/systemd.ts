/** Communication with systemd when it runs Shoal's programs as a service. Without systemd, nothing here has an effect. */
import { execFile } from 'node:child_process';
import { existsSync, fstatSync } from 'node:fs';
import { promisify } from 'node:util';
import type { RebootableHost } from '../../../agent/maintenance/maintenance.ts';
import { nextKernelFault } from '../../../agent/maintenance/next-kernel.ts';
import type { OrderlyEnd } from '../../../agent/shutdown-announcement.ts';
import { readBootId } from '../../../proto/runtime/boot-id.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';

/** This directory exists only on hosts that run systemd. */
const systemdFolder = '/run/systemd/system';
/**
 * The timeout is long because a host is busy during shutdown. If systemd doesn't answer in time, the managers expect this daemon to restart and wait for
 * it.
 */
const askTimeoutMs = 15_000;
const run = promisify(execFile);

/**
 * Whether standard error goes to the journal. systemd's variable alone is not proof, because child programs inherit it and may
 * redirect their output.
 */
export function writesToJournal(): boolean {
  if (!process.env.JOURNAL_STREAM) return false;
  const { dev, ino } = fstatSync(process.stderr.fd, { bigint: true });
  return process.env.JOURNAL_STREAM === `${dev}:${ino}`;
}

/**
 * Returns a function that tells systemd that the daemon is ready. Removes the address of systemd's socket from the environment, or child programs such
 * as systemctl would report their own state there.
 */
export function takeReadyNotifier(): () => Promise<void> {
  const { NOTIFY_SOCKET } = process.env;
  delete process.env.NOTIFY_SOCKET;
  return async () => {
    if (!NOTIFY_SOCKET) return;
    // Node has no unix datagram sockets, so systemd's own program sends the message.
    await run('systemd-notify', ['--ready'], { env: { ...process.env, NOTIFY_SOCKET } }).catch((error) => {
      const message = `can't tell systemd that the daemon is ready: ${messageOf(error).trim()}`;
      throw new ShoalError('unavailable', message, { cause: error });
    });
  };
}

/**
 * Whether the system's systemd has started this very process as root. A daemon in a container or in a user's session may inherit systemd's
 * variables or be adopted by process 1, and must not reboot the machine around it.
 */
export function isSystemService({
  pid,
  ppid,
  env,
  getuid,
}: Pick<NodeJS.Process, 'pid' | 'ppid' | 'env' | 'getuid'>): boolean {
  return ppid === 1 && env.SYSTEMD_EXEC_PID === String(pid) && getuid?.() === 0;
}

/** Returns undefined unless the daemon is a service of its host. */
export async function findRebootableHost(): Promise<RebootableHost | undefined> {
  const bootId = isSystemService(process) ? await readBootId() : undefined;
  return bootId === undefined ? undefined : { bootId, reboot, nextKernelFault };
}

async function reboot(): Promise<void> {
  try {
    await run('systemctl', ['reboot']);
  } catch (error) {
    // systemd refuses a second request during the shutdown.
    if ((await findShutdownReason()) === 'host') return;
    throw new ShoalError('failed-precondition', `the host did not reboot: ${messageOf(error).trim()}`, {
      cause: error,
    });
  }
}

/** Asks the service manager whether the whole host is shutting down, or only the daemon. */
export async function findShutdownReason(): Promise<OrderlyEnd> {
  const state = existsSync(systemdFolder) ? await outputOf('systemctl', ['is-system-running']) : undefined;
  const runlevel = state === undefined ? await outputOf('runlevel', []) : undefined;
  return parseShutdownReason(state, runlevel);
}

/** `state` is the output of `systemctl is-system-running`. `runlevel` is the output of `runlevel`: the previous and current levels. */
export function parseShutdownReason(state: string | undefined, runlevel: string | undefined): OrderlyEnd {
  const isHost = state?.trim() === 'stopping' || /^\S+ [06]$/.test(runlevel?.trim() ?? '');
  return isHost ? 'host' : 'daemon';
}

/** Returns the program's output, whatever its exit status. Returns undefined when the program can't be run or takes too long. */
function outputOf(program: string, args: readonly string[]): Promise<string | undefined> {
  return new Promise((resolve) => {
    execFile(program, args, { timeout: askTimeoutMs }, (error, stdout) => {
      resolve(error && typeof error.code !== 'number' ? undefined : stdout);
    });
  });
}
