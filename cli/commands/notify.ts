/** shoal notify: the webhooks that are told when problems begin and end. */

import { type Command, Option } from 'commander';
import { lacksRoute } from '../../proto/api/http-errors.ts';
import {
  type ListedWebhook,
  type TestedWebhook,
  type WebhookFormat,
  type WebhookRequest,
  webhookFormats,
} from '../../proto/api/notifications.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { type Context, forEach, listOptions } from '../client/command-context.ts';
import { askSecret } from '../client/secret-prompt.ts';
import { type Column, type ListOptions, print, printList, printNote } from '../output/output.ts';
import { ago, naturalOrder } from '../output/value-text.ts';
import { UsageError } from '../usage-error.ts';

const path = '/swarm/webhooks';

export function addNotifyCommands(program: Command, context: Context): void {
  const notify = program.command('notify').description('manage the webhooks that are notified of problems');
  notify
    .command('add')
    .description('add a webhook')
    .argument('<url>', '"-" reads the URL from standard input, which keeps it out of the shell history')
    .option('--name <name>', "name of the webhook (default: the URL's host)")
    .addOption(
      new Option(
        '--format <format>',
        'format of the messages (default: json, unless the host is of Slack or ntfy)',
      ).choices(webhookFormats),
    )
    .action(async (url: string, flags: { name?: string; format?: WebhookFormat }) => {
      const URL = url === '-' ? await askSecret('URL: ', 'no URL was given on standard input') : url;
      const body: WebhookRequest = { URL, Name: flags.name, Format: flags.format };
      const { Name, Format } = await context
        .client()
        .post<ListedWebhook>(path, body)
        .catch(explainOlderDaemon);
      print(Name);
      printNote(`Messages have the format ${Format}. To send one now: shoal notify test ${Name}`);
    });
  listOptions(notify.command('ls').alias('list').description('list webhooks and their last results')).action(
    async (flags: ListOptions) => {
      const webhooks = await context.client().get<ListedWebhook[]>(path).catch(explainOlderDaemon);
      webhooks.sort((a, b) => naturalOrder(a.Name, b.Name));
      printList(webhooks, columns(context.clock.now()), (row) => row.Name, flags);
    },
  );
  notify
    .command('rm')
    .alias('remove')
    .description('remove one or more webhooks')
    .argument('<name...>')
    .action((names: string[]) =>
      forEach(names.map(checkedName), async (name) => {
        await context
          .client()
          .delete(`${path}/${encodeURIComponent(name)}`)
          .catch(explainOlderDaemon);
        print(name);
      }),
    );
  notify
    .command('test')
    .description('send a test message to one webhook or to all')
    .argument('[name]')
    .action((name: string | undefined) => test(context, name && checkedName(name)));
}

async function test(context: Context, name: string | undefined): Promise<void> {
  const results = await context
    .client()
    .post<TestedWebhook[]>(`${path}/test`, undefined, { name })
    .catch(explainOlderDaemon);
  for (const { Name, Origin, IsDelivered, Answer } of results)
    print(`${Name} (${Origin}): ${IsDelivered ? 'delivered' : 'failed'}: ${Answer}`);
  const failed = results.filter(({ IsDelivered }) => !IsDelivered).map(({ Name }) => Name);
  if (failed.length > 0)
    throw new ShoalError('unavailable', `the test message was not delivered to ${failed.join(', ')}`);
}

/** A URL in place of a name would be repeated in the error and in the audit log. */
function checkedName(name: string): string {
  if (name.includes('/'))
    throw new UsageError('give the name of the webhook, not its URL: "shoal notify ls" lists the names');
  return name;
}

function explainOlderDaemon(error: unknown): never {
  if (!lacksRoute(error)) throw error;
  throw new ShoalError(
    'not-supported',
    'this daemon sends no notifications: upgrade all managers to Shoal 0.3.0 or newer (docs/upgrade.md)',
  );
}

function columns(nowMs: number): Column<ListedWebhook>[] {
  return [
    { heading: 'NAME', field: 'Name', value: (row) => row.Name },
    { heading: 'HOST', field: 'Origin', value: (row) => row.Origin },
    { heading: 'FORMAT', field: 'Format', value: (row) => row.Format },
    {
      heading: 'LAST SUCCESS',
      field: 'LastSuccess',
      value: ({ LastSuccess: last }) => (last ? ago(last.Time, nowMs) : ''),
      raw: (row) => row.LastSuccess?.Time ?? '',
    },
    {
      heading: 'LAST FAILURE',
      field: 'LastFailure',
      value: ({ LastFailure: last }) => (last ? ago(last.Time, nowMs) : ''),
      raw: (row) => row.LastFailure?.Time ?? '',
    },
    { heading: 'ERROR', field: 'Error', value: (row) => row.LastFailure?.Answer ?? '' },
  ];
}
