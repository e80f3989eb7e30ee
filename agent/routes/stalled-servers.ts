/** Finds the servers that get requests and give no responses, in HAProxy's statistics. That is only a suspicion, because a request may take long. */
import type { Clock } from '../../proto/runtime/runtime.ts';
import { parseBusyServers, parseServerCounts, type ServerCounts } from './haproxy-commands.ts';
import type { HaproxyProcess } from './haproxy-process.ts';
import type { Backend } from './route-table.ts';

const lookEveryMs = 3_000;
/** Bounds the work on a node with many busy routes. */
const mostBackends = 16;

export class StalledServers {
  readonly #process: HaproxyProcess;
  readonly #clock: Clock;
  #lookedAtMs = Number.NEGATIVE_INFINITY;
  /** The servers that were busy at the last look, by BACKEND/SERVER. `suspectedAt` is their number of requests when they were last returned. */
  #busy = new Map<string, ServerCounts & { readonly suspectedAt: number | undefined }>();

  constructor(process: HaproxyProcess, clock: Clock) {
    this.#process = process;
    this.#clock = clock;
  }

  /** A server is returned again only after further requests, so that an open websocket causes one test at most. */
  async find(backends: readonly Backend[]): Promise<{ backend: Backend; server: string }[]> {
    const nowMs = this.#clock.monotonicMs();
    // The only task of a route would keep its requests anyway.
    const shared = new Map(backends.flatMap((one) => (one.servers.size > 1 ? [[one.name, one]] : [])));
    if (shared.size === 0 || nowMs - this.#lookedAtMs < lookEveryMs) return [];
    this.#lookedAtMs = nowMs;
    const before = this.#busy;
    this.#busy = new Map();
    const busy = new Set(parseBusyServers(await this.#process.ask('show servers conn')));
    // The clients of the last look may have given up meanwhile.
    const watched = Map.groupBy([...new Set([...before.keys(), ...busy])], (id) => id.split('/')[0]!);
    const stalled = [];
    for (const [name, ids] of [...watched].filter(([name]) => shared.has(name)).slice(0, mostBackends)) {
      const backend = shared.get(name)!;
      for (const [server, counts] of parseServerCounts(await this.#process.ask(`show stat ${name} 4 -1`))) {
        const id = `${name}/${server}`;
        if (!ids.includes(id) || !backend.servers.has(server)) continue;
        const { responses, suspectedAt } = before.get(id) ?? {};
        const isStalled = responses === counts.responses && suspectedAt !== counts.requests;
        if (isStalled) stalled.push({ backend, server });
        if (busy.has(id))
          this.#busy.set(id, { ...counts, suspectedAt: isStalled ? counts.requests : suspectedAt });
      }
    }
    return stalled;
  }
}
