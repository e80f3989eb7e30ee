/** shoal compose logs: the output of a project's containers on all nodes, in Compose's format. */
import { addAbortSignal } from 'node:stream';
import type { Command } from 'commander';
import colors from 'picocolors';
import { frames, streamNumbers } from '../../../proto/engine/stream-frames.ts';
import { isUpgraded } from '../../../proto/rpc/upgraded.ts';
import { type Context, throwAll } from '../../client/command-context.ts';
import { parseTime } from '../../flags/value-parsers.ts';
import { oneLine, printNote } from '../../output/output.ts';
import type { ListedTask } from '../../output/task-table.ts';
import { refuseFlags } from '../../usage-error.ts';
import { checkTail, LineWriter, lineReader, swarmDetail } from '../service/logs.ts';
import { type ProjectFlags, stackNameOf } from './compose-plugin.ts';
import {
  fetchStack,
  indexOf,
  parseIndex,
  replicaAt,
  type ServiceState,
  type StackState,
  servicesNamed,
} from './stack-state.ts';

export interface DisplayFlags {
  readonly color: boolean;
  readonly logPrefix: boolean;
  readonly timestamps?: boolean;
}

interface LogFlags extends DisplayFlags {
  readonly follow?: boolean;
  readonly tail?: string;
  readonly since?: string;
}

interface LogOptions extends LogFlags {
  /** `atMs` is the line's time by its node's clock. By default, all lines are shown. */
  readonly shows?: (task: ListedTask, atMs: number) => boolean;
  /** Whether a replica's ended containers come first. The running container's lines then wait for them. */
  readonly isOrdered?: boolean;
  /** Aborting this signal ends the output without an error. */
  readonly signal?: AbortSignal;
}

export function displayOptions(command: Command): Command {
  return command
    .option('--no-color', 'produce monochrome output')
    .option('--no-log-prefix', 'do not prefix log lines with the service name');
}

export function addLogs(compose: Command, context: Context): void {
  const command = compose
    .command('logs')
    .description('show the output of the containers on all nodes')
    .argument('[service...]')
    .option('-f, --follow', 'follow log output')
    .option('-n, --tail <lines>', 'number of lines to show from the end of each replica’s logs', 'all')
    .option('--since <time>', 'show logs since a timestamp or relative time (e.g. 10m)')
    .option('-t, --timestamps', 'show timestamps')
    .option('--index <number>', 'show only this replica', parseIndex);
  refuseFlags(command, ['--until <time>'], 'is not supported: use --timestamps, and filter the lines');
  displayOptions(command);
  command.action(async (names: string[], flags: LogFlags & { readonly index?: number }) => {
    checkTail(flags.tail);
    const stack = await fetchStack(context, await stackNameOf(context, compose.opts<ProjectFlags>()));
    const services = servicesNamed(stack, names);
    const { index } = flags;
    const wanted =
      index === undefined ? undefined : services.map((service) => replicaAt(service, index).task);
    const isSameReplica = (one: ListedTask, other: ListedTask) =>
      one.ServiceID === other.ServiceID && (one.Slot ?? one.NodeID) === (other.Slot ?? other.NodeID);
    await printLogs(context, stack, services, {
      ...flags,
      isOrdered: true,
      ...(wanted && { shows: (task) => wanted.some((one) => isSameReplica(one, task)) }),
    });
  });
}

const palette = [colors.cyan, colors.yellow, colors.green, colors.magenta, colors.blue];

/** The IDs are in the URL, and a request's head may have 16 KiB. */
const servicesPerRequest = 250;

interface LogRequest {
  readonly path: string;
  readonly services: readonly ServiceState[];
  /** Whether the response lacks frames, as that for a single service with a TTY does. */
  readonly isRaw: boolean;
}

/** What all lines of one task share. */
interface Source {
  readonly task: ListedTask | undefined;
  readonly prefix: Buffer;
}

