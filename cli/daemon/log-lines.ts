/** Formats log records as lines for people and for systemd's journal. Pure. */

export const logFormats = ['auto', 'text', 'json'] as const;
export type LogFormat = (typeof logFormats)[number];

/** Maps the level numbers in JSON records to their names and syslog priorities. */
const levels = {
  20: { name: 'debug', priority: 7 },
  30: { name: 'info', priority: 6 },
  40: { name: 'warn', priority: 4 },
  50: { name: 'error', priority: 3 },
} as const;

interface LogRecord {
  readonly level: keyof typeof levels;
  readonly time: string;
  readonly msg: string;
  readonly [field: string]: unknown;
}

/** Formats one JSON record for output. The journal records the time itself, and takes the priority from a prefix. */
export function formatRecord(json: string, format: 'text' | 'json', isJournal: boolean): string {
  const { level, time, msg, ...fields } = JSON.parse(json) as LogRecord;
  const { name, priority } = levels[level];
  const pairs = Object.entries(fields).map(([key, value]) => `${key}=${textOf(value)}`);
  const line = format === 'json' ? json.trimEnd() : [onOneLine(msg), ...pairs].join(' ');
  if (isJournal) return `<${priority}>${line}\n`;
  return format === 'json' ? json : `${time} ${name} ${line}\n`;
}

/** Formats a fatal error that occurs before the daemon has a log. */
export function formatFailure(message: string, isJournal: boolean): string {
  return isJournal ? `<${levels[50].priority}>${onOneLine(message)}\n` : `shoald: ${message}\n`;
}

function textOf(value: unknown): string {
  return typeof value === 'string' && /^[\w.:/@+,-]+$/.test(value) ? value : JSON.stringify(value);
}

/** The journal would store each line as a separate record, and only the first record would have the priority. */
function onOneLine(message: string): string {
  return message.trimEnd().replace(/\p{Cc}/gu, (character) => JSON.stringify(character).slice(1, -1));
}
