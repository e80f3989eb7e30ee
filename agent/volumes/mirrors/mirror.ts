/** Keeps one mirror in the state that its entry asks for. In: changes of the entry and of DRBD. Out: the steps of next-step.ts, and a status. */
import pLimit from 'p-limit';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { MirrorStatus } from '../../../proto/objects/pair.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { type ClockAndLog, type Timer, within } from '../../../proto/runtime/runtime.ts';
import type { DeviceState, DeviceStep, MirrorDevices, MirrorEntry } from './devices.ts';
import {
  isPeerEqual,
  lacksDisk,
  type MirrorFacts,
  mayServe,
  neededSize,
  nextStep,
  type Step,
  statusOf,
} from './next-step.ts';

const tickMs = 1_000;
/** DRBD's events trigger most looks. This look finds other changes, such as a file system that someone has unmounted. */
const lookEveryMs = 30_000;
/** A disk that fails again and again is attached only this often. */
const reattachMs = 10_000;
/** A write of the entry that takes longer is reported. It is never abandoned, because the node acts only on what is stored. */
const slowSaveMs = 30_000;
/** Killing waits only this long for the engine's list of containers, which adds little to what the kernel shows. */
const listingMs = 1_000;
/** These steps wait while the device is frozen. They run in the background, so that other steps can end that state. */
const blockingSteps: ReadonlySet<Step> = new Set([
  'mount',
  'unmount',
  'terminate',
  'evict',
  'grow-file-system',
]);

type Activity = Step | 'look' | 'save';

export interface MirrorOptions extends ClockAndLog {
  readonly devices: MirrorDevices;
  readonly self: () => NodeId;
  /** Resolves when the entry is on the disk. */
  readonly store: (entry: MirrorEntry) => Promise<void>;
  readonly runningContainers: (name: string) => Promise<readonly { id: string; name: string }[]>;
  readonly onStatus: () => void;
  /** Replaces `nextStep`. The simulator plants bugs this way. */
  readonly decide?: typeof nextStep | undefined;
}

export class Mirror {
  entry: MirrorEntry;
  /** Absent until the first look. */
  status: MirrorStatus | undefined;
  /** The leader's last inquiry, which the next status answers. */
  inquiry: number | undefined;
  readonly #options: MirrorOptions;
  /** Steps and changes of the entry take turns, so no step of an earlier epoch follows a report of a later one. */
  readonly #turn = pLimit(1);
  #facts: MirrorFacts | undefined;
  #isEnding = false;
  #isStopped = false;
  #isQueued = false;
  #blocking: Step | undefined;
  #failure: { readonly step: Activity; readonly message: string } | undefined;
  /** The pair's epoch when `disconnect` last succeeded. */
  #disconnectedIn: number | undefined;
  #hasBegunVerifying = false;
  #neededBytes = 0;
  #fileSystemBytes = 0;
  #attachedAtMs = Number.NEGATIVE_INFINITY;
  #lookAtMs = 0;
  #timer: Timer | undefined;

  constructor(entry: MirrorEntry, options: MirrorOptions) {
    this.entry = entry;
    this.#options = options;
  }

