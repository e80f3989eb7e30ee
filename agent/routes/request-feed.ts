/**
 * Saves requests before HAProxy overwrites them. In: the workers' rings, as they are written. Out: the kept errors, and all requests for --route-log.
 * Without that flag it follows only the ring of errors, so a successful request costs shoald nothing.
 */
import { join } from 'node:path';
import { replaceFile } from '../../proto/runtime/durable-file.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { readRebuildableJsonFile } from '../../proto/runtime/json-file.ts';
import type { ClockAndLog } from '../../proto/runtime/runtime.ts';
import { FollowedRing } from './followed-ring.ts';
import { files } from './haproxy-files.ts';
import type { HaproxyProcess } from './haproxy-process.ts';
import type { HaproxyOptions } from './host-checks.ts';
import { KeptErrors, type KeptRequest, type SavedErrors } from './kept-errors.ts';
import { droppedLines, followRing, type LoggedRequest, parseLine } from './request-log.ts';

/** After a crash of shoald, --route-log may get the requests of this time again. */
const saveEveryMs = 10_000;

export interface RequestFeedOptions extends ClockAndLog {
  readonly haproxy: HaproxyOptions;
  readonly folder: string;
}

/** What the current routes say about a request. */
export interface RequestNames {
  withTask(logged: LoggedRequest): KeptRequest;
  siteOf(host: string): string;
}

interface Saved extends SavedErrors {
  readonly readUntil: readonly [pid: number, endMicros: number][];
}

export class RequestFeed {
  readonly #process: HaproxyProcess;
  readonly #names: RequestNames;
  readonly #options: RequestFeedOptions;
  /** By the worker's pid. */
  readonly #rings = new Map<number, FollowedRing>();
  /** A worker's pid → the time of its newest line that was read. Each connection begins with the ring's oldest line. */
  #readUntil = new Map<number, number>();
  #errors: Promise<KeptErrors> | undefined;
  #droppedLines = 0;
  #hasChanged = false;
  #saveAtMs = 0;

  constructor(process: HaproxyProcess, names: RequestNames, options: RequestFeedOptions) {
    this.#process = process;
    this.#names = names;
    this.#options = options;
  }

  get pids(): number[] {
    return [...this.#rings.keys()];
  }

  errors(): Promise<KeptErrors> {
    this.#errors ??= this.#restore();
    return this.#errors;
  }

  /** `pid` must be the worker that accepts connections. */
  async follow(pid: number): Promise<void> {
    if (this.#rings.get(pid)?.isOpen) return;
    const errors = await this.errors();
    const { clock, haproxy } = this.#options;
    const wantsAll = haproxy.writeRequests !== undefined;
    const socket = await this.#process.askEndless(followRing(wantsAll ? 'requests' : 'errors'));
    if (socket === undefined) return;
    const afterMicros = this.#readUntil.get(pid) ?? 0;
    const onLines = (lines: string[]) => this.#receive(pid, lines, afterMicros, errors);
    this.#rings.set(pid, new FollowedRing(socket, { clock, keepsUp: wantsAll, onLines }));
  }

  /** Reads the last lines of these workers, and lets them exit. */
  async release(pids: readonly number[]): Promise<void> {
    await Promise.all(pids.map((pid) => this.#rings.get(pid)?.close()));
    for (const pid of pids) this.#rings.delete(pid);
  }

  async saveIfDue(): Promise<void> {
    if (this.#options.clock.monotonicMs() < this.#saveAtMs) return;
    for (const pid of this.#readUntil.keys()) if (!this.#rings.has(pid)) this.#readUntil.delete(pid);
    await this.save();
  }

  /** Saves the errors for the next shoald. It never fails, because routes matter more. */
  async save(): Promise<void> {
    if (!this.#hasChanged) return;
    const { clock, log, haproxy } = this.#options;
    this.#hasChanged = false;
    this.#saveAtMs = clock.monotonicMs() + saveEveryMs;
    if (this.#droppedLines > 0 && haproxy.writeRequests)
      log.warn({ requests: this.#droppedLines }, '--route-log lacks requests that came too fast');
    this.#droppedLines = 0;
    const saved: Saved = { ...(await this.errors()).saved, readUntil: [...this.#readUntil] };
    await replaceFile(this.#path, JSON.stringify(saved), { flush: false }).catch((error) =>
      log.warn({ error: messageOf(error) }, "the route log's errors can't be saved"),
    );
  }

  get #path(): string {
    return join(this.#options.folder, files.keptErrors);
  }

  async #restore(): Promise<KeptErrors> {
    const { clock, log } = this.#options;
    const saved = await readRebuildableJsonFile<Saved>(
      this.#path,
      log,
      "the route log's older errors are lost",
    );
    this.#readUntil = new Map(saved?.readUntil);
    this.#hasChanged = saved === undefined;
    return new KeptErrors(saved ?? { groups: [], completeSinceMicros: 1000 * clock.now() });
  }

  #receive(pid: number, lines: readonly string[], afterMicros: number, errors: KeptErrors): void {
    const { clock, haproxy } = this.#options;
    const dropped = droppedLines(lines);
    if (dropped > 0) errors.noteGap(1000 * clock.now());
    const added = lines
      .filter((line) => Number.parseInt(line, 10) > afterMicros && line.includes('\t'))
      .flatMap(parseLine)
      .map((logged) => this.#names.withTask(logged));
    this.#droppedLines += dropped;
    this.#hasChanged ||= dropped > 0 || added.length > 0;
    if (added.length === 0) return;
    const times = added.map(({ endMicros }) => endMicros);
    this.#readUntil.set(pid, Math.max(this.#readUntil.get(pid) ?? 0, ...times));
    haproxy.writeRequests?.(added.map(({ request }) => request));
    // Without a copy, each error's texts would keep their whole batch in memory.
    const failed = structuredClone(added.filter(({ isError }) => isError));
    errors.add(failed, (host) => this.#names.siteOf(host));
  }
}
