/** Clients that request a stream from a daemon and disconnect early. */
import { once } from 'node:events';
import { readdirSync } from 'node:fs';
import { connect } from 'node:net';
import type { ApiClient } from '../../../cli/client/api-client.ts';

export const moments = ['before', 'after'] as const;
/** Whether the client disconnects before or after the response headers. */
export type Moment = (typeof moments)[number];

/** The service and the running task that the requests refer to. */
export interface StreamTarget {
  readonly api: ApiClient;
  readonly service: string;
  readonly task: string;
}

function head(request: string, ...headers: string[]): string {
  return [`${request} HTTP/1.1`, 'Host: shoal', ...headers, '', ''].join('\r\n');
}

/** Creates an exec instance that runs until its input ends, and returns its API path. */
async function createExec({ api, task }: StreamTarget): Promise<string> {
  const command = { Cmd: ['cat'], AttachStdin: true, AttachStdout: true };
  return `/exec/${(await api.post<{ Id: string }>(`/tasks/${task}/exec`, command)).Id}`;
}

const json = ['Content-Type: application/json', 'Content-Length: 2'];
const webSocket = [
  'Upgrade: websocket',
  'Sec-WebSocket-Version: 13',
  `Sec-WebSocket-Key: ${'A'.repeat(22)}==`,
];

/** The bytes of a request for each kind of stream. */
export const streamRequests = {
  'service logs': ({ service }) => head(`GET /services/${service}/logs?follow=1&stdout=1`),
  'task logs': ({ task }) => head(`GET /tasks/${task}/logs?follow=1&stdout=1`),
  events: () => head('GET /events'),
  overview: () => head('GET /swarm/overview?follow=1'),
  progress: ({ service }) => head(`GET /swarm/progress?follow=1&services=${service}`),
  backup: () => head('POST /swarm/backup', `X-Shoal-Backup-Key: ${btoa('a key that is long enough')}`),
  'exec output': async (target) => `${head(`POST ${await createExec(target)}/start`, ...json)}{}`,
  'hijacked exec': async (target) =>
    `${head(`POST ${await createExec(target)}/start`, 'Connection: Upgrade', 'Upgrade: tcp', ...json)}{}`,
  'exec on a WebSocket': async (target) =>
    head(`GET ${await createExec(target)}/ws`, 'Connection: Upgrade', ...webSocket),
} satisfies Record<string, (target: StreamTarget) => string | Promise<string>>;

export type StreamKind = keyof typeof streamRequests;

/** Sends `request` and disconnects. When `moment` is after the response headers, it throws if they report an error. */
export async function dropStream(socketPath: string, request: string, moment: Moment): Promise<void> {
  const connection = connect(socketPath);
  try {
    await once(connection, 'connect');
    await new Promise((resolve) => connection.write(request, resolve));
    if (moment === 'before') return;
    const [response] = await once(connection, 'data', { signal: AbortSignal.timeout(60_000) });
    if (!/^HTTP\/1\.1 (200|101) /.test(String(response))) throw new Error(`${request} got ${response}`);
  } finally {
    connection.destroy();
  }
}

export function openFiles(pid: number | undefined): number {
  return readdirSync(`/proc/${pid}/fd`).length;
}
