/** shoal task why and shoal service why: the history of tasks, and the reasons for their states. */

import type { Command } from 'commander';
import { isPastEvent, type Problem } from '../../../proto/api/problems.ts';
import type { ListedRoute } from '../../../proto/api/routes.ts';
import type { ServiceWhy, TaskWhy } from '../../../proto/api/services.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { type Context, filterQuery } from '../../client/command-context.ts';
import { findingOf, findingText, remedies } from '../../diagnosis/finding.ts';
import { parseCount } from '../../flags/value-parsers.ts';
import {
  type Column,
  type ListOptions,
  oneLine,
  print,
  printExact,
  printList,
  printNote,
} from '../../output/output.ts';
import { routeColumns } from '../route/route.ts';
import { certificateNotes } from '../route/route-notes.ts';
import { printChoices } from '../volume/volume-notes.ts';
import { getVolumes } from '../volume/volume-requests.ts';
import { printFailures } from './failures.ts';
import { lastLogLines } from './logs.ts';
import { addTaskExec } from './task-exec.ts';

const shownLogLines = 10;

type Moment = TaskWhy['Timeline'][number] & { readonly task: string };

const columns: readonly Column<Moment>[] = [
  { heading: 'WHEN', field: 'When', value: (row) => row.At },
  { heading: 'TASK', field: 'Task', value: (row) => row.task },
  { heading: 'STATE', field: 'State', value: (row) => row.State },
  { heading: 'WANTED', field: 'DesiredState', value: (row) => row.DesiredState },
  { heading: 'NODE', field: 'Node', value: (row) => row.Node ?? '' },
  { heading: 'WHY', field: 'Text', value: (row) => row.Text },
];

export function addTaskCommands(program: Command, context: Context): void {
  const task = program.command('task').description('diagnose tasks and run commands in them');
  whyOptions(task.command('why').description('explain the state of a task').argument('<task>')).action(
    async (id: string, flags: WhyFlags) => {
      const why = await context.client().get<TaskWhy>(`/tasks/${encodeURIComponent(id)}/why`);
      if (flags.format === 'json') return printExact(JSON.stringify(why, undefined, 2));
      print(headline(why));
      const [, service, slot] = /^(.+)\.(\d+)$/.exec(why.Name) ?? [];
      if (service && isOpen(why)) await printChoices(context, service, Number(slot));
      process.stdout.write('\n');
      printTimeline([why], flags.tail);
    },
  );
  addTaskExec(task, context);
}

export function addServiceWhy(service: Command, context: Context): void {
  whyOptions(
    service
      .command('why')
      .description("explain the states of a service's tasks, and show its last failures")
      .argument('<service>'),
  ).action(async (name: string, flags: WhyFlags) => {
    const why = await context.client().get<ServiceWhy>(`/services/${encodeURIComponent(name)}/why`);
    if (flags.format === 'json') return printExact(JSON.stringify(why, undefined, 2));
    const { Problems } = why;
    for (const problem of Problems)
      print(findingText(findingOf(withoutWhy(problem, why.Name)), context.clock.now()));
    if (why.Tasks.some(isOpen)) await printVolumeProblems(context, why.Name);
    for (const reason of why.Reasons) print(`${why.Name}: ${reason}`);
    for (const task of why.Tasks.filter(isOpen)) print(headline(task));
    if (why.Tasks.some(isOpen)) await printChoices(context, why.Name);
    if (
      Problems.every(({ Kind }) => isPastEvent(Kind)) &&
      why.Reasons.length === 0 &&
      !why.Tasks.some(isOpen)
    )
      print(`${why.Name}: all tasks are in their desired state`);
    if (why.Routes) printRoutes(why.Routes, Problems, context.clock.now());
    const failed = Problems.find(({ TaskID }) => TaskID)?.TaskID;
    const { Failures = [] } = why;
    if (failed && !Failures.some(({ TaskID, Lines }) => TaskID === failed && Lines.length > 0))
      await printLastLines(context, failed);
    printFailures(Failures, { withAllLines: flags.tail === Number.POSITIVE_INFINITY });
    process.stdout.write('\n');
    printTimeline(why.Tasks, flags.tail);
  });
}

async function printVolumeProblems(context: Context, service: string): Promise<void> {
  // Ignore errors, because the rest of the explanation is useful without the volumes.
  const volumes = await getVolumes(context.client(), { filters: filterQuery([`service=${service}`]) }).catch(
    () => [],
  );
  for (const { Name, Problem, Users } of volumes) {
    if (!Problem || !Users.some(({ Service, IsBound }) => Service === service && IsBound)) continue;
    const finding = { where: `volume ${Name}`, what: Problem.Message, ...remedies(...Problem.Advice) };
    print(findingText(finding, context.clock.now()));
  }
}

function printRoutes(routes: readonly ListedRoute[], problems: readonly Problem[], nowMs: number): void {
  process.stdout.write('\n');
  const columns = routeColumns(nowMs).filter(({ field }) => field !== 'Service');
  printList(routes, columns, (row) => row.URL, {});
  // Collect the remedies already shown, so that a route's note doesn't repeat the remedy for its certificate problem.
  const told = problems.flatMap(({ Advice }) => Advice).map(({ Text }) => Text);
  const isTold = ({ Certificate: { Remedy = '' } }: ListedRoute) => told.includes(Remedy);
  print(
    certificateNotes(
      routes.filter((route) => !isTold(route)),
      nowMs,
    ).join('\n'),
  );
}

function withoutWhy(problem: Problem, service: string): Problem {
  return {
    ...problem,
    Advice: problem.Advice.filter(({ Command }) => Command !== `${shoal} service why ${service}`),
  };
}

async function printLastLines(context: Context, taskId: string): Promise<void> {
  const task = `task ${taskId.slice(0, 12)}`;
  const lines = await lastLogLines(context, taskId, shownLogLines).catch(messageOf);
  process.stdout.write('\n');
  if (!Array.isArray(lines)) print(`The log of ${task} can’t be read: ${lines}`);
  else if (lines.length === 0) print(`The log of ${task} is empty.`);
  else print([`The last log lines of ${task}:`, ...lines.map(oneLine)].join('\n    '));
}

type WhyFlags = Pick<ListOptions, 'format'> & { readonly tail: number };

function whyOptions(command: Command): Command {
  return command
    .option('-n, --tail <count>', 'number of most recent events to show, or all', parseTail, 20)
    .option('--format <format>', 'output format: json');
}

function parseTail(text: string): number {
  if (text === 'all') return Number.POSITIVE_INFINITY;
  return parseCount(text, '--tail');
}

function isOpen(task: TaskWhy): boolean {
  return task.Reason !== '' && task.DesiredState !== 'shutdown';
}

function headline(task: TaskWhy): string {
  const where = task.Node === '' ? '' : ` on ${task.Node}`;
  const reason = task.Reason === '' ? 'in its desired state' : task.Reason;
  return `${task.Name} (${task.ID.slice(0, 12)}) is ${task.State}${where}: ${reason}`;
}

/** Prints the latest events, oldest first. */
function printTimeline(tasks: readonly TaskWhy[], tail: number): void {
  const rows = tasks
    .flatMap((task) =>
      task.Timeline.map((moment) => ({ ...moment, task: `${task.Name} ${task.ID.slice(0, 12)}` })),
    )
    .sort((left, right) => (left.At < right.At ? -1 : left.At > right.At ? 1 : 0));
  if (rows.length > tail) printNote(`${rows.length - tail} earlier events are not shown (use --tail all)`);
  printList(tail > 0 ? rows.slice(-tail) : [], columns, (row) => row.task, {});
}
