/**
 * Manages the node's tasks. In: assignments from the managers, engine events, the task store. Out: a task controller for each task, statuses for the
 * reporter, and the contents of secrets and configs (in memory only). After a daemon restart, it finds the containers with this node's id and reports
 * their state, without restarting them.
 */

import pLimit from 'p-limit';
import { nodeIdLabel, taskIdLabel } from '../../proto/objects/container-labels.ts';
import { isTerminal, taskStateRank } from '../../proto/objects/task-state.ts';
import { backoffMs } from '../../proto/runtime/backoff.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import type { Log, Timer } from '../../proto/runtime/runtime.ts';
import type { ContainerState, EngineEvent } from '../engine/engine.ts';
import {
  type AgentStatus,
  compareStatuses,
  statusOfWire,
  type WireAssignments,
  type WireConfig,
  type WireSecret,
  type WireTask,
} from '../message-conversion.ts';
import { TaskNetworks } from '../network/bridge/task-networks.ts';
import type { StatusReporter } from '../status-reporter.ts';
import type { TaskSource } from '../streams/task-source.ts';
import type { LocalVolumes } from '../volumes/local-volumes.ts';
import { StartGuard, type StartGuardOptions } from '../volumes/start-guard.ts';
import { IsolatedTasks } from './isolated-tasks.ts';
import { type Contact, IsolationMonitor } from './isolation-monitor.ts';
import type { TaskSecrets } from './secret-files.ts';
import { SharedNetworks } from './shared-networks.ts';
import { TaskController, type TaskControllerOptions } from './task-controller.ts';
import type { StoredTask, TaskStore } from './task-store.ts';

/**
 * How many containers are created and started at once. The limit protects the engine's memory. A higher limit is faster: on two cores, 30 containers
 * took 3.8 s without a limit, 3.9 s with a limit of 10, and 4.1 s with a limit of 4.
 */
const simultaneousStarts = 40;
const firstRetryMs = 250;
const lastRetryMs = 5_000;
/** How long the engine may need to complete the requests of a daemon that was killed. */
const lateContainersMs = 60_000;

export interface WorkerOptions
  extends Omit<
    TaskControllerOptions,
    'mirrors' | 'networks' | 'payloads' | 'semaphore' | 'sharedNetworks' | 'volumeGuard'
  > {
  readonly volumes: LocalVolumes;
  readonly writtenFiles?: StartGuardOptions['writtenFiles'];
  readonly taskStore: TaskStore;
  readonly reporter: StatusReporter;
  /** Called with every event of the engine, after the tasks have handled it. */
  readonly onEngineEvent?: (event: EngineEvent) => void;
  /** See IsolationListener. */
  readonly onSilence?: () => void;
}

/** This node's containers on the engine, by task id. */
type Found = ReadonlyMap<string, ContainerState>;

function keep<T>(kept: Map<string, T>, id: string, object: T, action: string | undefined): void {
  if (action === 'REMOVE') kept.delete(id);
  else kept.set(id, object);
}

/** Each report confirms the task's default isolation limit, because the managers replace the task only if they know that it has arrived. */
function withLimit({ isolation_limit_ms: isolationLimitMs }: WireTask, status: AgentStatus): AgentStatus {
  return isolationLimitMs ? { ...status, isolationLimitMs } : status;
}

export class Worker {
  readonly networks: TaskNetworks;
  readonly isolated: IsolatedTasks;
  readonly #options: WorkerOptions;
  readonly #log: Log;
  readonly #tasks = new Map<string, TaskController>();
  /** Container id → task id, so that handling an event takes constant time regardless of the number of tasks. */
  readonly #taskOf = new Map<string, string>();
  /** The stored statuses of tasks that the managers have not sent again since the daemon restarted. */
  readonly #storedStatuses = new Map<string, AgentStatus>();
  readonly #secrets = new Map<string, WireSecret>();
  readonly #configs = new Map<string, WireConfig>();
  readonly #controllerOptions: TaskControllerOptions;
  readonly #stopped = new AbortController();
  readonly #isolation: IsolationMonitor;
  readonly #taskListeners = new Set<() => void>();
  #lateListing: Timer | undefined;
  #onListed: () => void = () => {};
  #containers: Found | undefined;
  /** The last message's revision; undefined until a complete set has arrived. */
  #revision: string | undefined;
  #hasAssignments = false;
  #isListing = false;
  /** Whether the containers must be listed again, because the last listing may have been outdated. */
  #mustListAgain = false;

