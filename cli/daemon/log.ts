/** The daemon's log. */

import { pino } from 'pino';
import type { Log } from '../../proto/runtime/runtime.ts';
import { withPlainCommands } from '../../proto/syntax/recommended-commands.ts';
import { formatRecord, type LogFormat } from './log-lines.ts';
import { writesToJournal } from './service/systemd.ts';

export const logLevels = ['debug', 'info', 'warn', 'error', 'silent'] as const;
export type LogLevel = (typeof logLevels)[number];

/** Creates a log that writes one line per record to standard error. The format `auto` is text in the journal, and JSON everywhere else. */
export function realLog(level: LogLevel, wanted: LogFormat): Log {
  const isJournal = writesToJournal();
  const automatic = isJournal ? 'text' : 'json';
  const format = wanted === 'auto' ? automatic : wanted;
  const output = pino.destination({ fd: 2, sync: false });
  const formatted = { write: (json: string) => output.write(formatRecord(json, format, isJournal)) };
  const options = {
    level,
    base: {},
    timestamp: pino.stdTimeFunctions.isoTime,
    hooks: { streamWrite: withPlainCommands },
  };
  const logger = pino(options, format === 'json' && !isJournal ? output : formatted);
  return {
    debug: (fields, message) => logger.debug(fields, message),
    info: (fields, message) => logger.info(fields, message),
    warn: (fields, message) => logger.warn(fields, message),
    error: (fields, message) => logger.error(fields, message),
  };
}
