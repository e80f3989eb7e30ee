/** shoal service logs: the output of a service's or a task's containers on all nodes. */
import type { Command } from 'commander';
import { frames, streamNumbers } from '../../../proto/engine/stream-frames.ts';
import type { ClusterNode, Service } from '../../../proto/objects/objects.ts';
import { waitForDrain } from '../../../proto/rpc/backpressure.ts';
import { ignoring, ShoalError } from '../../../proto/runtime/errors.ts';
import { JoinedWrites } from '../../../proto/runtime/joined-writes.ts';
import type { Context } from '../../client/command-context.ts';
import { parseTime } from '../../flags/value-parsers.ts';
import { oneLine, printNote } from '../../output/output.ts';
import type { ListedTask } from '../../output/task-table.ts';
import { UsageError } from '../../usage-error.ts';

const newline = 0x0a;
const space = 0x20;

interface LogFlags {
  readonly follow?: boolean;
  readonly tail?: string;
  readonly since?: string;
  readonly timestamps?: boolean;
  readonly raw?: boolean;
  readonly trunc?: boolean;
  readonly resolve?: boolean;
  readonly taskIds?: boolean;
  readonly details?: boolean;
}

export function addLogs(service: Command, context: Context): void {
  service
    .command('logs')
    .description('fetch the logs of a service or task')
    .argument('<service|task>')
    .option('-f, --follow', 'follow log output')
    .option('-n, --tail <lines>', 'number of lines to show from the end of each task’s logs', 'all')
    .option('--since <time>', 'show logs since a timestamp or relative time (e.g. 10m)')
    .option('-t, --timestamps', 'show timestamps')
    .option('--raw', 'do not neatly format logs')
    .option('--details', 'show extra details provided to logs')
    .option('--no-trunc', 'do not truncate output')
    .option('--no-resolve', 'do not map IDs to names')
    .option('--no-task-ids', 'do not include task IDs in output')
    .action(async (name: string, flags: LogFlags) => {
      checkTail(flags.tail);
      await printLogs(name, flags, context);
    });
}

async function printLogs(name: string, flags: LogFlags, context: Context): Promise<void> {
  const client = context.client();
  const { path, isTerminal } = await findLogs(name, context);
  if (isTerminal && !flags.raw)
    throw new UsageError('logs of a service with a terminal (--tty) can only be shown with --raw');
  const prefix = flags.raw ? undefined : await prefixer(flags, context);
  const response = await client.open('GET', path, {
    stdout: 'true',
    stderr: 'true',
    details: flags.raw ? String(flags.details === true) : 'changes',
    follow: flags.follow ? 'true' : 'false',
    timestamps: flags.timestamps ? 'true' : 'false',
    tail: flags.tail ?? 'all',
    ordered: 'true',
    since: flags.since === undefined ? undefined : parseTime(flags.since, '--since', context.clock.now()),
  });
  if (isTerminal) {
    // The logs of a container with a TTY are not split into frames.
    for await (const chunk of response) if (!process.stdout.write(chunk)) await waitForDrain(process.stdout);
    return;
  }
  const [stdout, stderr] = [new LineWriter(process.stdout), new LineWriter(process.stderr)];
  let failure = '';
  try {
    for await (const { stream, data } of frames(response as AsyncIterable<Buffer>)) {
      if (stream === streamNumbers.system) {
        failure += data.toString();
        continue;
      }
      const [writer, other] = stream === streamNumbers.stderr ? [stderr, stdout] : [stdout, stderr];
      // Both streams may go to one terminal, where the lines must keep their order.
      other.flush();
      if (prefix === undefined) writer.writeRaw(data);
      else writer.write(prefix(data));
      await writer.drained();
    }
  } finally {
    stdout.end();
    stderr.end();
  }
  // Unlike Docker, exit with 0. Scripts expect the command to succeed with partial logs while a node is down.
  if (failure !== '') printNote(failure.trim());
}

const lastLinesWaitMs = 10_000;

