/** One of the two clusters: sends requests, and remembers the ids and specs that it has returned. */
import { request } from 'node:http';
import { text } from 'node:stream/consumers';

export type Kind = 'service' | 'network' | 'secret' | 'config' | 'node';

export interface Request {
  readonly method: 'GET' | 'POST' | 'DELETE';
  /** With the API version and the query. */
  readonly path: string;
  readonly body?: unknown;
}

export interface Response {
  readonly status: number;
  // biome-ignore lint/suspicious/noExplicitAny: tests read arbitrary responses
  readonly body: any;
}

/** Integers above 2^53 keep their digits, as they do in clients that are written in Go or Python. */
export function toJson(value: unknown): string {
  const marked = JSON.stringify(value, (_, one) => (typeof one === 'bigint' ? `integer:${one}` : one));
  return marked.replaceAll(/"integer:(\d+)"/g, '$1');
}

function fromJson(json: string): unknown {
  const marked = json.replaceAll(/(?<=":)\d{16,}/g, '"integer:$&"');
  return JSON.parse(marked, (_, one) =>
    typeof one === 'string' && one.startsWith('integer:') ? BigInt(one.slice('integer:'.length)) : one,
  );
}

export class Side {
  readonly #socketPath: string;
  /** By kind and name. */
  readonly #ids = new Map<string, string>();
  /** The kind and name of every id that the cluster has returned. */
  readonly #objects = new Map<string, string>();

  constructor(socketPath: string) {
    this.#socketPath = socketPath;
  }

  readonly idOf = (kind: Kind, name: string): string => this.#ids.get(`${kind} ${name}`) ?? 'x'.repeat(25);

  remember(kind: Kind, name: string, id: string): void {
    this.#ids.set(`${kind} ${name}`, id);
    this.#objects.set(id, `${kind} ${name}`);
  }

  /** Replaces an id with a text that is the same for both clusters. */
  named(value: string): string {
    return this.#objects.has(value) ? `the id of ${this.#objects.get(value)}` : value;
  }

  send({ method, path, body }: Request): Promise<Response> {
    return new Promise((resolve, reject) => {
      const headers = body === undefined ? {} : { 'Content-Type': 'application/json' };
      request({ socketPath: this.#socketPath, method, path, headers }, (response) => {
        text(response)
          .then((json) => resolve({ status: response.statusCode!, body: json && fromJson(json) }))
          .catch(reject);
      })
        .on('error', reject)
        .end(body === undefined ? undefined : toJson(body));
    });
  }
}
