/**
 * Loads responses of a stock Docker Engine that were recorded with and without a swarm. Their objects are stored in a test host,
 * whose fake engine returns the recorded networks and engine information.
 */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import http from 'node:http';
import os from 'node:os';
import path from 'node:path';
import { type Change, newMeta } from '../../../manager/model/change.ts';
import type { AnyObject, Kind } from '../../../manager/model/tables.ts';
import { newId, type RevisionId } from '../../../proto/objects/ids.ts';
import type { TestHost } from '../../manager/api/host.ts';

// biome-ignore lint/suspicious/noExplicitAny: recorded bodies have whatever shape Docker gave them
export type Body = any;

export interface Recorded {
  /** The method and URL. */
  readonly request: string;
  readonly status: number;
  readonly headers: Record<string, string>;
  readonly body: Body;
}

/** Requests and responses by a short name of the request. */
export type Recording = Record<string, Recorded>;

export function readCorpus<T>(folder: string, name: string): T {
  return JSON.parse(readFileSync(path.join(folder, name), 'utf8')) as T;
}

// ---------------------------------------------------------------- storing the recorded objects

/** Stores the objects of the recorded swarm in `host`. */
export function storeRecorded(host: TestHost, recording: Recording): void {
  const body = (key: string): Body => recording[key]!.body;
  const own = host.store.get('node', host.nodeId)!;
  const cluster = host.store.cluster()!;
  const changes: Change[] = [
    { op: 'remove', kind: 'node', id: own.ID },
    { op: 'remove', kind: 'cluster', id: cluster.ID },
    create('cluster', { ...body('/swarm'), DefaultAddrPool: [], Private: cluster.Private }),
  ];
  for (const node of body('/nodes')) changes.push(create('node', storedNode(node)));
  for (const secret of body('/secrets')) changes.push(create('secret', secret));
  for (const config of body('/configs')) changes.push(create('config', config));
  for (const network of body('/networks')) {
    if (network.Scope === 'swarm') changes.push(create('network', storedNetwork(body('/tasks'), network)));
  }
  const revisions = new Map<string, RevisionId>();
  for (const service of body('/services')) {
    changes.push(...storedService(host, service, body('/tasks'), revisions));
  }
  for (const task of body('/tasks')) changes.push(create('task', storedTask(task, revisions)));
  host.apply(changes);
}

function create(kind: Kind, object: Body): Change {
  return { op: 'create', kind, object: object as AnyObject } as Change;
}

function storedNode(node: Body): Body {
  const Engine = { Labels: {}, ...node.Description.Engine };
  return { ...node, Description: { ...node.Description, Engine }, Private: { Role: node.Spec.Role } };
}

/** Takes a network's stored form from the recorded tasks, which embed it. */
function storedNetwork(tasks: Body[], network: Body): Body {
  const attached = tasks
    .flatMap((task) => task.NetworksAttachments ?? [])
    .find((attachment: Body) => attachment.Network.ID === network.Id).Network;
  const Spec = { Labels: {}, ...attached.Spec, DriverConfiguration: { Name: network.Driver } };
  return { ...attached, Spec };
}

function revisionKey(serviceId: string, template: Body): string {
  const { Runtime: _runtime, ...rest } = template;
  return `${serviceId} ${JSON.stringify(rest)}`;
}

function storedService(
  host: TestHost,
  service: Body,
  tasks: Body[],
  revisions: Map<string, RevisionId>,
): Change[] {
  const templates = [
    service.Spec.TaskTemplate,
    ...tasks.filter((task) => task.ServiceID === service.ID).map((task) => task.Spec),
  ];
  const changes: Change[] = [];
  for (const template of templates) {
    const key = revisionKey(service.ID, template);
    if (revisions.has(key)) continue;
    const id = newId<RevisionId>(host.random);
    revisions.set(key, id);
    const Spec = { ...service.Spec, TaskTemplate: { ...template, Runtime: 'container' } };
    changes.push(create('revision', { ...newMeta(id), ServiceID: service.ID, Number: revisions.size, Spec }));
  }
  const RevisionID = revisions.get(revisionKey(service.ID, service.Spec.TaskTemplate));
  const { JobStatus } = service;
  const job = JobStatus
    ? { JobStatus: { ...JobStatus, JobIteration: { Index: 0, ...JobStatus.JobIteration } } }
    : {};
  return [...changes, create('service', { ...service, ...job, Private: { RevisionID } })];
}

function storedTask(task: Body, revisions: Map<string, RevisionId>): Body {
  const { Spec, NetworksAttachments, JobIteration, ...rest } = task;
  const RevisionID = revisions.get(revisionKey(task.ServiceID, Spec));
  const attachments = NetworksAttachments?.map((attachment: Body) => ({
    NetworkID: attachment.Network.ID,
    Addresses: attachment.Addresses,
  }));
  return {
    ...rest,
    RevisionID,
    // Docker omits the value 0 for the first slot and for a job's first iteration.
    ...(JobIteration ? { JobIteration: { Index: 0, ...JobIteration }, Slot: task.Slot ?? 0 } : {}),
    ...(attachments ? { NetworksAttachments: attachments } : {}),
    Private: {},
  };
}

// ---------------------------------------------------------------- the fake engine

/** A fake engine that returns the recorded engine's information and local networks. */
export class RecordedEngine {
  readonly socketPath: string;
  readonly #folder = mkdtempSync(path.join(os.tmpdir(), 'shoal-recorded-'));
  readonly #server: http.Server;

  constructor(recording: Recording) {
    this.socketPath = path.join(this.#folder, 'engine.sock');
    const own = (recording['/networks']!.body as Body[]).filter((network) => network.Scope === 'local');
    const inspected = Object.values(recording)
      .map(({ body }) => body)
      .filter((body) => body?.Scope === 'local' && !Array.isArray(body));
    this.#server = http.createServer((request, response) => {
      const target = (request.url ?? '').replace(/^\/v\d+\.\d+/, '').replace(/\?.*/, '');
      const answer = (status: number, body: unknown): void => {
        response.writeHead(status, { 'content-type': 'application/json', 'api-version': '1.41' });
        response.end(JSON.stringify(body));
      };
      const named = decodeURIComponent(target.replace('/networks/', ''));
      if (target === '/_ping') answer(200, 'OK');
      else if (target === '/info' || target === '/version') answer(200, recording[target]!.body);
      else if (target === '/networks') answer(200, own);
      else {
        const found = inspected.find((network) => network.Id === named || network.Name === named);
        answer(found ? 200 : 404, found ?? { message: `network ${named} not found` });
      }
    });
  }

  async start(): Promise<this> {
    await new Promise<void>((resolve) => this.#server.listen(this.socketPath, resolve));
    return this;
  }

  async close(): Promise<void> {
    this.#server.closeAllConnections();
    await new Promise((resolve) => this.#server.close(resolve));
    rmSync(this.#folder, { recursive: true, force: true });
  }
}
