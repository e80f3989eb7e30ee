/** The list of tasks that `service ps`, `node ps` and `stack ps` share. */

import type { Command } from 'commander';
import { addressText } from '../../proto/networks/port-addresses.ts';
import { isIngressPort } from '../../proto/networks/published-ports.ts';
import type { NetworkId } from '../../proto/objects/ids.ts';
import type { ClusterNode, Service, TaskSpec, TaskStatus } from '../../proto/objects/objects.ts';
import { isTerminal } from '../../proto/objects/task-state.ts';
import { groupBy } from '../../proto/runtime/grouping.ts';
import type { AddressedPort } from '../../proto/syntax/port-syntax.ts';
import { capital } from '../../proto/syntax/wording.ts';
import { type Context, collect, listOptions, splitFilter } from '../client/command-context.ts';
import { type Column, type ListOptions, printList } from './output.ts';
import { ago, cut, naturalOrder, shortImageName } from './value-text.ts';

/** A task as the API returns it. */
export interface ListedTask {
  ID: string;
  ServiceID: string;
  NodeID?: string;
  Slot?: number;
  JobIteration?: { Index?: number };
  Spec: TaskSpec;
  Status: TaskStatus;
  DesiredState: string;
  CreatedAt: string;
  Version: { Index: number };
  NetworksAttachments?: { Network: { ID: NetworkId } }[];
}

export interface TaskListFlags extends ListOptions {
  readonly filter?: string[];
  readonly trunc?: boolean;
  readonly resolve?: boolean;
}

/** Adds the options that lists of tasks have. */
export function taskListOptions(command: Command): Command {
  return listOptions(command)
    .option('-f, --filter <filter>', 'filter by id, name, node or desired-state (key=value)', collect)
    .option('--no-trunc', 'do not truncate output')
    .option('--no-resolve', 'do not map IDs to names');
}

interface Row {
  task: ListedTask;
  name: string;
  node: string;
}

/** Prints the tasks that match `scope` and the user's filters. Within each slot, the newest task comes first. */
export async function listTasks(
  context: Context,
  scope: Record<string, readonly string[]>,
  flags: TaskListFlags,
): Promise<void> {
  const client = context.client();
  const filters: Record<string, Record<string, true>> = {};
  const add = (key: string, value: string): void => {
    filters[key] = { ...filters[key], [value]: true };
  };
  for (const [key, values] of Object.entries(scope)) for (const value of values) add(key, value);
  for (const [key, value] of (flags.filter ?? []).map(splitFilter)) add(key, value);
  const [tasks, services, nodes] = await Promise.all([
    client.get<ListedTask[]>('/tasks', { filters: JSON.stringify(filters) }),
    client.get<Service[]>('/services'),
    client.get<ClusterNode[]>('/nodes'),
  ]);
  const serviceNames = new Map<string, string>(services.map((service) => [service.ID, service.Spec.Name]));
  const nodeNames = new Map<string, string>(nodes.map((node) => [node.ID, node.Description.Hostname]));
  const rows = tasks.map((task) => ({
    task,
    name: taskName(
      task,
      flags.resolve === false ? task.ServiceID : (serviceNames.get(task.ServiceID) ?? task.ServiceID),
    ),
    node: task.NodeID
      ? flags.resolve === false
        ? task.NodeID
        : (nodeNames.get(task.NodeID) ?? task.NodeID)
      : '',
  }));
  const width = flags.trunc === false ? Number.POSITIVE_INFINITY : 60;
  printList(
    indentHistory(sortRows(rows), flags),
    columns(width, context.clock.now()),
    (row) => row.task.ID,
    flags,
  );
}

function taskName(task: ListedTask, service: string): string {
  return `${service}.${task.Slot || task.NodeID || ''}`;
}

function sortRows(rows: Row[]): Row[] {
  return rows.sort(
    (a, b) => naturalOrder(a.name, b.name) || b.task.CreatedAt.localeCompare(a.task.CreatedAt),
  );
}

/** Docker marks the earlier tasks of a slot with ` \_ ` before the name. */
function indentHistory(rows: Row[], flags: TaskListFlags): Row[] {
  if (flags.quiet || (flags.format !== undefined && !flags.format.startsWith('table'))) return rows;
  return rows.map((row, index) =>
    rows[index - 1]?.name === row.name ? { ...row, name: ` \\_ ${row.name}` } : row,
  );
}

