import assert from 'node:assert/strict';
import type { LogEntry } from '../../../manager/logs/log-cursor.ts';
import { noticeAttribute } from '../../../manager/logs/message-conversion.ts';
import type { LogQuery } from '../../../manager/logs/reader.ts';
import { readInOrder } from '../../../manager/logs/replica-order.ts';
import type { View } from '../../../manager/model/view.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';

/** `tasks` lists `ID[:STATE[:NODE]]` in the order of creation. An id's letter is its replica, capital letters are of a second service, and each task has two lines. */
async function logsOf(tasks: string, over: Partial<LogQuery> = {}, sharesTail = true): Promise<string> {
  const stored = tasks.split(' ').map((text, at) => {
    const [ID = '', State = 'shutdown', NodeID = 'ready'] = text.split(':');
    const ServiceID = ID === ID.toLowerCase() ? 'first' : 'second';
    return {
      ID,
      ServiceID,
      NodeID,
      Slot: ID.toLowerCase().charCodeAt(0),
      Status: { State },
      CreatedAt: String(at),
    };
  });
  const view = {
    find: () => stored,
    get: (_: string, id: string) => ({ Status: { State: id === 'down' ? 'down' : 'ready' } }),
  } as unknown as View;
  const line = (taskId: string, text: string, attributes = {}) =>
    ({ taskId, data: Buffer.from(text), attributes }) as unknown as LogEntry;
  /** Like a node, it mixes the tasks' lines. */
  async function* read({ taskIds, tail = 2, follow }: LogQuery) {
    const selected = stored.filter(({ ID }) => taskIds.length === 0 || taskIds.includes(ID)).reverse();
    if (taskIds.length > 0) assert.ok(!follow && selected.every(({ NodeID }) => NodeID !== 'down'));
    if (follow) yield line(stored[0]!.ID, 'notice', { [noticeAttribute]: 'node' });
    const answering = selected.filter(({ NodeID }) => NodeID === 'ready');
    for (const letter of ['x', 'y'].slice(Math.max(0, 2 - tail)))
      for (const { ID } of answering) yield line(ID, ID + letter);
    if (answering.length < selected.length) throw new ShoalError('unavailable', 'incomplete');
  }
  const query = { serviceIds: ['s'], taskIds: [], stdout: true, stderr: true, follow: false, ...over };
  const texts: string[] = [];
  try {
    for await (const { data } of readInOrder(read, view, query, sharesTail)) texts.push(String(data));
  } catch (error) {
    texts.push((error as Error).message);
  }
  return texts.join(' ');
}

describe('logs/replica-order', () => {
  const cases: [title: string, logs: Parameters<typeof logsOf>, expected: string][] = [
    ['sends the oldest task first', ['a1 a2 a3:running'], 'a1x a1y a2x a2y a3x a3y'],
    ['sends a task that outlasted its replacement last', ['a1:running a2:failed'], 'a2x a2y a1x a1y'],
    ['counts the tail across a replica’s tasks', ['a1 a2 a3:running', { tail: 3 }], 'a2y a3x a3y'],
    ['counts the tail for each replica', ['a1 b1 a2 b2 c1', { tail: 1 }], 'c1y b2y a2y'],
    ['counts the tail for each service', ['a1 A1 a2 A2', { tail: 1 }], 'A2y a2y'],
    ['keeps Docker’s tail unless asked', ['a1 a2', { tail: 1 }, false], 'a1y a2y'],
    ['sends nothing for a tail of 0', ['a1 a2', { tail: 0 }], ''],
    ['skips no line of two running tasks', ['a1 a2:running a3:running', { tail: 1 }], 'a3y a2y'],
    ['passes on notices while following', ['a1 a2:running', { follow: true }], 'a1x a1y notice a2x a2y'],
    ['does not wait for a node that is down', ['a1 a2:running:down a3:failed:down'], 'a1x a1y incomplete'],
    ['reports a silent node at the end', ['a1 a2:failed:silent a3'], 'a1x a1y a3x a3y incomplete'],
  ];
  for (const [title, logs, expected] of cases)
    it(title, async () => assert.equal(await logsOf(...logs), expected));
});
