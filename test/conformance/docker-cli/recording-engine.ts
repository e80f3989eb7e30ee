/**
 * A fake engine that acts as a swarm manager for the docker CLI. It stores the CLI's specs unchanged, and answers later requests from those specs. It
 * checks nothing and runs nothing.
 */
import http from 'node:http';
import type { Json } from './case.ts';

/** The kinds of objects that the docker CLI creates, named as in the API paths. */
export const recordedKinds = ['services', 'networks', 'secrets', 'configs'] as const;
export type RecordedKind = (typeof recordedKinds)[number];

export interface RecordedObject {
  readonly ID: string;
  readonly Version: { readonly Index: number };
  readonly CreatedAt: string;
  readonly UpdatedAt: string;
  /** The body of the last request that created or updated the object. */
  readonly Spec: Json;
}

interface Answer {
  readonly status: number;
  readonly body: unknown;
}

const apiVersion = '1.51';
const createdAt = '2026-01-01T00:00:00Z';

export class RecordingEngine {
  readonly #server = http.createServer((request, response) => void this.#respond(request, response));
  readonly #objects = new Map<string, { kind: RecordedKind; object: RecordedObject }>();
  #index = 1;

  /** Starts the engine at a socket path that does not exist yet. */
  static async start(socketPath: string): Promise<RecordingEngine> {
    const engine = new RecordingEngine();
    await new Promise<void>((resolve, reject) => {
      engine.#server.once('error', reject).listen(socketPath, resolve);
    });
    return engine;
  }

  stop(): Promise<void> {
    this.#server.closeAllConnections();
    return new Promise((resolve) => this.#server.close(() => resolve()));
  }

  /** Returns the stored specs of one kind, in order of creation. */
  specs(kind: RecordedKind): Json[] {
    return this.#list(kind).map(({ Spec }) => Spec);
  }

  /** Forgets all objects. */
  clear(): void {
    this.#objects.clear();
  }

  /** Stores an object as if the docker CLI had created it. */
  put(
    kind: RecordedKind,
    Spec: Json,
    ID = `${kind.slice(0, 1)}${String(this.#index).padStart(24, '0')}`,
  ): string {
    this.#index += 1;
    const object = { ID, Version: { Index: this.#index }, CreatedAt: createdAt, UpdatedAt: createdAt, Spec };
    this.#objects.set(ID, { kind, object });
    return ID;
  }

  #list(kind: RecordedKind): RecordedObject[] {
    return [...this.#objects.values()].filter((entry) => entry.kind === kind).map(({ object }) => object);
  }

  async #respond(request: http.IncomingMessage, response: http.ServerResponse): Promise<void> {
    const chunks: Buffer[] = [];
    for await (const chunk of request) chunks.push(chunk as Buffer);
    const text = Buffer.concat(chunks).toString('utf8');
    const url = new URL(request.url ?? '/', 'http://engine');
    const path = url.pathname.replace(/^\/v[\d.]+/, '').slice(1);
    const { status, body } = this.#answer(request.method ?? 'GET', path, url.searchParams, text);
    response.writeHead(status, {
      'Content-Type': 'application/json',
      'Api-Version': apiVersion,
      Ostype: 'linux',
    });
    response.end(request.method === 'HEAD' ? '' : JSON.stringify(body));
  }

  #answer(method: string, path: string, query: URLSearchParams, text: string): Answer {
    const body: Json = text === '' ? {} : JSON.parse(text);
    if (path === '_ping') return { status: 200, body: 'OK' };
    if (path === 'version') return { status: 200, body: { ApiVersion: apiVersion, Version: '28.5.2' } };
    if (path === 'info') {
      const Swarm = { LocalNodeState: 'active', ControlAvailable: true, NodeID: 'n'.repeat(25) };
      return { status: 200, body: { Swarm, OSType: 'linux' } };
    }
    if (path === 'tasks' || path === 'nodes') return { status: 200, body: [] };
    const [kind, name = '', action] = path.split('/') as [RecordedKind, string?, string?];
    if (!recordedKinds.includes(kind)) return { status: 404, body: { message: `no answer to ${path}` } };
    if (method === 'GET' && name === '') {
      const filters: Filters = JSON.parse(query.get('filters') ?? '{}');
      const found = this.#list(kind).filter((each) => isChosen(each, filters));
      return { status: 200, body: found.map((each) => shown(kind, each)) };
    }
    if (method === 'POST' && name === 'create') {
      const ID = this.put(kind, body);
      return { status: 201, body: { ID, Id: ID } };
    }
    const found = this.#list(kind).find(({ ID, Spec }) => ID === name || Spec.Name === name);
    if (!found) return { status: 404, body: { message: `${kind.slice(0, -1)} ${name} not found` } };
    if (method === 'POST' && action === 'update') this.put(kind, body, found.ID);
    if (method === 'DELETE') this.#objects.delete(found.ID);
    return { status: 200, body: method === 'GET' ? shown(kind, found) : {} };
  }
}

/** Filters in the form `{label: {"key=value": true}}`. A filter matches when any of its values matches. */
type Filters = Readonly<Record<string, Readonly<Record<string, boolean>>>>;

/** Whether the object matches the label, name and id filters. Other filters are ignored. */
function isChosen({ ID, Spec }: RecordedObject, filters: Filters): boolean {
  const labels = (Spec.Labels ?? {}) as Readonly<Record<string, string>>;
  const tests: Readonly<Record<string, (value: string) => boolean>> = {
    label: (value) =>
      Object.entries(labels).some(([key, text]) => value === key || value === `${key}=${text}`),
    name: (value) => String(Spec.Name).startsWith(value),
    id: (value) => ID.startsWith(value),
  };
  return Object.entries(tests).every(
    ([name, test]) => !filters[name] || Object.keys(filters[name]).some(test),
  );
}

/** Formats an object as the Docker API does: networks have their fields at the top level, and services have a task count. */
function shown(kind: RecordedKind, object: RecordedObject): Json {
  if (kind === 'networks') return { ...object.Spec, Id: object.ID, Scope: 'swarm' };
  if (kind !== 'services') return object;
  const DesiredTasks = object.Spec.Mode?.Replicated?.Replicas ?? 1;
  return { ...object, ServiceStatus: { RunningTasks: DesiredTasks, DesiredTasks, CompletedTasks: 0 } };
}
