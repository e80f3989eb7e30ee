/**
 * Reports the node's volumes to the leader. In: change notifications. Out: the complete list, whenever it differs from the last
 * list sent. Only a node that can have mirrors has a timer while nothing changes, because it also reports its free space.
 */
import pLimit from 'p-limit';
import { stackLabel } from '../../proto/objects/objects.ts';
import type { VolumeCopy } from '../../proto/objects/volume.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import type { Clock, Log, Timer } from '../../proto/runtime/runtime.ts';
import { formerMarkerOf } from '../../proto/volumes/copy-names.ts';
import { maxReportedVolumes } from '../../proto/volumes/messages.ts';
import { sentVersionOf } from '../../proto/volumes/sent-files.ts';
import type { EngineVolume } from '../engine/engine-volumes.ts';
import type { LocalVolumes } from './local-volumes.ts';

/** Changes within this time are sent in one report. */
const gatherMs = 20;
/** The interval between reports during a burst of changes, because each report causes a write on all managers. */
const burstIntervalMs = 500;
const retryMs = 5_000;
const silentEngineMs = 3_000;
const measureEveryMs = 10_000;
/** The free space is reported again only after it has changed by this share and by this amount, because each report is a log entry. */
const [leastChangeShare, leastChangeBytes] = [0.05, 32 * 2 ** 20];

type Send = (copies: readonly VolumeCopy[], freeBytes: number | undefined) => void;

export class Inventory {
  readonly #volumes: LocalVolumes;
  readonly #clock: Clock;
  readonly #log: Log;
  /** Listings run one at a time, so that an older list is never sent after a newer list. */
  readonly #listings = pLimit(1);
  #send: Send | undefined;
  #sent: string | undefined;
  /** The last listing since the stream opened. */
  #listed: EngineVolume[] | undefined;
  /** The last listing of any stream. */
  #lastKnown: EngineVolume[] | undefined;
  #timer: Timer | undefined;
  #freeBytes: number | undefined;
  #measureTimer: Timer | undefined;
  #listedAtMs = Number.NEGATIVE_INFINITY;
  #hasWarned = false;

  constructor({ volumes, clock, log }: { volumes: LocalVolumes; clock: Clock; log: Log }) {
    this.#volumes = volumes;
    this.#clock = clock;
    this.#log = log;
  }

  /** Sets the function that sends reports, and reports immediately. While it is undefined, nothing is reported. */
  connect(send: Send | undefined): void {
    this.#send = send;
    this.#listed = undefined;
    this.#measureTimer?.cancel();
    this.reportAgain();
    if (send && this.#lastKnown?.some(({ mirrorFolder }) => mirrorFolder))
      this.#clock.after(silentEngineMs, () => this.#reportWithoutEngine(send));
  }

  /** A handover, and writes that wait for a lost peer, need the status of the mirrors even if the engine lists nothing. */
  #reportWithoutEngine(send: Send): void {
    if (send !== this.#send || this.#listed) return;
    this.#listed = this.#lastKnown;
    this.reportLastListing();
  }

  /** Reports even if nothing has changed. */
  reportAgain(): void {
    this.#sent = undefined;
    void this.report();
  }

  /** To be called when a volume or a marker may have changed. */
  onChange(): void {
    this.#reportIn(Math.max(gatherMs, this.#listedAtMs + burstIntervalMs - this.#clock.monotonicMs()));
  }

  /** Reports the last listing with the present status of the mirrors, if that is new. */
  reportLastListing(): void {
    if (!this.#listed) return;
    const copies = this.#bounded(this.#volumes.withMirrors(this.#listed)).map((volume): VolumeCopy => {
      const Mirror = this.#volumes.mirrors?.statusOf(volume.name);
      return { ...copyOf(volume), ...(Mirror && { Mirror }) };
    });
    const text = JSON.stringify([copies, this.#freeBytes]);
    if (text === this.#sent) return;
    this.#sent = text;
    this.#send?.(copies, this.#freeBytes);
  }

  /** Resolves when all earlier changes are sent, or when the engine fails to list the volumes. A failed listing is retried later. */
  report(): Promise<void> {
    return this.#listings(async () => {
      // This listing includes the changes for which the timer waits.
      this.#timer?.cancel();
      this.#timer = undefined;
      const send = this.#send;
      if (!send) return;
      try {
        if (!this.#lastKnown) await this.#volumes.protectAll(this.#log);
        const listed = await this.#volumes.list();
        this.#lastKnown = listed;
        if (this.#volumes.hasFreeBytes) await this.#measure();
        if (send !== this.#send) return;
        this.#listed = listed;
        this.reportLastListing();
      } catch (error) {
        this.#log.debug({ reason: messageOf(error) }, 'the volumes of this node could not be listed');
        this.#reportIn(retryMs);
      }
    });
  }

  async #measure(): Promise<void> {
    const [free, before] = [await this.#volumes.freeBytes(), this.#freeBytes];
    const isKnown = free !== undefined && before !== undefined;
    if (!isKnown || Math.abs(free - before) > Math.max(before * leastChangeShare, leastChangeBytes))
      this.#freeBytes = free;
    this.#measureTimer?.cancel();
    if (this.#send)
      this.#measureTimer = this.#clock.after(
        measureEveryMs,
        () => void this.#measure().then(() => this.reportLastListing()),
      );
  }

  #reportIn(delayMs: number): void {
    if (!this.#send) return;
    this.#timer ??= this.#clock.after(delayMs, () => {
      this.#timer = undefined;
      this.#listedAtMs = this.#clock.monotonicMs();
      // A listing that has not begun yet will include the change.
      if (this.#listings.pendingCount === 0) void this.report();
    });
  }

  /** Truncates the list. Volumes with a marker come first, because the leader considers them lost if they are not reported. */
  #bounded(volumes: EngineVolume[]): EngineVolume[] {
    if (volumes.length > maxReportedVolumes && !this.#hasWarned) {
      this.#hasWarned = true;
      this.#log.warn(
        { volumes: volumes.length, limit: maxReportedVolumes },
        'this node has more named volumes than it can report, so the cluster does not know all of them: remove unused ones',
      );
    }
    return volumes
      .sort((a, b) => Number(!a.marker) - Number(!b.marker) || (a.name < b.name ? -1 : 1))
      .slice(0, maxReportedVolumes);
  }
}

export function copyOf({
  name,
  labels,
  isExternal,
  isOnNode,
  optionsHash,
  marker,
  hostPath,
  isFile,
}: EngineVolume): VolumeCopy {
  const [Stack, FormerMarker] = [labels[stackLabel], formerMarkerOf(labels)];
  const Sent = sentVersionOf(labels);
  return {
    Name: name,
    ...(isExternal && { IsExternal: true }),
    ...(isOnNode && { IsOnNode: true }),
    ...(optionsHash && { Options: optionsHash }),
    ...(Stack && { Stack }),
    ...(marker && { Marker: marker }),
    ...(FormerMarker && { FormerMarker }),
    ...(Sent && { Sent }),
    ...(hostPath && { Path: hostPath }),
    ...(isFile && { IsFile: true }),
  };
}
