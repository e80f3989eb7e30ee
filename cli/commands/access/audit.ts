/** shoal audit: shows who changed what, and which requests were refused. */
import { type Command, Option } from 'commander';
import { type AuditRecord, auditResults } from '../../../proto/objects/access.ts';
import type { Context } from '../../client/command-context.ts';
import { parseCount, parseTime } from '../../flags/value-parsers.ts';
import { parseTemplate } from '../../output/go-template.ts';
import { oneLine, print, printExact } from '../../output/output.ts';

type Flags = { tail: string } & Partial<
  Record<'since' | 'until' | 'user' | 'object' | 'result' | 'format', string>
>;

export function addAudit(program: Command, context: Context): void {
  program
    .command('audit')
    .description('show the audit log: who changed what, and which requests were refused')
    .option('--since <time>', 'show records since a timestamp or relative time (e.g. 2h)')
    .option('--until <time>', 'show records before a timestamp or relative time')
    .option('--user <name>', 'filter by user, e.g. ci or "uid 0"')
    .option('--object <text>', 'filter by text in the kind or name of the object')
    .addOption(new Option('--result <result>', 'filter by result').choices(auditResults))
    .option('-n, --tail <number>', 'number of most recent records to show, or all', '50')
    .option('--format <format>', 'output format: json, or a Go template such as "{{.User}}"')
    .action(async ({ since, until, user, object, result, tail, format }: Flags) => {
      const nowMs = context.clock.now();
      const records = await context.client().get<AuditRecord[]>('/audit', {
        user,
        object,
        result,
        since: since && parseTime(since, '--since', nowMs),
        until: until && parseTime(until, '--until', nowMs),
        limit: tail === 'all' ? undefined : String(parseCount(tail, '--tail')),
      });
      if (format === undefined) return print(records.flatMap(linesOf).map(oneLine).join('\n'));
      const render = format === 'json' ? JSON.stringify : parseTemplate(format);
      printExact(records.map((record) => render(record)).join('\n'));
    });
}

function linesOf({ Time, User, Address, Node, Request, Result, Reason, Changes }: AuditRecord): string[] {
  const from = Address.startsWith('unix:') ? '' : ` from ${Address}`;
  return [
    `${Time.replace(/\.\d+/, '')}  ${Result.padEnd(7)}  ${User}${from} on ${Node}: ${Request}`,
    ...Changes.flatMap(({ Action, Kind, Name, Difference }) => [
      `    ${Action} ${Kind} ${Name}`,
      ...Difference.map((line) => `      ${line}`),
    ]),
    ...(Reason ? [`    ${Reason}`] : []),
  ];
}
