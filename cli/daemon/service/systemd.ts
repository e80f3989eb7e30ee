/** What Shoal's programs exchange with systemd when it runs them as a service. Without systemd, nothing here has an effect. */
import { execFile } from 'node:child_process';
import { fstatSync } from 'node:fs';
import { promisify } from 'node:util';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';

const run = promisify(execFile);

/** Whether standard error goes to the journal. The variable alone does not say so: programs inherit it and redirect their output. */
export function writesToJournal(): boolean {
  if (!process.env.JOURNAL_STREAM) return false;
  const { dev, ino } = fstatSync(process.stderr.fd, { bigint: true });
  return process.env.JOURNAL_STREAM === `${dev}:${ino}`;
}

/**
 * Returns the function that tells systemd that the daemon is ready. The address of systemd's socket is removed from the
 * environment, because programs that the daemon starts, such as systemctl, would report their own state there.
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