/** Returns the last lines of a task's stdout and stderr, without prefixes. */
export async function lastLogLines(context: Context, taskId: string, count: number): Promise<string[]> {
  const { path, isTerminal } = await findLogs(taskId, context);
  const query = { stdout: 'true', stderr: 'true', tail: String(count) };
  const response = await context.client().open('GET', path, query);
  const error = new ShoalError('timeout', 'its node does not answer');
  const timer = context.clock.after(lastLinesWaitMs, () => response.destroy(error));
  response.once('close', () => timer.cancel());
  const chunks: Buffer[] = [];
  if (isTerminal) for await (const chunk of response) chunks.push(chunk);
  else
    for await (const { stream, data } of frames(response))
      if (stream !== streamNumbers.system) chunks.push(data);
  const text = Buffer.concat(chunks).toString().trimEnd();
  return text === '' ? [] : text.split(/\r?\n/).slice(-count);
}

/** A log line or a part of a line. Engines split lines longer than 16 KiB. */
interface Message {
  readonly taskId: string;
  readonly prefix: Buffer;
  readonly text: Buffer;
}

/** Writes lines with their prefixes. The parts of a line are joined, unless another task's line comes between. */
export class LineWriter {
  readonly #target: NodeJS.WriteStream;
  readonly #output: JoinedWrites;
  #draining: Promise<void> | undefined;
  /** The id of the task that has an unfinished line in the output. */
  #unfinished: string | undefined;

  constructor(target: NodeJS.WriteStream) {
    this.#target = target;
    this.#output = new JoinedWrites(target);
  }