function columns(width: number, nowMs: number): Column<Row>[] {
  const isCut = width !== Number.POSITIVE_INFINITY;
  return [
    {
      heading: 'ID',
      field: 'ID',
      value: ({ task }) => (isCut ? task.ID.slice(0, 12) : task.ID),
    },
    { heading: 'NAME', field: 'Name', value: ({ name }) => name },
    {
      heading: 'IMAGE',
      field: 'Image',
      value: ({ task }) => imageName(task.Spec.ContainerSpec.Image, width),
      raw: ({ task: { Spec } }) =>
        isCut ? shortImageName(Spec.ContainerSpec.Image) : Spec.ContainerSpec.Image,
    },
    { heading: 'NODE', field: 'Node', value: ({ node }) => node },
    { heading: 'DESIRED STATE', field: 'DesiredState', value: ({ task }) => capital(task.DesiredState) },
    {
      heading: 'CURRENT STATE',
      field: 'CurrentState',
      value: ({ task }) => `${capital(task.Status.State)} ${ago(task.Status.Timestamp, nowMs).toLowerCase()}`,
    },
    {
      heading: 'ERROR',
      field: 'Error',
      value: ({ task }) => errorOf(task, width),
      raw: ({ task: { Status } }) => quoted(isCut ? cut(Status.Err ?? '', dockerErrorWidth) : Status.Err),
    },
    {
      heading: 'PORTS',
      field: 'Ports',
      value: ({ task }) => (task.Status.PortStatus?.Ports ?? []).map(portText).join(','),
    },
  ];
}

/** Docker's table truncates errors to this width. Shoal's default table shows more. */
const dockerErrorWidth = 30;

function quoted(text: string | undefined): string {
  return text ? `"${text}"` : '';
}

function imageName(image: string, width: number): string {
  return width === Number.POSITIVE_INFINITY ? image : image.replace(/@sha256:[0-9a-f]+$/, '');
}

/** Returns why the task waits or has ended. The reason for waiting is truncated less than the error of an ended task. */
function errorOf(task: ListedTask, width: number): string {
  const text = task.Status.Err ?? '';
  if (text === '') return '';
  return cut(`"${text}"`, isTerminal(task.Status.State) ? width : Math.max(width, 100));
}

/** Formats a published port, such as `*:8080->80/tcp` or `127.0.0.1:8080->80/tcp`. */
export function portText(port: AddressedPort): string {
  return `${addressText(port.HostIP)}:${port.PublishedPort ?? ''}->${port.TargetPort}/${port.Protocol ?? 'tcp'}`;
}

/** Formats the routing mesh's ports. Consecutive ports become a range, such as `*:8080-8081->80-81/tcp`. */
export function ingressPorts(ports: readonly AddressedPort[]): string {
  return [...groupBy(ports.filter(isIngressPort), ({ HostIP }) => addressText(HostIP))]
    .flatMap(([address, own]) => rangesOf(own).map((range) => `${address}:${range}`))
    .join(', ');
}

function rangesOf(ports: readonly AddressedPort[]): string[] {
  const numbers = ports
    .map(({ Protocol = 'tcp', PublishedPort = 0, TargetPort }) => ({ Protocol, PublishedPort, TargetPort }))
    .sort((a, b) => a.Protocol.localeCompare(b.Protocol) || a.PublishedPort - b.PublishedPort);
  const ranges: { protocol: string; published: number[]; targets: number[] }[] = [];
  for (const { Protocol, PublishedPort, TargetPort } of numbers) {
    const range = ranges.at(-1);
    const lastTarget = range?.targets.at(-1) ?? 0;
    const isNext =
      range?.protocol === Protocol &&
      PublishedPort - range.published.at(-1)! <= 1 &&
      (TargetPort === lastTarget + 1 || (TargetPort === lastTarget && range.targets[0] === lastTarget));
    if (isNext) {
      range.published.push(PublishedPort);
      range.targets.push(TargetPort);
    } else ranges.push({ protocol: Protocol, published: [PublishedPort], targets: [TargetPort] });
  }
  return ranges.map(
    ({ protocol, published, targets }) => `${rangeText(published)}->${rangeText(targets)}/${protocol}`,
  );
}

function rangeText(numbers: readonly number[]): string {
  const [first, last] = [numbers[0], numbers.at(-1)];
  return first === last ? String(first) : `${first}-${last}`;
}
