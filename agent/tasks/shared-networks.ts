/**
 * Runs guests in the network namespace of their sidecar (proto/options/shared-network.ts). Each start of the sidecar makes a new namespace, in which a
 * tunnel is not up yet, and its stop may take the tunnel down. So a guest starts only in a sidecar that is ready, and stops before it. None of this
 * needs the managers.
 */
import pLimit from 'p-limit';
import { isSidecar, isSidecarOf, sidecarNameOf } from '../../proto/options/shared-network.ts';
import { ignoring } from '../../proto/runtime/errors.ts';
import { type Clock, delay } from '../../proto/runtime/runtime.ts';
import type { ContainerRequest, ContainerState, Engine } from '../engine/engine.ts';
import { type AgentStatus, awaitsPostStart, isTunnel, type WireTask } from '../message-conversion.ts';
import type { Action, ContainerView } from './next-action.ts';
import { hooksOf } from './task-hooks.ts';

/** The label of a guest's container with the id of its sidecar's container. */
const sidecarLabel = 'shoal.sidecar';
/** The time that a sidecar gets to set up its tunnel, if neither a health check nor a hook says when it has. */
const tunnelSetupMs = 5_000;
const pollMs = 200;

/** The part of a task's controller. */
export interface Member {
  readonly task: WireTask;
  readonly status: AgentStatus;
  readonly view: ContainerView;
  readonly isWanted: boolean;
  /** Makes the controller decide again. */
  start(): void;
}

export interface Sidecar {
  readonly containerId: string;
  /** Identifies the network namespace. Undefined unless the container runs, and is not being stopped. */
  readonly run: string | undefined;
  readonly isReady: boolean;
}

/** `unknown` means that the engine does not answer. */
export type SidecarView = Sidecar | 'absent' | 'unknown';

const labelsOf = (task: WireTask) => task.service_annotations?.labels ?? {};
const runOf = ({ id, pid }: ContainerState) => `${id}/${pid}`;

export function isGuest(task: WireTask): boolean {
  return sidecarNameOf(labelsOf(task)) !== undefined;
}

function isGuestOf(guest: WireTask, sidecar: WireTask): boolean {
  const Name = sidecar.service_annotations?.name ?? '';
  return isSidecarOf(labelsOf(guest), { Name, Labels: labelsOf(sidecar) });
}

/** Changes the next action of a guest that should run. `restartsInPlace` is false for a job. Pure. */
export function actionOfGuest(
  action: Action,
  { status, view }: Pick<Member, 'status' | 'view'>,
  sidecar: SidecarView,
  restartsInPlace: boolean,
): Action {
  if (view === 'unknown' || sidecar === 'unknown') return { kind: 'rest' };
  const known = sidecar === 'absent' ? undefined : sidecar;
  const { sidecarRun, awaitsStart, state } = status;
  if (view !== 'absent' && view.phase === 'running')
    return sidecarRun && sidecarRun === known?.run ? action : { kind: 'leave-network' };
  if (sidecarRun === '' && !awaitsStart) {
    const err = 'the container whose network it uses has stopped';
    return restartsInPlace
      ? { kind: 'wait-for-network' }
      : { kind: 'advance', state: 'failed', message: 'started', err, isInterrupted: true };
  }
  const next: Action = view === 'absent' && state === 'starting' ? { kind: 'prepare' } : action;
  if (next.kind !== 'prepare' && next.kind !== 'start') return next;
  if (!known) return { kind: 'wait-for-network' };
  // No container can change to another one's network.
  if (view !== 'absent' && view.labels[sidecarLabel] !== known.containerId) return { kind: 'remove' };
  return next.kind === 'prepare' || known.isReady ? next : { kind: 'wait-for-network' };
}

/** Changes a guest's request, which has the network `none`. The engine gives it the sidecar's host name, hosts file and resolv.conf. */
export function inNetworkOf(containerId: string, request: ContainerRequest): ContainerRequest {
  const { Hostname: _, HostConfig, ...config } = request.config;
  return {
    ...request,
    labels: { ...request.labels, [sidecarLabel]: containerId },
    config: { ...config, HostConfig: { ...(HostConfig as object), NetworkMode: `container:${containerId}` } },
  };
}

/** Knows the guests and sidecars of one node. */
export class SharedNetworks {
  readonly #engine: Engine;
  readonly #clock: Clock;
  readonly #members = new Set<Member>();
  /** The sidecars that are being stopped, with the run that ends. */
  readonly #ending = new WeakMap<Member, string>();
  /** The run of each tunnel whose time for the setup has begun, and whether that time is over. */
  readonly #setups = new WeakMap<Member, { readonly run: string; isOver: boolean }>();
  /** Keeps a sidecar from starting or stopping between a guest's look at it and that guest's start. */
  readonly #turn = pLimit(1);