  write({ taskId, prefix, text }: Message): void {
    if (this.#unfinished !== taskId) this.#endLine();
    if (this.#unfinished === undefined) this.#output.write(prefix);
    this.#output.write(text);
    this.#unfinished = text.at(-1) === newline ? undefined : taskId;
  }

  writeRaw(bytes: Buffer): void {
    this.#output.write(bytes);
  }

  flush(): void {
    this.#output.flush();
  }

  /** Waits for a slow reader such as a pager, so that lines don't pile up in memory. */
  async drained(): Promise<void> {
    if (!this.#target.writableNeedDrain) return;
    this.#draining ??= waitForDrain(this.#target);
    await this.#draining;
    this.#draining = undefined;
  }

  end(): void {
    this.#endLine();
    this.flush();
  }

  #endLine(): void {
    if (this.#unfinished !== undefined) this.#output.write(Buffer.of(newline));
    this.#unfinished = undefined;
  }
}

/** Finds the logs of the service with this name or id, or else of the task with this id. */
async function findLogs(name: string, context: Context): Promise<{ path: string; isTerminal: boolean }> {
  const client = context.client();
  const key = encodeURIComponent(name);
  const service = await client.get<Service>(`/services/${key}`).catch(ignoring('not-found'));
  if (service) {
    const isTerminal = service.Spec.TaskTemplate.ContainerSpec.TTY === true;
    return { path: `/services/${service.ID}/logs`, isTerminal };
  }
  const task = await client.get<ListedTask>(`/tasks/${key}`).catch(ignoring('not-found'));
  if (!task) throw new ShoalError('not-found', `no such task or service: ${name}`);
  return { path: `/tasks/${task.ID}/logs`, isTerminal: task.Spec.ContainerSpec?.TTY === true };
}

export function checkTail(tail: string | undefined): void {
  if (tail === undefined || tail === 'all' || /^\d+$/.test(tail)) return;
  throw new UsageError(`--tail "${tail}" is neither a number of lines nor all`);
}

interface Known {
  readonly service: ReadonlyMap<string, string>;
  readonly node: ReadonlyMap<string, string>;
  readonly task: ReadonlyMap<string, ListedTask>;
}

/** Fetches the names for the ids in log lines. Returns a function that computes a message's prefix. */
async function prefixer(flags: LogFlags, context: Context): Promise<(data: Buffer) => Message> {
  const client = context.client();
  const [services, nodes, tasks] = await Promise.all([
    client.get<Service[]>('/services'),
    client.get<ClusterNode[]>('/nodes'),
    client.get<ListedTask[]>('/tasks'),
  ]);
  const known: Known = {
    service: new Map(services.map((one) => [one.ID, one.Spec.Name])),
    node: new Map(nodes.map((one) => [one.ID, one.Description.Hostname])),
    task: new Map(tasks.map((one) => [one.ID, one])),
  };
  const readLine = lineReader(flags.timestamps === true);
  let width = 0;
  const prefixOf = (details: Details): string => {
    const source = sourceOf(details, known, flags);
    // As in docker, the `|` separators are aligned to the longest name seen so far.
    width = Math.max(width, source.length);
    return `${source.padEnd(width)}    | ${restOf(details, flags)}`;
  };
  let last: { details: Details; prefix: string } | undefined;
  return (data) => {
    const line = readLine(data);
    if (!line) return { taskId: '', prefix: Buffer.alloc(0), text: data };
    const { time, details, taskId, text } = line;
    if (last?.details !== details) last = { details, prefix: prefixOf(details) };
    return { taskId, prefix: Buffer.from(time + last.prefix), text };
  };
}

export const swarmDetail = 'com.docker.swarm.';

type Details = ReadonlyMap<string, string>;

interface ReadLine {
  /** The timestamp with a trailing space, or an empty string. */
  readonly time: string;
  readonly details: Details;
  readonly taskId: string;
  readonly text: Buffer;
}

/**
 * Returns a parser for the lines of one response to `details=changes`: `[time ]key=value,key=value text`, with URL-encoded values. A line with empty
 * details has those of the line before. Docker's managers always repeat them.
 */
export function lineReader(hasTime: boolean): (line: Buffer) => ReadLine | undefined {
  let last: { text: string; details: Details; taskId: string } | undefined;
  return (line) => {
    const start = hasTime ? line.indexOf(space) + 1 : 0;
    const end = line.indexOf(space, start);
    if (end < 0) return undefined;
    const text = line.toString('latin1', start, end);
    if (text !== '' && text !== last?.text) {
      if (!text.includes(swarmDetail)) return undefined;
      const details = detailsOf(text);
      last = { text, details, taskId: details.get(`${swarmDetail}task.id`) ?? '' };
    }
    if (!last) return undefined;
    const time = line.toString('latin1', 0, start);
    return { time, details: last.details, taskId: last.taskId, text: line.subarray(end + 1) };
  };
}

function detailsOf(text: string): Map<string, string> {
  const pairs = text.split(',').map((pair): [string, string] => {
    const at = pair.indexOf('=');
    return at < 0 ? [unescaped(pair), ''] : [unescaped(pair.slice(0, at)), unescaped(pair.slice(at + 1))];
  });
  return new Map(pairs);
}

function unescaped(text: string): string {
  try {
    return decodeURIComponent(text.replaceAll('+', ' '));
  } catch {
    return text;
  }
}

/** Formats a line's source, such as `web.1.abcdefghijkl@node-1`. */
function sourceOf(details: Details, known: Known, flags: LogFlags): string {
  const taskId = details.get(`${swarmDetail}task.id`) ?? '';
  const serviceId = details.get(`${swarmDetail}service.id`) ?? '';
  const nodeId = details.get(`${swarmDetail}node.id`) ?? '';
  const resolve = flags.resolve !== false;
  const slot = known.task.get(taskId)?.Slot ?? nodeId;
  const service = (resolve && known.service.get(serviceId)) || serviceId;
  const shownTask = flags.trunc === false ? taskId : taskId.slice(0, 12);
  const task = flags.taskIds === false ? '' : `.${shownTask}`;
  const node = (resolve && known.node.get(nodeId)) || nodeId;
  return oneLine(`${service}.${slot}${task}@${node}`);
}

function restOf(details: Details, flags: LogFlags): string {
  if (!flags.details) return '';
  const rest = [...details].filter(([key]) => !key.startsWith(swarmDetail));
  return rest.length === 0 ? '' : `${rest.map(([key, value]) => `${key}=${value}`).join(',')} `;
}
