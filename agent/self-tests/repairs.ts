/** Remembers what the node has repaired, for its reports. */
import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import type { EndpointsRepair } from '../../proto/generated/shoal/v1/EndpointsRepair.ts';
import { type RepairedPart, type RepairRecorder, repairShownMs } from '../../proto/objects/self-tests.ts';
import type { ClockAndLog, Timer } from '../../proto/runtime/runtime.ts';

const tunnelRestartMs = 15_000;

/** The watchdog creates this file before it kills the daemon. */
export function watchdogMarker(runDir: string): string {
  return join(runDir, 'killed-by-watchdog');
}

export interface RepairsOptions extends ClockAndLog {
  readonly runDir: string;
  readonly isAllowed: () => boolean;
  readonly onChange: () => void;
}

export class Repairs implements RepairRecorder {
  readonly #options: RepairsOptions;
  readonly #recent = new Map<RepairedPart, { readonly detail: string; readonly expiry: Timer }>();
  #tunnelsKilledAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: RepairsOptions) {
    this.#options = options;
  }

  get isAllowed(): boolean {
    return this.#options.isAllowed();
  }

  get reported(): EndpointsRepair[] {
    return [...this.#recent].map(([part, { detail }]) => ({ part, detail }));
  }

  start(): void {
    const marker = watchdogMarker(this.#options.runDir);
    if (!existsSync(marker)) return;
    rmSync(marker);
    this.record('shoald');
  }

  stop(): void {
    for (const { expiry } of this.#recent.values()) expiry.cancel();
  }

  record(part: RepairedPart, detail = ''): void {
    const { clock, log, onChange } = this.#options;
    if (part === 'wireguard') this.#tunnelsKilledAtMs = clock.monotonicMs();
    // The tunnels' interfaces end with their processes, and no other program is to blame for that.
    if (part === 'interfaces' && clock.monotonicMs() - this.#tunnelsKilledAtMs < tunnelRestartMs) return;
    log.warn(
      { part, ...(detail && { detail }) },
      'a part of this node was changed or hung, and has been repaired',
    );
    this.#recent.get(part)?.expiry.cancel();
    const expiry = clock.after(repairShownMs, () => {
      this.#recent.delete(part);
      onChange();
    });
    this.#recent.set(part, { detail, expiry });
    onChange();
  }
}