  constructor(engine: Engine, clock: Clock) {
    this.#engine = engine;
    this.#clock = clock;
  }

  /** Ignores tasks that are neither guests nor sidecars. */
  add(member: Member): void {
    if (isGuest(member.task) || isSidecar(labelsOf(member.task))) this.#members.add(member);
  }

  delete(member: Member): void {
    this.#members.delete(member);
  }

  /** To be called when a task's status, goal or container may have changed. */
  onChange(member: Member): void {
    if (!this.#members.has(member)) return;
    for (const guest of this.#guestsOf(member)) guest.start();
  }

  sidecarOf(guest: WireTask): SidecarView {
    const all = [...this.#members].filter(({ task }) => isGuestOf(guest, task));
    if (all.some(({ view }) => view === 'unknown')) return 'unknown';
    const sidecars = all.flatMap((member) => this.#asSidecar(member) ?? []);
    return sidecars.find(({ run }) => run) ?? sidecars.at(-1) ?? 'absent';
  }

  #asSidecar(member: Member): Sidecar | undefined {
    const { view, isWanted } = member;
    if (typeof view !== 'object') return undefined;
    const isUp = view.phase === 'running' && this.#ending.get(member) !== runOf(view);
    if (!isUp) return isWanted ? { containerId: view.id, run: undefined, isReady: false } : undefined;
    return { containerId: view.id, run: runOf(view), isReady: isWanted && this.#isReady(member, view) };
  }

  /** Other sidecars need not be healthy, because their check may ask a guest. */
  #isReady(member: Member, view: ContainerState): boolean {
    const { task, status } = member;
    if (!isTunnel(task)) return !awaitsPostStart(status);
    if (status.state !== 'running' || status.hooks) return false;
    if (view.health !== 'none' || hooksOf(task)?.post_start) return true;
    if (this.#setups.get(member)?.run !== runOf(view)) {
      const setup = { run: runOf(view), isOver: false };
      this.#setups.set(member, setup);
      this.#clock.after(tunnelSetupMs, () => {
        setup.isOver = true;
        this.onChange(member);
      });
    }
    return this.#setups.get(member)!.isOver;
  }

  /** Starts a task's container. Resolves with false instead for a guest whose sidecar is no longer ready. `onJoin` gets the sidecar's run. */
  async start(member: Member, containerId: string, onJoin: (run: string) => void): Promise<boolean> {
    if (isGuest(member.task)) return this.#turn(() => this.#startGuest(member, containerId, onJoin));
    const start = () => this.#engine.start(containerId);
    await (this.#members.has(member) ? this.#turn(start) : start());
    return true;
  }

  async #startGuest({ task, view }: Member, containerId: string, onJoin: (run: string) => void) {
    const sidecar = this.sidecarOf(task);
    if (typeof sidecar !== 'object' || !sidecar.isReady) return false;
    if (typeof view !== 'object' || view.labels[sidecarLabel] !== sidecar.containerId) return false;
    // Ask the engine, because the event for an exit may still be on its way.
    const isSameRun = async () => {
      const found = await this.#engine.inspect(sidecar.containerId).catch(ignoring('not-found'));
      return found !== undefined && runOf(found) === sidecar.run;
    };
    try {
      if (await isSameRun()) {
        onJoin(sidecar.run!);
        await this.#engine.start(containerId);
        return true;
      }
    } catch (error) {
      if (await isSameRun()) throw error;
    }
    await delay(this.#clock, pollMs);
    return false;
  }

  /** Resolves when no guest runs in the container of a task that is about to stop. Guests get no grace period while `isUrgent` says so. */
  async stopGuests(sidecar: Member, isUrgent: () => boolean): Promise<void> {
    const { view } = sidecar;
    if (!this.#members.has(sidecar) || isGuest(sidecar.task) || typeof view !== 'object') return;
    this.#ending.set(sidecar, runOf(view));
    this.onChange(sidecar);
    await this.#turn(() => {});
    while (this.#members.has(sidecar)) {
      const guests = await this.#engine.list({ [sidecarLabel]: view.id });
      const running = guests.filter(({ phase }) => phase === 'running');
      if (running.length === 0) return;
      // No controller stops a container that an earlier daemon has left behind.
      const known = this.#guestsOf(sidecar).map(({ status }) => status.container?.id);
      for (const { id } of running.filter(({ id }) => isUrgent() || !known.includes(id)))
        await this.#engine.stop(id, 0).catch(ignoring('not-found'));
      await delay(this.#clock, pollMs);
    }
  }

  #guestsOf(sidecar: Member): Member[] {
    return [...this.#members].filter(({ task }) => isGuestOf(task, sidecar.task));
  }
}