  constructor(options: WorkerOptions) {
    this.#options = options;
    this.#log = options.log;
    this.networks = new TaskNetworks(options.engine, options.clock, options.log);
    const payloads: TaskSecrets = {
      secret: (id) => this.#secrets.get(id),
      config: (id) => this.#configs.get(id),
    };
    const { clock, log } = options;
    const semaphore = pLimit(simultaneousStarts);
    this.#isolation = new IsolationMonitor(clock, {
      onIsolated: (taskId) => {
        log.warn(
          { task: taskId },
          'the managers have been unreachable for too long: stopping a task that must not run twice',
        );
        this.#tasks.get(taskId)?.isolate();
      },
      onSilence: () => {
        this.#storeSilence();
        options.onSilence?.();
      },
    });
    const isWanted = (taskId: string) =>
      this.#tasks.get(taskId)?.isWanted ?? this.#storedStatuses.has(taskId);
    const volumeGuard = new StartGuard({ ...options, isWanted });
    const { mirrors } = options.volumes;
    this.#controllerOptions = {
      ...options,
      networks: this.networks,
      payloads,
      semaphore,
      sharedNetworks: new SharedNetworks(options.engine, clock),
      volumeGuard,
      mirrors,
    };
    this.isolated = new IsolatedTasks(this.#controllerOptions);
  }

  /**
   * Resumes the stored tasks and starts watching the engine's events. Tasks that were not started yet wait for the managers,
   * because only the managers have the secrets and registry credentials. `lastContact` is the last contact with the managers.
   * Resolves when the engine has reported the state of all tasks.
   */
  start(known: readonly StoredTask[], lastContact?: Contact): Promise<void> {
    this.#isolation.resume(lastContact);
    for (const { task, status } of known) {
      if (taskStateRank[status.state] >= taskStateRank.starting) this.#startController(task, status);
      else this.#storedStatuses.set(task.id ?? '', status);
    }
    if (this.#storedStatuses.size > 0)
      this.#lateListing = this.#options.clock.after(lateContainersMs, () => this.#listAgain());
    this.#options.engine.watch((event) => this.#onEngineEvent(event), this.#stopped.signal);
    return new Promise((resolve) => {
      this.#onListed = resolve;
    });
  }

  /** Stops all task controllers. Containers, networks and files stay as they are. */
  stop(): void {
    this.#stopped.abort();
    this.#lateListing?.cancel();
    this.networks.stop();
    for (const controller of this.#tasks.values()) controller.abandon();
    this.#isolation.stop();
  }

  /** Every task's newest status, for a new session. */
  statuses(): Pick<TaskController, 'id' | 'status'>[] {
    return [...this.#tasks.values()].map(({ id, task, status }) => ({ id, status: withLimit(task, status) }));
  }

  /** Returns this node's tasks, as TaskSource describes them. */
  tasks(): ReturnType<TaskSource['tasks']> {
    return [...this.#tasks.values()].map(({ task, status, startedContainerId, containerId }) => ({
      createdId: containerId,
      task,
      containerId: startedContainerId,
      run: [status.round, status.setbacks, status.awaitsStart].join(),
    }));
  }

  /** Returns the tasks that may still run, and whose containers have been created. */
  wantedWithContainer(): { task: WireTask; isRunning: boolean }[] {
    return [...this.#tasks.values()].flatMap(({ task, status, isWanted, containerId }) =>
      isWanted && containerId ? [{ task, isRunning: status.state === 'running' }] : [],
    );
  }

  config(id: string): WireConfig | undefined {
    return this.#configs.get(id);
  }

  /** Returns the first process of a task, or 0 if it has none. */
  pidOf(taskId: string): number {
    return this.#tasks.get(taskId)?.status.container?.pid ?? 0;
  }

  /** Calls `listener` whenever a task is added, or its status or desired state changes. Returns a function that removes the listener. */
  onTasks(listener: () => void): () => void {
    this.#taskListeners.add(listener);
    return () => this.#taskListeners.delete(listener);
  }

  /** Records that the managers answered a request sent at `atMs` (monotonic). They expect the next request `periodMs` later. */
  recordContact(atMs: number, periodMs: number): void {
    this.#isolation.recordContact(atMs, periodMs);
    if (this.#isolation.hasLimits) this.#options.taskStore.putLastContact({ atMs, periodMs });
  }

  /** Records that a manager on another node has answered a request sent at `atMs` (monotonic) with the loss of the quorum. */
  recordLostQuorum(atMs: number): void {
    this.#isolation.recordLostQuorum(atMs);
  }

  #storeSilence(): void {
    const contact = this.#isolation.silentContact;
    if (contact) this.#options.taskStore.putLastContact(contact);
  }

  /** An ended task needs no limit. */
  #watchIsolation({ id, task, status }: TaskController): void {
    const defaultMs = isTerminal(status.state) ? 0 : task.isolation_limit_ms;
    this.#isolation.add(id, task.service_annotations?.labels ?? {}, defaultMs);
  }

  /** To be called when a new assignment stream opens. Its first message contains the complete set of assignments. */
  restartAssignments(): void {
    this.#revision = undefined;
  }

  /**
   * Applies a message from the assignment stream. Returns false when an earlier message is missing, in which case the stream must
   * be reopened.
   */
  apply(message: WireAssignments): boolean {
    const isComplete = message.type !== 'INCREMENTAL';
    if (!isComplete && (this.#revision === undefined || (message.applies_to ?? '') !== this.#revision)) {
      return false;
    }
    this.#revision = message.results_in ?? '';
    const changes = message.changes ?? [];
    if (isComplete) this.#dropAllBut(message);
    // Secrets and configs are applied first, because the tasks in the same message use them.
    for (const { assignment, action } of changes) {
      if (assignment?.secret?.id) keep(this.#secrets, assignment.secret.id, assignment.secret, action);
      if (assignment?.config?.id) keep(this.#configs, assignment.config.id, assignment.config, action);
    }
    for (const { assignment, action } of changes) {
      const task = assignment?.task;
      if (task?.id === undefined) continue;
      if (action === 'REMOVE') this.#tasks.get(task.id)?.remove();
      else this.#assign(task);
    }
    if (isComplete) {
      for (const id of this.#storedStatuses.keys())
        if (!this.#tasks.has(id)) this.#options.taskStore.drop(id);
      this.#storedStatuses.clear();
      this.#hasAssignments = true;
      this.#removeUnassigned();
    }
    return true;
  }

  /** Stops all tasks and removes their containers, files and networks. Resolves when that is done. */
  async leave(): Promise<void> {
    await new Promise<void>((resolve) => {
      const check = (): void => {
        if (this.#tasks.size > 0) return;
        off();
        resolve();
      };
      const off = this.onTasks(check);
      for (const controller of [...this.#tasks.values()]) controller.remove();
      check();
    });
    // Also remove the containers of unknown tasks, and of stored tasks that were not assigned again.
    const { engine, node } = this.#options;
    for (const { id } of await engine.list({ [nodeIdLabel]: node().id })) await engine.remove(id);
    await this.networks.prune();
  }

  #dropAllBut({ changes = [] }: WireAssignments): void {
    const kept = changes.filter(({ action }) => action !== 'REMOVE');
    const assigned = new Set(kept.map(({ assignment }) => assignment?.task?.id));
    this.#secrets.clear();
    this.#configs.clear();
    for (const controller of [...this.#tasks.values()]) if (!assigned.has(controller.id)) controller.remove();
  }

  #assign(task: WireTask): void {
    const controller = this.#tasks.get(task.id ?? '');
    const reported = statusOfWire(task.status);
    if (controller !== undefined && (reported.round ?? 0) > (controller.status.round ?? 0)) {
      this.#resume(controller, task, reported);
      return;
    }
    if (controller !== undefined) {
      const hasNewGoal = controller.task.desired_state !== task.desired_state;
      const hasNewLimit = controller.task.isolation_limit_ms !== task.isolation_limit_ms;
      controller.update(task);
      this.#options.taskStore.put({ task, status: controller.status });
      if (hasNewLimit) {
        this.#watchIsolation(controller);
        this.#options.reporter.report(controller.id, withLimit(task, controller.status));
      }
      if (hasNewGoal) this.#notifyListeners();
      return;
    }
    const stored = this.#storedStatuses.get(task.id ?? '');
    const isFurther = stored !== undefined && compareStatuses(stored, reported) > 0;
    // Report the stored status now. Otherwise the managers would never receive it unless the task changes again.
    if (isFurther) this.#options.reporter.report(task.id ?? '', stored);
    this.#startController(task, isFurther ? stored : reported);
  }

  /** A task that the managers have resumed begins anew, apart from its container. */
  #resume(ended: TaskController, task: WireTask, status: AgentStatus): void {
    ended.abandon();
    this.#isolation.forget(ended.id);
    this.#options.reporter.forget(ended.id);
    this.#startController(task, status);
  }

  #startController(task: WireTask, status: AgentStatus): void {
    const id = task.id ?? '';
    const { taskStore, reporter, dockerSocket } = this.#options;
    // A task that never reached `preparing` is known to have no container, even before the engine answers.
    const mayHaveOne = taskStateRank[status.state] >= taskStateRank.preparing;
    const listed =
      this.#containers?.get(id) ?? (this.#containers === undefined && mayHaveOne ? 'unknown' : 'absent');
    const view = status.awaitsStart ? 'unknown' : listed;
    if (status.container !== undefined) this.#taskOf.set(status.container.id, id);
    const controller: TaskController = new TaskController(task, status, view, this.#controllerOptions, {
      onStatus: (changed) => {
        if (this.#stopped.signal.aborted || this.#tasks.get(id) !== controller) return;
        taskStore.put({ task: controller.task, status: changed });
        reporter.report(id, withLimit(controller.task, changed));
        if (isTerminal(changed.state)) this.#watchIsolation(controller);
        this.#notifyListeners();
      },
      onContainer: (containerId) => {
        this.#taskOf.set(containerId, id);
        this.#notifyListeners();
      },
      onForgotten: () => {
        this.#tasks.delete(id);
        dockerSocket?.release(task);
        for (const [containerId, taskId] of this.#taskOf) if (taskId === id) this.#taskOf.delete(containerId);
        this.#isolation.forget(id);
        taskStore.drop(id);
        reporter.forget(id);
        this.#notifyListeners();
      },
    });
    this.#tasks.set(id, controller);
    if (view !== 'absent') dockerSocket?.adopt(task);
    this.#watchIsolation(controller);
    taskStore.put({ task, status: controller.status });
    controller.start();
    this.#notifyListeners();
    // List the containers again. Events since the last listing could not be matched to this task, so its container may have changed.
    if (typeof view === 'object') this.#listAgain();
  }

  #notifyListeners(): void {
    for (const listener of [...this.#taskListeners]) listener();
  }

  /** Whether the tasks that count as started have all lost their containers. */
  get haveAllExited(): boolean {
    const started = [...this.#tasks.values()].filter(
      ({ status }) => status.state === 'starting' || status.state === 'running',
    );
    return started.length > 0 && started.every((controller) => controller.hasContainerEnded);
  }

  #onEngineEvent(event: EngineEvent): void {
    if (event.kind === 'engine-lost') {
      this.#log.warn({ reason: event.reason }, 'the container engine does not answer');
      this.#containers = undefined;
      for (const controller of this.#tasks.values()) controller.onEngineLost(event.reason);
    } else if (event.kind === 'engine-back') {
      // The tasks' states must be known before the engine is reported as available.
      void this.#listContainers().finally(() => this.#options.onEngineEvent?.(event));
      return;
    } else if (event.kind === 'container') {
      const taskId = this.#taskOf.get(event.containerId);
      if (taskId !== undefined) this.#tasks.get(taskId)?.onContainerChange(event.action);
    } else if (event.action === 'mount') {
      void this.#controllerOptions.volumeGuard.onMounted(event.name, event.containerId);
    }
    this.#options.onEngineEvent?.(event);
  }

  #listAgain(): void {
    if (this.#mustListAgain) return;
    this.#mustListAgain = true;
    void Promise.resolve().then(() => {
      if (!this.#isListing) void this.#listContainers();
    });
  }

  /** Compares all tasks with the engine's containers, and retries until the engine answers. */
  async #listContainers(waits = 0): Promise<void> {
    if (this.#isListing || this.#stopped.signal.aborted) return;
    this.#isListing = true;
    this.#mustListAgain = false;
    try {
      const containers = await this.#options.engine.list({ [nodeIdLabel]: this.#options.node().id });
      const found = new Map(containers.map((state) => [state.labels[taskIdLabel] ?? '', state]));
      this.#containers = found;
      for (const controller of [...this.#tasks.values()])
        controller.onEngineBack(found.get(controller.id) ?? 'absent');
      this.#removeUnassigned();
      this.#onListed();
    } catch (error) {
      this.#log.warn({ reason: messageOf(error) }, 'the containers of this node could not be listed');
      const retryMs = backoffMs(waits, firstRetryMs, lastRetryMs);
      this.#options.clock.after(retryMs, () => void this.#listContainers(waits + 1));
    } finally {
      this.#isListing = false;
      if (this.#mustListAgain) void this.#listContainers();
    }
  }

  /**
   * Removes containers and files of tasks that are no longer assigned, once both the assignments and the
   * containers are known.
   */
  #removeUnassigned(): void {
    if (!this.#hasAssignments || this.#containers === undefined) return;
    const unassigned = [...this.#containers].filter(([taskId]) => !this.#isKnown(taskId));
    this.#containers = new Map();
    for (const [taskId, { id }] of unassigned) {
      this.#log.info(
        { task: taskId, container: id },
        'removing the container of a task that is not assigned to this node',
      );
      void this.#options.engine
        .remove(id)
        .catch((error: unknown) =>
          this.#log.warn({ container: id, reason: messageOf(error) }, 'a container could not be removed'),
        );
    }
    void this.#removeUnassignedFiles();
    this.networks.pruneSoon();
  }

  #isKnown(taskId: string): boolean {
    return this.#tasks.has(taskId) || this.isolated.has(taskId);
  }

  async #removeUnassignedFiles(): Promise<void> {
    try {
      for (const taskId of await this.#options.files.list()) {
        if (!this.#isKnown(taskId)) await this.#options.files.remove(taskId);
      }
    } catch (error) {
      this.#log.warn(
        { reason: messageOf(error) },
        'files of tasks that are not assigned to this node could not be removed',
      );
    }
  }
}
