/** Tracks the status of one task. The state moves backwards only through `goBack`. The error field is also used to say what the task is waiting for. */
import { isTerminal, taskStateRank } from '../../proto/objects/task-state.ts';
import type { Clock, Timer } from '../../proto/runtime/runtime.ts';
import type { ContainerState, Listening } from '../engine/engine.ts';
import type { AgentStatus } from '../message-conversion.ts';
import { type ContainerView, hasEndedForMemory, nodeKillReason } from './next-action.ts';

/** If a kill ends the container, the engine reports that within this time. */
const survivalMs = 2_000;
/** A server may lose one worker after another, and each report is a log entry. */
const betweenKillReportsMs = 60_000;

export class TaskStatus {
  #current: AgentStatus;
  /** The kind of the last error. Undefined for an error that was stored before a restart. */
  #errorKind: 'engine' | 'network' | 'problem' | undefined;
  #survival: Timer | undefined;
  readonly #clock: Clock;
  readonly #onChange: (status: AgentStatus) => void;

  constructor(initial: AgentStatus, clock: Clock, onChange: (status: AgentStatus) => void) {
    this.#current = initial;
    this.#clock = clock;
    this.#onChange = onChange;
  }

  get current(): AgentStatus {
    return this.#current;
  }

  update(fields: Partial<AgentStatus>): void {
    this.#current = { ...this.#current, ...fields, atMs: this.#clock.now() };
    this.#onChange(this.#current);
  }

  /** Advances the state. While the engine is unavailable, the error that reports the outage is kept. */
  advance(state: AgentStatus['state'], message: string, err: string, isEngineUnavailable: boolean): void {
    if (taskStateRank[state] < taskStateRank[this.#current.state]) return;
    const keepsReason = isEngineUnavailable && !isTerminal(state) && this.#isWaiting();
    const { isUnhealthy: _, imageVolumes: __, ...kept } = this.#current;
    this.#current = kept;
    this.update({ state, message, err: keepsReason ? err || this.#current.err : err });
  }

  /** Returns to `starting`. Each run has its own ports. */
  goBack(fields: Partial<AgentStatus>): void {
    const {
      listening: _ports,
      listeningReports: _reports,
      isUnhealthy: _health,
      processKilledAtMs: _kill,
      ...kept
    } = this.#current;
    this.#current = kept;
    this.update({ state: 'starting', err: '', setbacks: (kept.setbacks ?? 0) + 1, ...fields });
  }

  /** Takes the managers' counts where the node has lost its last writes. They would otherwise ignore its reports. */
  catchUp({ round, setbacks = 0, restartCount = 0 }: AgentStatus): void {
    const own = this.#current;
    if (round !== own.round || setbacks <= (own.setbacks ?? 0)) return;
    this.update({ setbacks: setbacks + 1, restartCount: Math.max(restartCount, own.restartCount ?? 0) });
  }

  /** To be called once the container has been started. Sends no report. */
  clearAwaitedStart(): void {
    const { awaitsStart: _, ...kept } = this.#current;
    this.#current = kept;
  }

  /** Records the container without sending a report. The next status change includes it. */
  setContainer(container: ContainerState): void {
    const { id, pid, exitCode, ports, phase, healthCheck } = container;
    if (phase === 'running') this.clearAwaitedStart();
    else this.cancelKillReport();
    const { isOutOfMemory: _, ...kept } = this.#current;
    // Adding the field to a task that already runs would cause a log entry for each task after an upgrade.
    const isStarting = taskStateRank[this.#current.state] < taskStateRank.running;
    this.#current = {
      ...kept,
      container: { id, pid, exitCode },
      ...(hasEndedForMemory(container, kept) && !kept.awaitsStart && { isOutOfMemory: true }),
      ...(ports.length > 0 && { ports }),
      ...(healthCheck && isStarting && { hasHealthCheck: true }),
    };
    // If the container has been started, the task is at least `starting`, regardless of the last saved status.
    const hasStarted = phase !== 'created' && !this.#current.awaitsStart;
    if (hasStarted && taskStateRank[this.#current.state] < taskStateRank.starting) {
      this.#current = { ...this.#current, state: 'starting', message: 'starting', err: '' };
    }
  }

  /** Records the warning of the last pull without sending a report. The next status change includes it. */
  setPullWarning(pullWarning: string | undefined): void {
    this.#current = { ...this.#current, pullWarning };
  }

  /** Records that the program was never executed, without sending a report. The change to `failed` includes it. */
  setStartFailure(): void {
    if (!isTerminal(this.#current.state)) this.#current = { ...this.#current, isStartFailure: true };
  }

  /** Records the digests without changing the status's timestamp, because users see that timestamp as the time of the last state change. */
  setImageDigests(imageDigests: readonly string[]): void {
    this.#current = { ...this.#current, imageDigests };
    this.#onChange(this.#current);
  }

  /** Sends no report. The change to `failed` includes the mark. */
  markEnd(mark: 'isCleanExit' | 'isInterrupted'): void {
    this.#current = { ...this.#current, [mark]: true };
  }

  /** Keeps the timestamp too. Before the task runs, no report is sent, because the change to `running` includes the ports. */
  setListening(listening: Listening, listeningReports: number): void {
    this.#current = { ...this.#current, listening, listeningReports };
    if (this.#current.state === 'running') this.#onChange(this.#current);
  }

  /** Reports progress in the message until the task is running. */
  setProgress(message: string): void {
    const { state, message: before } = this.#current;
    if ((state === 'preparing' || state === 'starting') && message !== before) this.update({ message });
  }

  setWaiting(subject: 'engine' | 'network', reason: string): void {
    const err = `${subject === 'engine' ? 'engine unavailable' : 'waiting for its network'}: ${reason}`;
    // While the engine stays unavailable, the first reason is kept.
    const isKept = subject === 'engine' && this.#errorKind === 'engine' && this.#isWaiting();
    this.#errorKind = subject;
    if (!isTerminal(this.#current.state) && !isKept && this.#current.err !== err) this.update({ err });
  }

  /** Sets an error that stays while the task keeps running. */
  setProblem(err: string): void {
    this.#errorKind = 'problem';
    this.update({ err });
  }

  /** The container may survive the loss of a child process, so that no exit reports the kill. */
  reportKill(view: ContainerView): void {
    if (typeof view !== 'object' || view.phase !== 'running') return;
    const { state, err, processKilledAtMs = Number.NEGATIVE_INFINITY } = this.#current;
    if (view.isKilledByNode && state === 'running' && err === '') this.setProblem(nodeKillReason);
    const { memoryKillAtMs } = view;
    if (memoryKillAtMs === undefined || memoryKillAtMs - processKilledAtMs < betweenKillReportsMs) return;
    this.#survival ??= this.#clock.after(survivalMs, () => {
      this.#survival = undefined;
      this.update({ processKilledAtMs: memoryKillAtMs });
    });
  }

  cancelKillReport(): void {
    this.#survival?.cancel();
    this.#survival = undefined;
  }

  /** Reports only the first failed health check, because a check whose output varies would cause a log entry each time. */
  setUnhealthy(err: string): void {
    if (this.#current.isUnhealthy && this.#current.err !== '') return;
    this.#errorKind = 'problem';
    this.update({ err, isUnhealthy: true });
  }

  clearWaiting(): void {
    if (this.#isWaiting()) this.update({ err: '' });
  }

  #isWaiting(): boolean {
    return this.#current.err !== '' && !isTerminal(this.#current.state) && this.#errorKind !== 'problem';
  }
}
