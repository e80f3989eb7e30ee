/** Writes records of the audit log to a file or to syslog, one line of JSON each (--audit-log). */

import type { AuditRecord } from '../../../proto/objects/access.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import type { Clock, Log } from '../../../proto/runtime/runtime.ts';
import { withPlainCommands } from '../../../proto/syntax/recommended-commands.ts';
import { openLogTarget } from '../log-targets/log-target.ts';

/** Throws UsageError when the target can't be used. Later write errors are only logged, so that an administrator can still repair the cluster. */
export function openAuditOutput(text: string, clock: Clock, log: Log): (record: AuditRecord) => void {
  const source = { flag: '--audit-log', tag: 'shoal-audit', facility: 'authpriv' } as const;
  const write = openLogTarget(text, source, clock, (error, line) =>
    log.error(
      { error: messageOf(error), record: line && JSON.parse(line) },
      `can't write to --audit-log ${text}; that log will lack some records`,
    ),
  );
  return (record) => write([withPlainCommands(JSON.stringify(record))]);
}
