/** The page's copy of the cluster state, which the overview stream keeps up to date. */

import { batch, computed, type Signal, signal } from '@preact/signals';
import type {
  Amounts,
  NodeRow,
  OverviewMessage,
  RowKind,
  Rows,
  TaskRow,
} from '../../../../proto/api/overview.ts';
import type { Caller } from '../../../../proto/objects/access.ts';
import { call, open, parseResponse, readChunks, repeat } from './api.ts';
import { now } from './clock.ts';
import { problems } from './problems.ts';
import { naturalOrder } from './text.ts';

export type SecretRow = Rows['secret'];

/** The stream counts as broken after this long without data. The daemon sends a line every 2 s. */
const silenceMs = 10_000;

export const byId: { [K in RowKind]: Signal<ReadonlyMap<string, Rows[K]>> } = {
  node: signal(new Map()),
  service: signal(new Map()),
  task: signal(new Map()),
  network: signal(new Map()),
  secret: signal(new Map()),
};
/** The logged-in user. Undefined until the cluster state has been loaded. */
export const user = signal<Caller | undefined>(undefined);
/** The last deployment that this page has made. */
export const ownDeployment = signal<{ stack: string; number: number } | undefined>(undefined);
const failure = signal('');
let heardAt = now.value;

/** The reason why the shown data may be out of date. Empty while the data is current. */
export const connectionProblem = computed(() => {
  const isSilent = now.value - heardAt > silenceMs && !document.hidden;
  const cause = failure.value || (isSilent ? 'The manager does not answer.' : '');
  return cause && `${cause}${otherManagersAdvice()}`;
});

/** Suggests opening another manager's dashboard, because the page can't connect to other managers itself. */
function otherManagersAdvice(): string {
  const managers = nodes.value.filter(({ Role }) => Role !== 'worker');
  if (managers.length < 2) return '';
  const listed = managers.map(({ Name, Address }) => `${Name} (${Address})`).join(', ');
  return `\nIf this manager is down, open the dashboard of another one: shoal -H ssh://USER@HOST dashboard. The managers are ${listed}.`;
}

export const isAdmin = computed(() => user.value?.Role === 'admin');
export const mayDeploy = computed(() => isAdmin.value || user.value?.Role === 'deploy');

function sorted<T extends { Name: string }>(rows: Signal<ReadonlyMap<string, T>>) {
  return computed(() => [...rows.value.values()].sort((a, b) => naturalOrder(a.Name, b.Name)));
}

export const nodes = sorted(byId.node);
export const services = sorted(byId.service);
export const networks = sorted(byId.network);
export const secrets = sorted(byId.secret);
export const tasks = computed(() =>
  [...byId.task.value.values()].filter(({ ServiceID }) => byId.service.value.has(ServiceID)),
);
export const stacks = computed(() =>
  Map.groupBy(
    services.value.filter(({ Stack }) => Stack),
    ({ Stack }) => Stack!,
  ),
);
const tasksByNode = computed(() => Map.groupBy(tasks.value, ({ NodeID }) => NodeID));

export function tasksOn(node: NodeRow): TaskRow[] {
  return tasksByNode.value.get(node.ID) ?? [];
}

export function nodeName(id = ''): string {
  return byId.node.value.get(id)?.Name ?? id;
}

export function taskName({ ServiceID, Slot, NodeID }: TaskRow): string {
  return `${byId.service.value.get(ServiceID)?.Name ?? ServiceID}.${Slot ?? nodeName(NodeID)}`;
}

export function sum(amounts: readonly (Amounts | undefined)[]): Amounts {
  const total = { NanoCPUs: 0, MemoryBytes: 0 };
  for (const one of amounts) {
    total.NanoCPUs += one?.NanoCPUs ?? 0;
    total.MemoryBytes += one?.MemoryBytes ?? 0;
  }
  return total;
}

export function reservedOn(node: NodeRow): Amounts {
  return sum(tasksOn(node).map(({ Reserved }) => Reserved));
}

export function followCluster(): void {
  repeat(1_000, follow, (message) => {
    failure.value = message;
  });
}

async function follow(signal: AbortSignal): Promise<void> {
  heardAt = now.value;
  const [response, me] = await Promise.all([
    open('/swarm/overview?follow=1', { signal }),
    call<Caller>('GET', '/users/me'),
  ]);
  const decoder = new TextDecoder();
  const messages: OverviewMessage[] = [];
  let rest = '';
  let isFirst = true;
  for await (const chunk of readChunks(response)) {
    heardAt = now.value;
    const lines = (rest + decoder.decode(chunk, { stream: true })).split('\n');
    rest = lines.pop()!;
    messages.push(...lines.map((line) => parseResponse(line)));
    const complete = messages.splice(0, messages.findLastIndex(({ More }) => !More) + 1);
    if (complete.length === 0) continue;
    batch(() => {
      for (const kind of Object.keys(byId)) apply(kind as RowKind, complete, isFirst);
      const listed = complete.findLast(({ Problems }) => Problems)?.Problems;
      if (listed || isFirst) problems.value = listed ?? [];
      user.value = me;
      failure.value = '';
    });
    isFirst = false;
  }
  throw new Error('The manager closed the connection.');
}

function apply<K extends RowKind>(kind: K, messages: readonly OverviewMessage[], isFirst: boolean): void {
  if (!isFirst && !messages.some(({ Changed, Removed }) => kind in Changed || kind in Removed)) return;
  const rows = new Map<string, Rows[K]>(isFirst ? [] : byId[kind].value);
  for (const { Changed, Removed } of messages) {
    for (const row of Changed[kind] ?? []) rows.set(row.ID, row);
    for (const id of Removed[kind] ?? []) rows.delete(id);
  }
  byId[kind].value = rows;
}
