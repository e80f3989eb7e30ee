/** Writes lines to a file or to syslog, for --audit-log and --route-log. */

import { spawnSync } from 'node:child_process';
import { appendFileSync } from 'node:fs';
import type { Writable } from 'node:stream';
import { messageOf } from '../../../proto/runtime/errors.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import { spawn } from '../../../proto/runtime/spawn.ts';
import { UsageError } from '../../usage-error.ts';
import {
  maxMessageBytes,
  maxQueuedBytes,
  remoteSyslog,
  type SyslogSender,
  type SyslogServer,
} from './remote-syslog.ts';

type LogTarget = { readonly path: string } | 'syslog' | SyslogServer;
type WriteLines = (lines: readonly string[]) => void;

/** Reads the value of `flag`. Throws UsageError. */
export function parseLogTarget(text: string, flag: string): LogTarget {
  if (text.startsWith('/')) return { path: text };
  if (text === 'syslog') return text;
  const [, protocol, host, port] = /^syslog\+(udp|tcp):\/\/(\w[\w.-]*):(\d{1,5})$/.exec(text) ?? [];
  if (protocol && host) return { protocol, host, port: Number(port) };
  throw new UsageError(
    `${flag} "${text}": write /PATH, syslog, syslog+udp://HOST:PORT or syslog+tcp://HOST:PORT`,
  );
}

/** Throws UsageError when the target can't be used. Later errors go to `report`, once for each line that is known to be affected. */
export function openLogTarget(
  text: string,
  { flag, ...sender }: SyslogSender & { readonly flag: string },
  clock: Clock,
  report: (error: unknown, line?: string) => void,
): WriteLines {
  const target = parseLogTarget(text, flag);
  let write: WriteLines;
  try {
    if (target === 'syslog') write = localSyslog(sender, report);
    else write = 'path' in target ? fileWriter(target.path) : remoteSyslog(target, sender, clock, report);
  } catch (error) {
    throw new UsageError(`${flag} ${text} can't be used: ${messageOf(error)}`);
  }
  return (lines) => {
    try {
      write(lines);
    } catch (error) {
      for (const line of lines) report(error, line);
    }
  };
}

/** The file is opened for each write, so that it can be rotated by renaming it. */
function fileWriter(path: string): WriteLines {
  const append = (text: string) => appendFileSync(path, text, { mode: 0o600 });
  append('');
  return (lines) => append(`${lines.join('\n')}\n`);
}

/** Writes through util-linux's `logger`, because Node has no unix datagram sockets. `logger` is restarted after it exits. */
function localSyslog({ tag, facility }: SyslogSender, report: (error: unknown) => void): WriteLines {
  if (spawnSync('logger', ['--version']).error)
    throw new Error('the program logger is missing; install bsdutils or util-linux');
  let input: Writable | undefined;
  const start = (): Writable => {
    const args = `--tag ${tag} --priority ${facility}.info --size ${maxMessageBytes} --socket-errors=on`;
    const child = spawn('logger', args.split(' '), { stdio: ['pipe', 'ignore', 'pipe'] });
    child.on('error', report).on('close', () => {
      input = undefined;
    });
    child.stderr.on('data', (message) => report(String(message).trim()));
    return child.stdin.on('error', report);
  };
  return (lines) => {
    input ??= start();
    if (input.writableLength > maxQueuedBytes) throw new Error('too many records are waiting for syslog');
    input.write(`${lines.join('\n')}\n`);
  };
}
