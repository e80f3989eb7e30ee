/** shoal service history and shoal stack history, and the rollback to a revision. */

import type { Command } from 'commander';
import { retryOnConflict } from '../../../proto/api/conflict-retry.ts';
import type { HistoryEntry } from '../../../proto/api/services.ts';
import type { Service } from '../../../proto/objects/objects.ts';
import { lineWithoutSecrets, updateLine, updateWithoutSecrets } from '../../../proto/objects/spec-diff.ts';
import { type Context, listOptions } from '../../client/command-context.ts';
import { type Column, type ListOptions, printList } from '../../output/output.ts';
import { showValuesOption } from '../../output/plan-summary.ts';
import { printWarnings, servicePath } from './service-edit.ts';

const columns: readonly Column<HistoryEntry>[] = [
  { heading: 'NUMBER', field: 'Number', value: numberOf },
  { heading: 'WHEN', field: 'At', value: (row) => row.At },
  { heading: 'WHO', field: 'By', value: (row) => row.By },
  { heading: 'WHAT', field: 'What', value: (row) => row.What },
];

/** Formats a history entry's number. An entry has no number if a rollback can't fully restore it. */
function numberOf({ Number: number, IsKept }: HistoryEntry): string {
  return number === 0 ? '-' : `${number}${IsKept ? '' : ' (not kept)'}`;
}

function withoutSecrets(entry: HistoryEntry): HistoryEntry {
  const Updates = (entry.Updates ?? []).map(updateWithoutSecrets);
  const What = Updates.map((update) => updateLine(update, lineWithoutSecrets)).join('; ');
  return { ...entry, Updates, What };
}

/** What the history of a stack has in addition. */
interface Additions {
  readonly columns?: readonly Column<HistoryEntry>[];
  readonly afterTable?: (entries: readonly HistoryEntry[]) => void;
}

/** Adds the `history` subcommand. `path` is the API path of the objects. */
export function addHistory(
  noun: Command,
  context: Context,
  path: 'services' | 'stacks',
  additions: Additions = {},
): void {
  const what = path === 'services' ? 'service' : 'stack';
  listOptions(
    noun.command('history').description(`show the change history of a ${what}`).argument(`<${what}>`),
  )
    .option(...showValuesOption)
    .action(async (name: string, flags: ListOptions & { readonly showValues?: boolean }) => {
      const entries = await context
        .client()
        .get<HistoryEntry[]>(`/${path}/${encodeURIComponent(name)}/history`);
      printList(
        flags.showValues ? entries : entries.map(withoutSecrets),
        [...columns, ...(additions.columns ?? [])],
        (row) => String(row.Number),
        flags,
      );
      if (flags.format === undefined) additions.afterTable?.(entries);
    });
}

/** Rolls a service back to a stored revision, and returns the service's id. */
export function rollBackTo(context: Context, name: string, to: string): Promise<string> {
  const client = context.client();
  return retryOnConflict(async () => {
    const service = await client.get<Service>(servicePath(name));
    const version = String(service.Version.Index);
    const path = `/services/${service.ID}/rollback`;
    printWarnings((await client.post<{ Warnings: string[] | null }>(path, {}, { to, version })).Warnings);
    return service.ID;
  });
}
