/** Asks the engines of one product what really runs, without that product's help. */
import { type ClientRequest, get, type IncomingHttpHeaders, request } from 'node:http';
import { createInterface } from 'node:readline';
import { buffer } from 'node:stream/consumers';
import { labels, type Program } from './sequence.ts';

export function send(socketPath: string, method: string, path: string, body?: object, type?: string) {
  return new Promise<{ headers: IncomingHttpHeaders; body: Buffer }>((resolve, reject) => {
    const headers = { 'Content-Type': type ?? 'application/json' };
    request({ socketPath, method, path, headers, agent: false }, (response) =>
      buffer(response).then((bytes) => {
        if (response.statusCode! < 400) resolve({ headers: response.headers, body: bytes });
        else reject(new Error(`${method} ${path}: ${bytes}`));
      }, reject),
    )
      .on('error', reject)
      .end(body instanceof Buffer || body === undefined ? body : JSON.stringify(body));
  });
}

interface Labelled {
  readonly service: string;
  readonly program: Program;
  /** The program fails, and is restarted without end. */
  readonly loops: boolean;
}

export interface EngineEvent extends Labelled {
  readonly action: 'start' | 'kill' | 'die';
  readonly exitCode: string | undefined;
  readonly atMs: number;
}

export interface Container extends Labelled {
  readonly id: string;
  readonly socket: string;
  readonly state: string;
  /** Such as `Up 2 seconds (healthy)` or `Exited (0) 1 second ago`. */
  readonly status: string;
  /** The lines since the last start. They are read only for running containers. */
  readonly lines: readonly string[];
  /** Why the engine has given up a crash loop. */
  readonly error: string;
}

type Labels = Readonly<Record<string, string>>;

const labelled = (all: Labels): Labelled => ({
  service: all[labels.service]!,
  program: all[labels.program] as Program,
  loops: labels.loops in all,
});
const isOneOff = (name: string) => name.includes('-run-');

export class Engines {
  /** The events of the project's containers that no step has compared yet. */
  readonly events: EngineEvent[] = [];
  readonly #sockets: readonly string[];
  readonly #label: string;
  readonly #streams: ClientRequest[] = [];

  constructor(sockets: readonly string[], project: string) {
    this.#sockets = sockets;
    this.#label = `${labels.project}=${project}`;
  }

  #filters(more = {}): string {
    return `filters=${encodeURIComponent(JSON.stringify({ label: [this.#label], ...more }))}`;
  }

  async watch(): Promise<void> {
    const path = `/events?${this.#filters({ type: ['container'], event: ['start', 'kill', 'die'] })}`;
    for (const socketPath of this.#sockets)
      await new Promise((resolve, reject) => {
        const stream = get({ socketPath, path, agent: false }, (response) => {
          resolve(undefined);
          const lines = createInterface({ input: response }).on('error', () => {});
          lines.on('line', (line) => this.#record(line));
        });
        this.#streams.push(stream.on('error', reject));
      });
  }

  #record(line: string): void {
    const { Action: action, Actor, timeNano } = JSON.parse(line);
    const { name, exitCode } = Actor.Attributes;
    if (!isOneOff(name))
      this.events.push({ ...labelled(Actor.Attributes), action, exitCode, atMs: timeNano / 1e6 });
  }

  close(): void {
    for (const stream of this.#streams) stream.destroy();
  }

  async containers(): Promise<Container[]> {
    const all: Container[] = [];
    for (const socket of this.#sockets) {
      const { body } = await send(socket, 'GET', `/containers/json?all=1&${this.#filters()}`);
      for (const { Id: id, Names, Labels, State: state, Status } of JSON.parse(String(body))) {
        if (isOneOff(Names[0] ?? '')) continue;
        const lines = state === 'running' ? await linesOf(socket, id) : [];
        // Shoal's nodes remove exited containers at any time.
        const hasLooped = state === 'exited' && labels.loops in Labels;
        const error = hasLooped
          ? await stateOf(socket, id).then(
              (one) => one.Error,
              () => '',
            )
          : '';
        all.push({ ...labelled(Labels), id, socket, state, status: Status, lines, error });
      }
    }
    return all;
  }

  /** Makes the program exit with an error. A signal from the engine would turn off the restart policy. */
  async crash({ socket, id }: Container): Promise<void> {
    const { body } = await send(socket, 'POST', `/containers/${id}/exec`, { Cmd: ['kill', '-USR1', '1'] });
    await send(socket, 'POST', `/exec/${JSON.parse(String(body)).Id}/start`, { Detach: true });
  }
}

async function stateOf(socket: string, id: string): Promise<{ FinishedAt: string; Error: string }> {
  return JSON.parse(String((await send(socket, 'GET', `/containers/${id}/json`)).body)).State;
}

async function linesOf(socket: string, id: string): Promise<string[]> {
  const { FinishedAt } = await stateOf(socket, id);
  const { body } = await send(socket, 'GET', `/containers/${id}/logs?stdout=1&tail=2&timestamps=1`);
  const lines: string[] = [];
  for (let at = 0; at < body.length; at += 8 + body.readUInt32BE(at + 4))
    lines.push(body.toString('utf8', at + 8, at + 8 + body.readUInt32BE(at + 4)).trimEnd());
  // A container that was killed and started again still has the lines of its last run.
  return lines
    .map((line) => line.split(/ (.*)/))
    .filter(([time]) => Date.parse(time!) >= Date.parse(FinishedAt))
    .map(([, text]) => text!);
}
