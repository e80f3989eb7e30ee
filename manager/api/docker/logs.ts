/** The logs of a service, a task or a stack: log lines from all nodes that run the tasks, as one stream. */
import { once } from 'node:events';
import { isDeepStrictEqual } from 'node:util';
import type { Request, Response, Router } from 'express';
import { errorCodeHeader } from '../../../proto/api/http-errors.ts';
import { frame, streamNumbers } from '../../../proto/engine/stream-frames.ts';
import { nodeIdLabel, serviceIdLabel, taskIdLabel } from '../../../proto/objects/container-labels.ts';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { JoinedWrites } from '../../../proto/runtime/joined-writes.ts';
import type { LogEntry } from '../../logs/log-cursor.ts';
import type { LogQuery } from '../../logs/reader.ts';
import { readInOrder } from '../../logs/replica-order.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';
import { lookup, stackServiceIds } from '../http/lookup.ts';
import { apiVersion, looseFlag, managedCluster, pathParameter, query } from '../http/request.ts';
import { outputType, streamResponse } from '../http/response-stream.ts';

/** From this API version on, the content type says whether stdout and stderr are sent in separate frames. */
const typedStreamMinor = 42;

export function addLogHandlers(router: Router, host: ApiHost): void {
  router.get('/services/:id/logs', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const service = lookup(cluster.store, 'service', pathParameter(request, 'id'));
    const isRaw = service.Spec.TaskTemplate.ContainerSpec.TTY === true;
    await sendLogs(cluster, request, response, { serviceIds: [service.ID], taskIds: [] }, isRaw);
  });
  router.get('/tasks/:id/logs', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const task = lookup(cluster.store, 'task', pathParameter(request, 'id'));
    const template = cluster.store.get('revision', task.RevisionID)?.Spec.TaskTemplate;
    const isRaw = template?.ContainerSpec.TTY === true;
    await sendLogs(cluster, request, response, { serviceIds: [], taskIds: [task.ID] }, isRaw);
  });
  router.get('/stacks/:name/logs', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const serviceIds = stackServiceIds(
      cluster.store,
      pathParameter(request, 'name'),
      query(request, 'services'),
    );
    // Services with and without a terminal share the stream, so all lines get frames.
    const isRaw = false;
    await sendLogs(cluster, request, response, { serviceIds, taskIds: [] }, isRaw);
  });
}

async function sendLogs(
  cluster: ManagedCluster,
  request: Request,
  response: Response,
  target: Pick<LogQuery, 'serviceIds' | 'taskIds'>,
  isRaw: boolean,
): Promise<void> {
  const logQuery = readLogRequest(request, target);
  const lineBytes = lineEncoder(request);
  const encode = (stream: keyof typeof streamNumbers, data: Buffer) =>
    isRaw ? data : frame(streamNumbers[stream], data);
  await streamResponse(response, async ({ signal, begin }) => {
    begin(outputType(isRaw || apiVersion(request) < typedStreamMinor));
    const output = new JoinedWrites(response);
    try {
      const read = (selected: LogQuery) => cluster.logs(selected, signal);
      const lines = looseFlag(request, 'ordered')
        ? readInOrder(read, cluster.store, logQuery, looseFlag(request, 'replica-tail'))
        : read(logQuery);
      for await (const line of lines) {
        output.write(encode(line.stream, lineBytes(line)));
        if (response.writableNeedDrain) await once(response, 'drain', { signal });
      }
    } catch (error) {
      response.addTrailers({ [errorCodeHeader]: isShoalError(error) ? error.code : 'internal' });
      output.write(encode('system', Buffer.from(`Error grabbing logs: ${messageOf(error)}\n`)));
    }
    output.flush();
  });
}

function readLogRequest(request: Request, target: Pick<LogQuery, 'serviceIds' | 'taskIds'>): LogQuery {
  const stdout = looseFlag(request, 'stdout');
  const stderr = looseFlag(request, 'stderr');
  if (!stdout && !stderr) {
    throw new ShoalError('invalid-argument', 'Bad parameters: you must choose at least one stream');
  }
  const tail = readTail(query(request, 'tail'));
  const sinceMs = readTime('since', query(request, 'since'));
  return {
    ...target,
    stdout,
    stderr,
    follow: looseFlag(request, 'follow'),
    ...(sinceMs === undefined ? {} : { sinceMs }),
    ...(tail === undefined ? {} : { tail }),
  };
}

function readTail(text: string): number | undefined {
  if (text === '' || text === 'all') return undefined;
  if (/^-\d+$/.test(text)) throw new ShoalError('invalid-argument', 'negative tail values not supported');
  if (!/^\d+$/.test(text)) {
    throw new ShoalError('invalid-argument', 'tail value must be a positive integer or "all"');
  }
  return Number(text);
}

/** Reads a time: seconds since the epoch, with a fraction, or RFC 3339. Returns ms since the epoch. */
export function readTime(name: string, text: string): number | undefined {
  if (text === '' || text === '0') return undefined;
  if (/^\d+(\.\d+)?$/.test(text)) return Number(text) * 1000;
  const parsed = Date.parse(text);
  if (Number.isNaN(parsed)) {
    throw new ShoalError(
      'invalid-argument',
      `invalid value for "${name}": "${text}" is neither seconds since 1970 nor an RFC 3339 time`,
    );
  }
  return parsed;
}

/**
 * Returns a function that encodes a log line with its optional prefixes: the timestamp and the line's origin. An origin is longer than most lines, so
 * with `details=changes` it is left empty when it is that of the line before.
 */
function lineEncoder(request: Request): (line: LogEntry) => Buffer {
  const hasTime = looseFlag(request, 'timestamps');
  const hasOrigin = looseFlag(request, 'details');
  const repeatsOrigin = query(request, 'details') !== 'changes';
  let last: LogEntry | undefined;
  let origin = '';
  const detailsOf = (line: LogEntry): string => {
    const isSame = last !== undefined && isSameOrigin(last, line);
    last = line;
    if (!isSame) origin = originOf(line);
    return isSame && !repeatsOrigin ? '' : origin;
  };
  return (line) => {
    const prefix = (hasTime ? `${line.timestamp} ` : '') + (hasOrigin ? `${detailsOf(line)} ` : '');
    return Buffer.concat([Buffer.from(prefix), line.data]);
  };
}

function isSameOrigin(one: LogEntry, other: LogEntry): boolean {
  return (
    one.taskId === other.taskId &&
    one.serviceId === other.serviceId &&
    one.nodeId === other.nodeId &&
    isDeepStrictEqual(one.attributes, other.attributes)
  );
}

function originOf(line: LogEntry): string {
  return Object.entries({
    ...line.attributes,
    [nodeIdLabel]: line.nodeId,
    [serviceIdLabel]: line.serviceId,
    [taskIdLabel]: line.taskId,
  })
    .sort(([one], [other]) => (one < other ? -1 : 1))
    .map(([key, value]) => `${queryEscaped(key)}=${queryEscaped(value)}`)
    .join(',');
}

/** Escapes `text` like a URL's query, because clients parse log details that way. */
function queryEscaped(text: string): string {
  return encodeURIComponent(text).replaceAll('%20', '+');
}
