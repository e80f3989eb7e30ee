/**
 * Controls one task by executing the actions from next-action.ts, one at a time. In: the desired state, and the container's events. Out: the container,
 * and a status for every change. The controller waits while the engine does not answer, so a task never fails because the engine is unavailable.
 */

import { taskIdLabel } from '../../proto/objects/container-labels.ts';
import { isTerminal, powerCutExitCode, taskStateRank } from '../../proto/objects/task-state.ts';
import { parseRotation, rotateLabel } from '../../proto/options/rotation.ts';
import { sidecarNameOf } from '../../proto/options/shared-network.ts';
import { backoffMs } from '../../proto/runtime/backoff.ts';
import { ignoring, isShoalError, messageOf } from '../../proto/runtime/errors.ts';
import type { Timer } from '../../proto/runtime/runtime.ts';
import { projectServiceLabel } from '../../proto/syntax/host-directory.ts';
import { quotedOutput } from '../../proto/syntax/program-output.ts';
import { containerOf, namedVolumes, stopGraceMs } from '../engine/container-spec.ts';
import type { ContainerAction, ContainerState } from '../engine/engine.ts';
import {
  type AgentStatus,
  awaitsPostStart,
  desiredTaskState,
  isTunnel,
  statusOfWire,
  type WireTask,
} from '../message-conversion.ts';
import type { Mirrors } from '../volumes/mirrors/mirrors.ts';
import { ContainerStarter, type StarterOptions } from './container-starter.ts';
import { HealthMonitor } from './health-monitor.ts';
import { type Action, type ContainerView, type DesiredTask, unhealthyReason } from './next-action.ts';
import { PortMonitor } from './port-monitor.ts';
import { nextActionInPlace, Restarts } from './restarts.ts';
import { filesNamedBy, planFiles } from './secret-files.ts';
import { actionOfGuest, isGuest } from './shared-networks.ts';
import { TaskHooks } from './task-hooks.ts';
import { TaskStatus } from './task-status.ts';

const firstRetryMs = 250;
const lastRetryMs = 5_000;

/** Options that all tasks of a node share. */
export interface TaskControllerOptions extends StarterOptions {
  /** Absent when the node can't have copies of replicated volumes. */
  readonly mirrors?: Pick<Mirrors, 'has'> | undefined;
}

export interface TaskListener {
  /** Called when the task's status has changed. */
  onStatus(status: AgentStatus): void;
  /** Called when the task's container becomes known, starts or exits. */
  onContainer(containerId: string): void;
  /** Called when the task has been removed from the node, with its container, networks and files. */
  onForgotten(): void;
}

export class TaskController {
  readonly id: string;
  readonly #options: TaskControllerOptions;
  readonly #listener: TaskListener;
  #task: WireTask;
  readonly #status: TaskStatus;
  #desired: DesiredTask;
  #view: ContainerView = 'absent';
  #isBusy = false;
  #isStale = false;
  #isForgotten = false;
  /** The next retry while the engine does not answer; no action runs until then. */
  #retry: Timer | undefined;
  #retries = 0;
  #health: HealthMonitor;
  readonly #ports: PortMonitor;
  readonly #starter: ContainerStarter;
  readonly #restarts: Restarts;
  readonly #hooks: TaskHooks;
  /** Whether the task's secrets or configs have changed since their files were written. */
  #isRotated = false;
  #hasContainerEnded = false;
  /** The process (daemon or engine) that has been down since the container was last seen running. The engine may have stopped the container in that time. */
  #absent: 'daemon' | 'engine' | undefined;
  /** Whether the task may have a container that the listing missed, because the engine was still handling a request from the previous daemon. */
  readonly #mayHaveUnknownContainer: boolean;