/** Prints the logs. As with Compose, the containers' stdout and stderr both go to standard output. */
export async function printLogs(
  context: Context,
  stack: StackState,
  services: readonly ServiceState[],
  options: LogOptions,
): Promise<void> {
  const writer = new LineWriter(process.stdout);
  const width = Math.max(...services.map(({ name }) => name.length)) + '-1'.length;
  const sourceOf = async (state: ServiceState, taskId: string): Promise<Source> => {
    const task = await findTask(context, state, taskId);
    const node = stack.nodes.find(({ ID }) => ID === task?.NodeID)?.Description.Hostname;
    const replica = (task && indexOf(state.service, task)) ?? node;
    const name = oneLine(replica === undefined ? state.name : `${state.name}-${replica}`);
    const color = options.color ? palette[services.indexOf(state) % palette.length]! : String;
    return { task, prefix: Buffer.from(options.logPrefix ? color(`${name.padEnd(width)}  | `) : '') };
  };
  const copy = async (request: LogRequest) => {
    const readLine = lineReader(true);
    const sources = new Map<string, Source>();
    for await (const data of messagesOf(context, request, options)) {
      const { taskId = '', time = '', text = data, details } = readLine(data) ?? {};
      if (!sources.has(taskId)) {
        const serviceId = details?.get(`${swarmDetail}service.id`);
        const state = request.services.find(({ service }) => service.ID === serviceId);
        sources.set(taskId, await sourceOf(state ?? request.services[0]!, taskId));
      }
      const { task, prefix } = sources.get(taskId)!;
      if (task && options.shows?.(task, Date.parse(time.trim())) === false) continue;
      const wholePrefix = options.timestamps ? Buffer.concat([prefix, Buffer.from(time)]) : prefix;
      writer.write({ taskId, prefix: wholePrefix, text });
      await writer.drained();
    }
  };
  const requests = logRequests(stack.name, services, await context.client().release());
  const results = await Promise.allSettled(requests.map(copy));
  writer.end();
  if (!options.signal?.aborted)
    throwAll(results.flatMap((one) => (one.status === 'rejected' ? [one.reason] : [])));
}

/** A line's task may be newer than the fetched task list, or may be removed already. */
async function findTask(context: Context, state: ServiceState, id: string): Promise<ListedTask | undefined> {
  const listed = state.tasks.find(({ ID }) => ID === id);
  if (listed || id === '') return listed;
  return context
    .client()
    .get<ListedTask>(`/tasks/${id}`)
    .catch(() => undefined);
}

function logRequests(
  stack: string,
  services: readonly ServiceState[],
  release: string | undefined,
): LogRequest[] {
  if (!isUpgraded(release)) {
    return services.map((state) => ({
      path: `/services/${state.service.ID}/logs`,
      services: [state],
      isRaw: state.service.Spec.TaskTemplate.ContainerSpec.TTY === true,
    }));
  }
  const groups = Map.groupBy(services, (_, at) => Math.floor(at / servicesPerRequest));
  return [...groups.values()].map((group) => ({
    path: `/stacks/${encodeURIComponent(stack)}/logs`,
    services: group,
    isRaw: false,
  }));
}

/** Yields the log lines of a request's services, each with its details. A long line arrives in several parts. */
async function* messagesOf(
  context: Context,
  { path, services, isRaw }: LogRequest,
  options: LogOptions,
): AsyncIterable<Buffer> {
  const response = await context.client().open('GET', path, {
    services: services.map(({ service }) => service.ID).join(','),
    stdout: 'true',
    stderr: 'true',
    details: 'changes',
    follow: String(options.follow === true),
    timestamps: 'true',
    tail: options.tail ?? 'all',
    ...(options.isOrdered && { ordered: 'true', 'replica-tail': 'true' }),
    since: options.since === undefined ? undefined : parseTime(options.since, '--since', context.clock.now()),
  });
  const chunks: AsyncIterable<Buffer> = options.signal ? addAbortSignal(options.signal, response) : response;
  if (isRaw) return yield* linesOf(chunks);
  let failure = '';
  for await (const { stream, data } of frames(chunks)) {
    if (stream === streamNumbers.system) failure += data.toString();
    else yield data;
  }
  if (failure !== '') printNote((services.length === 1 ? `${services[0]!.name}: ` : '') + failure.trim());
}

async function* linesOf(chunks: AsyncIterable<Buffer>): AsyncIterable<Buffer> {
  let rest: Buffer = Buffer.alloc(0);
  for await (const chunk of chunks) {
    rest = Buffer.concat([rest, chunk]);
    for (let end = rest.indexOf('\n'); end >= 0; end = rest.indexOf('\n')) {
      yield rest.subarray(0, end + 1);
      rest = rest.subarray(end + 1);
    }
  }
  if (rest.length > 0) yield rest;
}