  /** Whether containers can use the data now. */
  get isUsable(): boolean {
    // A mirror without a disk stays mounted for a while after its containers were killed.
    if (this.#isEnding || (this.#facts && lacksDisk(this.#facts))) return false;
    // The handover may have been cancelled, but the step would still kill a new container.
    if (this.#blocking === 'terminate') return false;
    return this.status?.Role === 'serving' && mayServe(this.entry, this.#options.self());
  }

  /** Names the step that has failed or hangs. */
  get error(): string | undefined {
    return this.#failure?.message;
  }

  /** Whether `end` has finished its work. */
  get hasEnded(): boolean {
    return this.#facts?.isEnding === true && !this.#facts.device;
  }

  start(): void {
    this.#lookAtMs = 0;
    this.#timer = this.#options.clock.after(0, () => void this.#tick());
  }

  /** Leaves the device as it is. */
  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  /** Begins to unmount the mirror and to remove its device, and kills the containers that still use it. */
  end(): void {
    this.#isEnding = true;
    this.update();
  }

  /** Deletes the files of a mirror that has ended, and stops it. */
  delete(): Promise<void> {
    return this.#turn(async () => {
      await this.#options.devices.run('delete', this.entry, this.#options.self()).catch((cause: unknown) => {
        throw new ShoalError('failed-precondition', failureText('delete', cause), { cause });
      });
      this.stop();
    });
  }

  async change(next: (entry: MirrorEntry) => MirrorEntry): Promise<void> {
    await this.#turn(() => this.#store(next(this.entry)));
    this.update();
  }

  update(): void {
    if (this.#isQueued || this.#isStopped) return;
    this.#isQueued = true;
    void this.#turn(async () => {
      this.#isQueued = false;
      await this.#converge().catch((error: unknown) => this.#onFailure('look', error));
    });
  }

  async #store(entry: MirrorEntry): Promise<void> {
    if (entry === this.entry) return;
    const { clock, store } = this.#options;
    const timer = clock.after(slowSaveMs, () =>
      this.#onFailure('save', "the disk of shoald's data directory does not answer"),
    );
    await store(entry).finally(() => timer.cancel());
    this.entry = entry;
  }

  async #tick(): Promise<void> {
    const { clock, devices } = this.#options;
    const { device } = this.#facts ?? {};
    const before = this.#neededBytes;
    if (device?.isMounted && this.#fileSystemBytes === device.bytes) {
      const use = await devices.use(this.entry);
      // The file system may have grown during the measurement.
      if (use && this.#fileSystemBytes === device.bytes)
        this.#neededBytes = neededSize(device.bytes, this.entry.headroom, use);
    }
    if (this.#isStopped) return;
    if (this.#neededBytes !== before || clock.monotonicMs() >= this.#lookAtMs) this.update();
    this.#timer = clock.after(tickMs, () => void this.#tick());
  }

  /** Runs each step at most once. What is left is tried again at the next tick. */
  async #converge(): Promise<void> {
    const { clock, self, onStatus, decide = nextStep } = this.#options;
    const { inquiry } = this;
    for (const done = new Set<Step>(); !this.#isStopped;) {
      const { entry } = this;
      const [isEnding, device] = [this.#isEnding, await this.#look()];
      // Both mirrors of a pair have the size that the leader has chosen.
      const wantedBytes = entry.pair?.Bytes ?? Math.max(entry.bytes, this.#neededBytes);
      const facts = {
        entry,
        device,
        self: self(),
        isEnding,
        wantedBytes,
        fileSystemBytes: this.#fileSystemBytes,
        hasBegunVerifying: this.#hasBegunVerifying,
      };
      this.#facts = facts;
      const step = decide(facts);
      if (step && !done.has(step) && this.#mayRun(step)) {
        done.add(step);
        const running = this.#run(step, facts).then(
          () => this.#onSuccess(step),
          (error: unknown) => this.#onFailure(step, error),
        );
        if (!blockingSteps.has(step)) {
          await running;
          continue;
        }
        this.#blocking = step;
        void running.then(() => {
          this.#blocking = undefined;
          if (this.#failure?.step !== step) this.update();
        });
      }
      // A failed connection is tried again only in the next term.
      const awaitsTerm = this.#failure?.step === 'connect' && entry.pair?.State === 'behind';
      if (!step && !awaitsTerm) this.#failure = undefined;
      const status = statusOf({ ...facts, wantedBytes: Math.max(entry.bytes, this.#neededBytes) });
      this.status = { ...status, Inquiry: inquiry, Error: this.error, Warning: device?.warning };
      // DRBD has no events for the progress of catching up or verifying, or for a resize by the peer.
      const isChanging =
        status.Percent !== undefined ||
        device?.isVerifying ||
        (device?.isMounted && device.bytes < entry.bytes);
      this.#lookAtMs = step || isChanging ? 0 : clock.monotonicMs() + lookEveryMs;
      return onStatus();
    }
  }

  /**
   * A survivor's link counts as off only once `disconnect` has succeeded, because that step also flushes the disk. The link is off earlier if the flush
   * has failed or was interrupted, or if DRBD has ended the connection by itself.
   */
  async #look(): Promise<DeviceState | undefined> {
    const { pair } = this.entry;
    const device = await this.#options.devices.look(this.entry);
    if (this.#failure?.step === 'look' || this.#failure?.step === 'save') this.#failure = undefined;
    // The loss of the peer ends a verification too.
    if (!pair?.Verification || !device || !isPeerEqual(device)) this.#hasBegunVerifying = false;
    const mustFlush = pair?.Survivor === this.#options.self() && this.#disconnectedIn !== pair.Epoch;
    return mustFlush && device?.link === 'off' && device.disk !== 'none'
      ? { ...device, link: 'connecting' }
      : device;
  }

  #mayRun(step: Step): boolean {
    if (this.#blocking && (blockingSteps.has(step) || step === 'demote' || step === 'down')) return false;
    const sinceMs = this.#options.clock.monotonicMs() - this.#attachedAtMs;
    return step !== 'down' || this.#isEnding || sinceMs >= reattachMs;
  }

  #onSuccess(step: Step): void {
    if (step === this.#failure?.step) this.#failure = undefined;
    this.#options.log.info({ volume: this.entry.name, step }, 'the copy of a replicated volume has changed');
  }

  /** Reports the failure at once with the last status, because the next look may fail too. */
  #onFailure(step: Activity, error: unknown): void {
    const message = failureText(step, error);
    if (message !== this.#failure?.message)
      this.#options.log.warn(
        { volume: this.entry.name, step, reason: message },
        'the copy of a replicated volume can’t be changed yet; trying again',
      );
    this.#failure = { step, message };
    this.#lookAtMs = 0;
    this.status &&= { ...this.status, Error: message };
    this.#options.onStatus();
  }

  async #run(step: Step, { entry, device, self, wantedBytes }: MirrorFacts): Promise<void> {
    const { devices, clock, runningContainers } = this.#options;
    const run = (one: DeviceStep, on = entry) => devices.run(one, on, self);
    const killUsers = async () => {
      const listing = runningContainers(entry.name).catch(() => []);
      const ids = ((await within(clock, listingMs, listing)) ?? []).map(({ id }) => id);
      await devices.kill(entry, ids);
    };
    switch (step) {
      case 'prove':
        return this.#store({ ...entry, isUnproven: false });
      case 'distrust':
        return this.#store({ ...entry, isStale: true });
      case 'verify':
        await run(step);
        this.#hasBegunVerifying = true;
        return;
      case 'create':
        await run(step);
        return this.#store({ ...entry, toCreate: undefined });
      case 'attach':
        this.#attachedAtMs = clock.monotonicMs();
        await this.#store({ ...entry, isUnproven: true });
        return run(step);
      case 'connect':
        await this.#store({ ...entry, term: entry.pair?.Link?.Term });
        return run(step);
      case 'disconnect':
        await run(step);
        this.#disconnectedIn = entry.pair?.Epoch;
        return;
      case 'unmount': {
        const [user] = await runningContainers(entry.name);
        if (user) throw new Error(`container ${user.name} still uses the volume: stop it`);
        return run(step);
      }
      case 'terminate':
        await run(step);
        await killUsers();
        return run('unmount');
      case 'evict':
        await killUsers();
        return run('unmount');
      case 'abort':
        await killUsers();
        return run(step);
      case 'grow-file':
        await run(step, { ...entry, bytes: wantedBytes });
        return this.#store({ ...entry, bytes: wantedBytes });
      case 'grow-file-system':
        await run(step);
        this.#fileSystemBytes = device?.bytes ?? 0;
        return;
      default:
        return run(step);
    }
  }
}

function failureText(step: Activity, error: unknown): string {
  return `step ${step} failed: ${messageOf(error)}`;
}