  constructor(
    task: WireTask,
    status: AgentStatus,
    view: ContainerView,
    options: TaskControllerOptions,
    listener: TaskListener,
  ) {
    this.id = task.id ?? '';
    this.#task = task;
    this.#status = new TaskStatus(status, options.clock, (changed) => listener.onStatus(changed));
    this.#desired = desiredTaskState(task);
    this.#mayHaveUnknownContainer = status.state === 'preparing';
    if (taskStateRank[status.state] >= taskStateRank.starting) this.#absent = 'daemon';
    this.#options = options;
    this.#listener = listener;
    this.#restarts = new Restarts(options.clock, status);
    this.#hooks = new TaskHooks(options, this.#status, () => this.#task);
    this.#starter = new ContainerStarter(options, this.#status, {
      task: () => this.#task,
      view: () => this.#view,
      setView: (container) => this.#setView(container),
      inspect: () => this.#inspect(),
      inspectLater: () => this.#inspectAgain(),
      removeContainer: () => this.#removeContainer(),
      startContainer: (id) =>
        options.sharedNetworks.start(this, id, (sidecarRun) => this.#status.update({ sidecarRun })),
      advance: (state, message, err) => this.#advance(state, message, err),
      reportProgress: (message) => this.#reportProgress(message),
    });
    this.#health = this.#newHealthMonitor();
    // No listing has the container of a task that is resumed.
    this.#isStale = status.awaitsStart === true;
    this.#ports = new PortMonitor(options, this.#status, () =>
      this.isWanted && !this.#isForgotten ? { task: this.#task, view: this.#view } : undefined,
    );
    if (view !== 'absent') options.networks.adopt(task);
    this.#setView(view);
    options.sharedNetworks.add(this);
  }

  get view(): ContainerView {
    return this.#view;
  }

  get status(): AgentStatus {
    return this.#status.current;
  }

  get task(): WireTask {
    return this.#task;
  }

  /** The id of the task's container, once it has been started. Before that, the engine has no logs for it. */
  get startedContainerId(): string | undefined {
    const view = this.#view;
    if (typeof view === 'object') return view.phase === 'created' ? undefined : view.id;
    const { state, round, setbacks, container } = this.status;
    return taskStateRank[state] >= taskStateRank.running || round || setbacks ? container?.id : undefined;
  }

  /** The id of the task's container; undefined while it has none. */
  get containerId(): string | undefined {
    return typeof this.#view === 'object' ? this.#view.id : this.status.container?.id;
  }

  /** Whether the task runs or may still start, as far as this node knows. */
  get isWanted(): boolean {
    return (this.#desired === 'ready' || this.#desired === 'running') && !isTerminal(this.status.state);
  }

  /** Whether an event has reported the container's exit. The status follows only when the engine answers. */
  get hasContainerEnded(): boolean {
    return this.#hasContainerEnded;
  }

  start(): void {
    this.#wake();
  }

  /** To be called when the managers sent the task again. */
  update(task: WireTask): void {
    if (filesNamedBy(task) !== filesNamedBy(this.#task)) this.#isRotated = true;
    if (this.#task.restarts_in_place && !task.restarts_in_place) this.#starter.cancel('a user has killed it');
    this.#task = task;
    this.#status.catchUp(statusOfWire(task.status));
    const desired = desiredTaskState(task);
    // The desired state never moves backwards. A new leader may still be draining a task that the old leader already stopped.
    const isBehind = this.#desired === 'gone' || (this.#desired === 'shutdown' && desired !== 'shutdown');
    if (!isBehind) this.#setDesired(desired);
    if (this.#isRotated) this.#wake();
  }

  /** Stops and removes the container of a task that is no longer assigned to this node. */
  remove(): void {
    this.#setDesired('gone');
  }

  /** Stops the task permanently, even if the managers later want it to run. To be called when the node has been isolated for too long. */
  isolate(): void {
    this.#hooks.skipPreStop();
    if (this.#desired !== 'gone' && this.#desired !== 'shutdown') this.#setDesired('isolated');
  }

  /** To be called for events of the task's container. */
  onContainerChange(action: ContainerAction): void {
    if (action === 'die') this.#hasContainerEnded = true;
    // The controller already inspects the container after starting it. A later start event means that someone else started it.
    if (action !== 'start' || this.#hasContainerEnded || isTerminal(this.status.state)) this.#inspectAgain();
  }

  #inspectAgain(): void {
    this.#isStale = true;
    this.#wake();
  }

  /** To be called when the engine stops answering. The task keeps its state, and `reason` is added to its status. */
  onEngineLost(reason: string): void {
    this.#absent = 'engine';
    if (this.#isBusy) return;
    if (this.status.container !== undefined) this.#status.setWaiting('engine', reason);
    if (typeof this.#view === 'object') this.#view = 'unknown';
  }

  /**
   * To be called when the engine answers again. `view` is this task's container from a listing. If the controller is busy or has inspected the container
   * since then, the listing may be outdated, so the container is inspected again.
   */
  onEngineBack(view: ContainerState | 'absent'): void {
    this.#retry?.cancel();
    this.#retry = undefined;
    this.#retries = 0;
    if (!this.#isBusy && this.#view === 'unknown') this.#setView(view);
    else this.#isStale = true;
    this.#wake();
  }

  /** Stops controlling the task; the container stays as it is. */
  abandon(): void {
    this.#isForgotten = true;
    this.#retry?.cancel();
    this.#health.stop();
    this.#ports.stop();
    this.#status.cancelKillReport();
    this.#hooks.cancelPostStart();
    this.#options.sharedNetworks.delete(this);
    this.#starter.cancel('the daemon is stopping');
  }

  #setDesired(desired: DesiredTask): void {
    if (desired === this.#desired) return;
    if (this.#desired === 'isolated' && (desired === 'ready' || desired === 'running')) return;
    this.#desired = desired;
    if (desired === 'shutdown' || desired === 'gone' || desired === 'isolated') {
      this.#starter.cancel('the task should no longer run');
    }
    this.#wake();
  }

  #wake(): void {
    if (this.#isBusy || this.#isForgotten || this.#retry !== undefined) return;
    this.#isBusy = true;
    void this.#run();
  }

  async #run(): Promise<void> {
    try {
      while (!this.#isForgotten) {
        if (this.#isStale) await this.#inspect();
        const imageId = this.#unknownImage();
        if (imageId !== undefined) await this.#readDigests(imageId);
        if (this.#isRotated) await this.#rotate();
        if (this.#isEndUnexplained()) await this.#explainEnd();
        this.#options.sharedNetworks.onChange(this);
        const action = this.#nextAction();
        if (action.kind === 'wait-for-network') this.#awaitNetwork();
        if ((action.kind === 'rest' || action.kind === 'wait-for-network') && !this.#isStale) break;
        await this.#execute(action);
      }
      this.#isBusy = false;
      if (this.#view !== 'unknown') this.#status.clearWaiting();
      this.#status.reportKill(this.#view);
      this.#watchHealth();
      this.#ports.watch();
      this.#runPostStart();
    } catch (error) {
      this.#isBusy = false;
      if (!this.#isForgotten) this.#waitForEngine(error);
    }
  }

  #nextAction(): Action {
    const action = nextActionInPlace(this.status, this.#desired, this.#view, {
      isOfProject: this.#isOfProject(),
      policy: this.#restarts.policyOf(this.#task, this.status),
      isEndUnseen: this.#absent !== undefined,
    });
    const isEarly = action.kind === 'advance' && action.state === 'running' && awaitsPostStart(this.status);
    const own: Action = isEarly ? { kind: 'rest' } : action;
    if (!isGuest(this.#task) || !this.isWanted) return own;
    return actionOfGuest(
      own,
      this,
      this.#options.sharedNetworks.sidecarOf(this.#task),
      this.#task.restarts_in_place === true,
    );
  }

  /** Runs an action. It throws only retryable errors: the engine did not answer, or it rejected a stop or a removal. */
  async #execute(action: Action): Promise<void> {
    switch (action.kind) {
      case 'rest':
      case 'wait-for-network':
        return;
      case 'advance':
        if (action.state === 'running')
          await Promise.all([this.#ports.read(), this.#options.networks.whenRouted(this.id)]);
        if (isTerminal(action.state) && this.#task.written_volumes?.length)
          await this.#options.volumeGuard.beforeEnd(this.#task);
        if (action.isCleanExit) this.#status.markEnd('isCleanExit');
        if (action.isInterrupted) this.#status.markEnd('isInterrupted');
        return this.#advance(action.state, action.message, action.err ?? '');
      case 'restart':
        return this.#goBack(this.#restarts.begin(this.#task, this.status, action.exit));
      case 'withdraw':
        this.#ports.stop();
        return this.#status.goBack({ message: 'waiting for the health check to pass again' });
      case 'prepare':
        return await this.#starter.prepare();
      case 'start':
        this.#hasContainerEnded = false;
        // A sidecar's hooks may set up its tunnel or firewall, and a guest that has left it has run `pre_stop`.
        this.#hooks.beforeStart(isTunnel(this.#task) || this.status.sidecarRun === '');
        return await this.#starter.start(this.#restarts.takeDelayMs());
      case 'leave-network':
        this.#status.update({ sidecarRun: '' });
        return await this.#stop();
      case 'stop':
        return await this.#stop();
      case 'remove':
        return await this.#removeContainer();
      case 'forget':
        return await this.#forget();
    }
  }

  #awaitNetwork(): void {
    const message = `waiting for the network of ${sidecarNameOf(this.#task.service_annotations?.labels ?? {})}`;
    const { sidecarRun, awaitsStart } = this.status;
    if (sidecarRun === '' && !awaitsStart) {
      this.#goBack({ message, awaitsStart: true });
      // The sidecar may be ready again already.
      this.#isStale = true;
    } else this.#reportProgress(message);
  }

  #goBack(fields: Partial<AgentStatus>): void {
    this.#health.stop();
    this.#health = this.#newHealthMonitor();
    this.#ports.stop();
    this.#status.goBack(fields);
  }

  #newHealthMonitor(): HealthMonitor {
    return new HealthMonitor(this.#options.engine.execs, this.#options.clock, () => this.#inspectAgain());
  }

  /** Stops the container. A graceful stop first lets the task accept its pending connections, which would otherwise be reset. */
  async #stop(): Promise<void> {
    const view = this.#view;
    const isInOrder = this.#desired === 'shutdown' || this.#desired === 'gone';
    if (isInOrder && typeof view === 'object' && view.health !== 'unhealthy') {
      await this.#options.networks.waitForEmptyBacklog(this.id, view);
    }
    this.#hooks.cancelPostStart();
    await this.#options.sharedNetworks.stopGuests(this, () => this.#hooks.isUrgent);
    if ((isInOrder || this.status.sidecarRun === '') && typeof view === 'object')
      await this.#hooks.runPreStop(view.id);
    if (this.#isForgotten) return;
    if (this.containerId !== undefined)
      await this.#options.engine.stop(this.containerId, stopGraceMs(this.#task)).catch(ignoring('not-found'));
    await this.#inspect();
  }

  #runPostStart(): void {
    const view = this.#view;
    if (this.isWanted && !this.#isForgotten && typeof view === 'object' && view.phase === 'running')
      this.#hooks.runPostStart(view.id, () => this.#inspectAgain());
  }

  #reportProgress(message: string): void {
    if (!this.#isForgotten) this.#status.setProgress(message);
  }

  /** Reports that the health check has not passed yet, with its last output, and monitors it. */
  #watchHealth(): void {
    const view = this.#view;
    // Poll after a pause. The engine already considers the container unhealthy, so it sends no event if the check really fails.
    if (typeof view === 'object' && view.health === 'paused') this.#health.inspectLater();
    if (this.status.state !== 'starting' || typeof view !== 'object') return;
    if (view.health === 'unhealthy') this.#status.setUnhealthy(unhealthyReason(view));
    else if (view.health !== 'starting') return;
    if (view.health === 'starting' && !awaitsPostStart(this.status))
      this.#reportProgress(`waiting for the health check to pass${quotedOutput(view.healthOutput)}`);
    const isAwaited = this.#isOfProject() || this.#hasReplicatedVolume();
    this.#health.watch(view, containerOf(this.#task).healthcheck, isAwaited);
  }

  #isOfProject(): boolean {
    return projectServiceLabel in (this.#task.service_annotations?.labels ?? {});
  }

  /** Asks the node's mirrors, because the service's labels don't show a volume that "volume update" has replicated. */
  #hasReplicatedVolume(): boolean {
    const { mirrors, node } = this.#options;
    return namedVolumes(this.#task, node()).some(({ name }) => mirrors?.has(name));
  }

  /** Writes the new versions of secrets and configs into the container's files, and sends the signal that the service has configured. */
  async #rotate(): Promise<void> {
    const view = this.#view;
    if (view === 'unknown') return;
    this.#isRotated = false;
    if (view === 'absent') return;
    const isDue = this.status.awaitsStart && taskStateRank[this.status.state] >= taskStateRank.ready;
    if (view.phase !== 'created' && view.phase !== 'running' && !isDue) return;
    const { engine, files, node, payloads } = this.#options;
    const rotation = parseRotation(this.#task.service_annotations?.labels?.[rotateLabel] ?? '');
    try {
      await files.rewrite(this.id, planFiles(this.#task, node(), payloads));
      if (view.phase === 'running' && rotation?.kind === 'signal') {
        await engine.signal(view.id, rotation.signal);
        this.#status.update({ message: `files renewed, ${rotation.signal} sent` });
      }
    } catch (error) {
      if (isShoalError(error, 'unavailable')) {
        this.#isRotated = true;
        throw error;
      }
      this.#status.setProblem(`its files could not be updated: ${messageOf(error)}`);
    }
  }

  async #forget(): Promise<void> {
    const { engine } = this.#options;
    const unknown = this.#mayHaveUnknownContainer ? await engine.list({ [taskIdLabel]: this.id }) : [];
    for (const { id } of unknown) await engine.remove(id);
    await this.#options.files.remove(this.id);
    this.#options.networks.release(this.id);
    this.#health.stop();
    this.#status.cancelKillReport();
    this.#isForgotten = true;
    this.#options.sharedNetworks.delete(this);
    this.#listener.onForgotten();
  }

  async #removeContainer(): Promise<void> {
    if (this.containerId !== undefined) await this.#options.engine.remove(this.containerId);
    this.#view = 'absent';
  }

  async #inspect(): Promise<void> {
    const id = this.containerId;
    this.#isStale = false;
    if (id === undefined) return;
    try {
      this.#setView(await this.#options.engine.inspect(id));
    } catch (error) {
      if (!isShoalError(error, 'not-found')) throw error;
      this.#view = 'absent';
    }
  }

  #isEndUnexplained(): boolean {
    const view = this.#view;
    if (this.#absent === undefined || !this.isWanted || typeof view !== 'object') return false;
    if (this.status.awaitsStart) return false;
    return view.phase === 'exited' && view.endedWithEngine === undefined;
  }

  /** Finds out whether the container exited because the engine shut down. In that case a program exits with 0 although its task has not completed. */
  async #explainEnd(): Promise<void> {
    const view = this.#view as ContainerState;
    const answer = await this.#options.engine.endedWithEngine(view.id);
    const endedWithEngine = (answer ?? this.#absent === 'engine') || view.exitCode === powerCutExitCode;
    this.#view = { ...view, endedWithEngine };
  }

  /** Returns the container's image id if the image's digests must still be looked up. Digests are needed only when the task refers to the image by tag. */
  #unknownImage(): string | undefined {
    if (typeof this.#view !== 'object' || this.status.imageDigests !== undefined) return undefined;
    return containerOf(this.#task).image?.includes('@') ? undefined : this.#view.imageId;
  }

  async #readDigests(imageId: string): Promise<void> {
    this.#status.setImageDigests((await this.#options.engine.imageDigests?.(imageId)) ?? []);
  }

  #setView(found: ContainerView): void {
    const before = this.#view;
    const view = typeof found === 'object' ? this.#health.seen(found) : found;
    this.#view = view;
    if (typeof view !== 'object') return;
    if (view.phase === 'running') this.#absent = undefined;
    if (typeof before !== 'object' || before.id !== view.id || before.phase !== view.phase) {
      this.#listener.onContainer(view.id);
    }
    this.#options.networks.onContainer(this.#task, view);
    this.#status.setContainer(view);
  }

  #advance(state: AgentStatus['state'], message: string, err: string): void {
    if (state === 'starting' && this.status.awaitsStart) this.#absent = undefined;
    if (state === 'running') this.#restarts.onRunning();
    this.#status.advance(state, message, err, this.#view === 'unknown');
    const view = this.#view;
    if (isTerminal(state) && typeof view === 'object')
      void this.#options.volumeGuard.onEnded(this.#task, view.id);
  }

  #waitForEngine(error: unknown): void {
    this.#options.log.warn(
      { task: this.id, reason: messageOf(error) },
      'a task is waiting for the engine or a network',
    );
    if (isShoalError(error, 'unavailable')) {
      if (error.details.network === undefined) this.#absent = 'engine';
      this.#status.setWaiting(error.details.network === undefined ? 'engine' : 'network', messageOf(error));
    }
    this.#isStale = true;
    this.#retry = this.#options.clock.after(backoffMs(this.#retries++, firstRetryMs, lastRetryMs), () => {
      this.#retry = undefined;
      this.#wake();
    });
  }
}
