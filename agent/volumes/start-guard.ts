/**
 * Protects a task's named volumes when its container is created, starts and ends. In: the task, with the records of its volumes. Out: new volumes and
 * their markers. The task may also be rejected, or made to wait for the previous writer. A task without named volumes causes no request to the engine.
 */

import pLimit from 'p-limit';
import { nodeIdLabel } from '../../proto/objects/container-labels.ts';
import { isSameData, type VolumeMarker } from '../../proto/objects/volume.ts';
import { allowsOverlap, isLocalVolume } from '../../proto/options/volume-mounts.ts';
import { backoffMs } from '../../proto/runtime/backoff.ts';
import { isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { type ClockAndLog, delay, untilAborted } from '../../proto/runtime/runtime.ts';
import type { TaskVolume } from '../../proto/volumes/task-volumes.ts';
import { replacesBindMount } from '../../proto/volumes/volume-options.ts';
import { containerLabels, type NodeForTasks, namedVolumes } from '../engine/container-spec.ts';
import type { Engine } from '../engine/engine.ts';
import type { VolumeContainer } from '../engine/engine-volumes.ts';
import type { WireTask } from '../message-conversion.ts';
import type { LocalVolumes } from './local-volumes.ts';
import {
  isPredecessor,
  isRetired,
  recordedVolumes,
  startRefusal,
  waitMessage,
  withEarlierUse,
} from './start-rules.ts';
import { keptConfigsOf, type WrittenFiles } from './written-files.ts';

const firstPollMs = 50;
const longestPollMs = 1_000;

export interface StartGuardOptions extends ClockAndLog {
  readonly engine: Engine;
  readonly volumes: LocalVolumes;
  /** Absent on a simulated engine. */
  readonly writtenFiles?: Pick<WrittenFiles, 'share' | 'beforeStart' | 'beforeEnd'> | undefined;
  readonly node: () => NodeForTasks;
  /** Whether the managers may still want a task of this node to run. */
  readonly isWanted: (taskId: string) => boolean;
}

export interface GuardedStart {
  /** Returns the current task. It is a function because the managers may resend the task while it waits. */
  readonly task: () => WireTask;
  readonly containerId: string;
  /** Aborts when the task is no longer wanted. */
  readonly signal: AbortSignal;
  onWait(message: string): void;
  /** Reports that the task is waiting for the engine if `work` is slow. */
  withEngine<T>(work: Promise<T>): Promise<T>;
  /** Asks the engine to start the container. */
  start(): Promise<void>;
}

type Waiting = Pick<GuardedStart, 'signal' | 'onWait'>;

interface Writer {
  readonly volume: string;
  readonly container: VolumeContainer;
}

export class StartGuard {
  readonly #options: StartGuardOptions;
  /** Serializes volume creations and first starts, so that a failed start can't undo the marker of a successful start. */
  readonly #firstUses = pLimit(1);
  /** The containers that are being started. */
  readonly #starting = new Set<string>();
  /** One set for each running search for a volume's writers. The set holds the containers that were starting at any time during the search. */
  readonly #searches = new Set<Set<string>>();

  constructor(options: StartGuardOptions) {
    this.#options = options;
  }

  /** Creates the task's missing volumes, and waits for its mirrors. Throws 'failed-precondition' when the task must be rejected. */
  async beforeCreate(task: WireTask, waiting: Waiting): Promise<void> {
    const { records, found, refusal } = await this.#check(task);
    if (refusal) throw new ShoalError('failed-precondition', refusal);
    for (const record of records.filter((_, at) => !found[at])) {
      await this.#firstUses(() => this.#create(task, record));
    }
    for (const mount of namedVolumes(task, this.#options.node())) await this.#prepare(mount);
    await this.#awaitMirrors(task, waiting);
  }

  /** Resolves with the reason when the task must be rejected. Throws when the start fails or `signal` aborts. */
  async start(start: GuardedStart): Promise<string | undefined> {
    const names = namedVolumes(start.task(), this.#options.node()).map(({ name }) => name);
    if (this.#volumesOf(start.task()).length === 0 && recordedVolumes(start.task()).length === 0) {
      await start.withEngine(start.start());
      return undefined;
    }
    try {
      await this.#awaitMirrors(start.task(), start);
      await this.#awaitWriters(start);
      await this.#shareFiles(start.task());
      return await start.withEngine(this.#startInTurn(start, names));
    } finally {
      this.#starting.delete(start.containerId);
    }
  }

  /** Runs `start`. Throws instead if the container would not get the data of one of the task's mirrors. */
  withMirrorsMounted(task: WireTask, containerId: string, start: () => Promise<void>): Promise<void> {
    const { volumes, node } = this.#options;
    const names = namedVolumes(task, node()).map(({ name }) => name);
    return volumes.mirrors ? volumes.mirrors.startContainer(names, containerId, start) : start();
  }

  /** To be called before a task's end is reported. */
  async beforeEnd(task: WireTask): Promise<void> {
    await this.#options.writtenFiles?.beforeEnd(task);
  }

  /**
   * To be called when a task has ended, to keep its container from starting again. A failure is harmless, because the next task that writes to the
   * volume repeats this step.
   */
  async onEnded(task: WireTask, containerId: string): Promise<void> {
    try {
      if (this.#exclusiveVolumes(task).length > 0)
        await this.#options.engine.volumes.preventStart(containerId);
    } catch (error) {
      this.#options.log.debug(
        { task: task.id, reason: messageOf(error) },
        'could not prevent an exited container from being started again',
      );
    }
  }

  /** To be called when a container mounts a volume. Users may fill a volume that no task has used yet, for example from a backup. */
  async onMounted(name: string, containerId: string): Promise<void> {
    const { volumes, node, log } = this.#options;
    try {
      if ((await volumes.readMarker(name))?.Generation !== 0) return;
      const container = (await volumes.containersUsing(name)).find(({ id }) => id === containerId);
      if (container && (!container.isWriter || container.labels[nodeIdLabel] === node().id)) return;
      await this.#firstUses(() => this.#removeUnusedMarker(name));
    } catch (error) {
      log.warn(
        { volume: name, reason: messageOf(error) },
        'can’t check a volume that a container has mounted',
      );
    }
  }

  /** Exchanges the changes to the task's mounted files with the other containers, whether the task has copies of the files or mounts their volumes. */
  async #shareFiles(task: WireTask): Promise<void> {
    const { writtenFiles } = this.#options;
    if (!writtenFiles) return;
    for (const name of this.#volumesOf(task)) await writtenFiles.share(name);
    await writtenFiles.beforeStart(task);
  }

  #volumesOf(task: WireTask): string[] {
    const mounted = namedVolumes(task, this.#options.node()).map(({ name }) => name);
    return [...mounted, ...keptConfigsOf(task).map(({ volume }) => volume)];
  }

  async #check(task: WireTask) {
    const { volumes, node } = this.#options;
    const records = recordedVolumes(task).map((record) =>
      withEarlierUse(record, volumes.usedMarkers.get(record.name)),
    );
    const found = await Promise.all(records.map(({ name }) => volumes.inspect(name)));
    const refusal = records
      .map((record, at) => startRefusal(record, found[at], node().hostname))
      .find(Boolean);
    return { records, found, refusal };
  }

  async #create(task: WireTask, { name, id, mirror }: TaskVolume): Promise<void> {
    const { volumes, node } = this.#options;
    const mount = namedVolumes(task, node()).find((one) => one.name === name);
    // If the record belongs to a bind mount, there is no volume to create.
    if (!mount || (await volumes.inspect(name))) return;
    const { labels, options } = mount;
    const unused = { ID: id, Generation: 0 };
    await volumes.showingMarker(name, unused, async () => {
      if (mirror && volumes.mirrors)
        return volumes.mirrors.create(name, labels, { ...mirror, dataBytes: 0 }, unused);
      await volumes.create(name, labels, options);
      await volumes.writeMarker(name, unused, (stored) => !stored);
    });
  }

  /** Steps in where the engine would create or reuse the wrong kind of volume. */
  async #prepare({ name, labels, driver, options }: ReturnType<typeof namedVolumes>[number]): Promise<void> {
    const { volumes } = this.#options;
    if (!isLocalVolume(driver, options)) {
      // The engine ignores the options for an existing volume, even if no task has started on it.
      await this.#firstUses(async () => {
        if ((await volumes.readMarker(name))?.Generation === 0) await volumes.remove(name);
      });
    } else if (replacesBindMount(name) && !(await volumes.inspect(name))) {
      await volumes.create(name, labels, options);
    }
  }

  #removeUnusedMarker(name: string): Promise<boolean> {
    return this.#options.volumes.writeMarker(name, undefined, (stored) => stored?.Generation === 0);
  }

  #exclusiveVolumes(task: WireTask): string[] {
    const written = namedVolumes(task, this.#options.node()).filter(({ isWritable }) => isWritable);
    if (written.length === 0 || allowsOverlap(task.service_annotations?.labels ?? {})) return [];
    return [...new Set(written.map(({ name }) => name))];
  }

  async #awaitMirrors(task: WireTask, { signal, onWait }: Waiting): Promise<void> {
    const { volumes, clock } = this.#options;
    const { mirrors } = volumes;
    for (const name of mirrors ? this.#volumesOf(task) : []) {
      const record = recordedVolumes(task).find((recorded) => recorded.name === name);
      const findObstacle = () => mirrors?.obstacle(name, record);
      for (let obstacle = await findObstacle(); obstacle; obstacle = await findObstacle()) {
        onWait(obstacle);
        await untilAborted(delay(clock, 2 * firstPollMs), signal);
      }
    }
  }

  /** Resolves when no previous writer is running or able to start. The task's container is then marked as starting. */
  async #awaitWriters({ task, containerId, signal, onWait, withEngine }: GuardedStart): Promise<void> {
    const { clock, node } = this.#options;
    for (let polls = 0; ; polls++) {
      const starting = new Set(this.#starting);
      this.#searches.add(starting);
      let writers: Writer[];
      try {
        writers = await withEngine(this.#previousWriters(task(), containerId));
      } finally {
        this.#searches.delete(starting);
      }
      const active = writers.find(
        ({ container }) => container.phase === 'running' || starting.has(container.id),
      );
      if (!active) {
        for (const containers of [this.#starting, ...this.#searches]) containers.add(containerId);
        return;
      }
      onWait(waitMessage(active.container, active.volume, node().id));
      await untilAborted(delay(clock, backoffMs(polls, firstPollMs, longestPollMs)), signal);
    }
  }

  /**
   * Returns the containers that must not run together with the task's container, and prevents this node's exited containers from
   * starting again.
   */
  async #previousWriters(task: WireTask, ownId: string): Promise<Writer[]> {
    const { engine, volumes, isWanted } = this.#options;
    const node = this.#options.node();
    const own = containerLabels(task, node);
    const list = async (): Promise<Writer[]> => {
      const writers: Writer[] = [];
      for (const volume of this.#exclusiveVolumes(task)) {
        for (const container of await volumes.containersUsing(volume)) {
          const isPrevious = isRetired(container, node.id, isWanted) || isPredecessor(container, own);
          if (isPrevious && container.isWriter && container.id !== ownId) writers.push({ volume, container });
        }
      }
      return writers;
    };
    const writers = await list();
    const startable = writers
      .map(({ container }) => container)
      .filter((one) => one.phase !== 'running' && !one.isStartPrevented && isRetired(one, node.id, isWanted));
    for (const id of new Set(startable.map((one) => one.id))) await engine.volumes.preventStart(id);
    // List again, because someone may have started one of these containers just before its start was prevented.
    return startable.length === 0 ? writers : list();
  }

  async #startInTurn(start: GuardedStart, names: readonly string[]): Promise<string | undefined> {
    const found = await Promise.all(names.map((name) => this.#options.volumes.inspect(name)));
    const isFirstUse = found.some((volume) => volume?.marker?.Generation === 0);
    return isFirstUse ? this.#firstUses(() => this.#checkAndStart(start)) : this.#checkAndStart(start);
  }

  async #checkAndStart({ task, containerId, signal, start }: GuardedStart): Promise<string | undefined> {
    const { records, found, refusal } = await this.#check(task());
    if (refusal) return refusal;
    signal.throwIfAborted();
    for (const { name, isWritable } of namedVolumes(task(), this.#options.node())) {
      if (isWritable && !records.some((record) => record.name === name)) await this.#removeUnusedMarker(name);
    }
    const markThenStart = records.reduce(
      (next, record, at) => () => this.#marking(record, found[at]?.marker, next),
      () => this.withMirrorsMounted(task(), containerId, start),
    );
    await markThenStart();
    for (const { name } of records) {
      // The container is already running, so a failure here must not fail its task.
      const marker = await this.#options.volumes.readMarker(name).catch(() => undefined);
      if (marker) this.#options.volumes.usedMarkers.set(name, marker);
    }
    return undefined;
  }

  /** Writes the record's marker to the volume and runs `start`. If `start` fails, a volume that was never used is marked as unused again. */
  async #marking(
    record: TaskVolume,
    before: VolumeMarker | undefined,
    start: () => Promise<void>,
  ): Promise<void> {
    const { volumes, log } = this.#options;
    const { name, id: ID, generation: Generation } = record;
    const isNotNewer = (stored?: VolumeMarker) => stored?.ID !== ID || stored.Generation <= Generation;
    const mark = () => volumes.writeMarker(name, { ID, Generation }, isNotNewer);
    const warn = (error: unknown) =>
      log.warn({ volume: name, reason: messageOf(error) }, 'can’t write a volume’s marker');
    if (before?.Generation !== 0) {
      // Only warn if the marker can't be written, so that a full disk doesn't keep a database from starting. The volume still counts as having data.
      if (!isSameData(before, { ID, Generation })) await mark().catch(warn);
      return start();
    }
    await volumes.showingMarker(name, before, async () => {
      if (!(await mark())) {
        const message = `volume ${name} is marked as unused, and shoald can't change that: give shoald write access to the engine's volume directory`;
        throw new ShoalError('failed-precondition', message);
      }
      try {
        await start();
      } catch (error) {
        // If the engine didn't answer, the container may be running, so the marker is kept.
        if (!isShoalError(error, 'unavailable')) await volumes.writeMarker(name, before).catch(warn);
        throw error;
      }
    });
  }
}
