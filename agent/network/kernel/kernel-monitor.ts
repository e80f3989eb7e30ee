/**
 * Detects when other programs change the kernel's configuration of our networks, for example by flushing or reloading the firewall or by removing
 * interfaces or routes. In: the output of `nft monitor` and `ip monitor`. Out: calls of `onChange`.
 *
 * While changes keep coming, the delay before each call doubles, up to the interval of the periodic reconciliation. So the monitor adds no load on a
 * host whose firewall changes constantly. The periodic reconciliation also finds changes that have no events (settings, neighbours, iptables on old
 * kernels).
 */

import { backoffMs } from '../../../proto/runtime/backoff.ts';
import type { ClockAndLog, Timer } from '../../../proto/runtime/runtime.ts';
import type { Kernel } from './kernel.ts';

/** Events within this time are handled together, because a single user command causes several events. */
const gatherMs = 100;
const firstWaitMs = 1_000;
const lastWaitMs = 30_000;
const firstRetryMs = 1_000;
const lastRetryMs = 60_000;
/** The kernel truncates a program's name to this length. */
const nameLength = 15;

const generation = /^# new generation \d+ by process \d+ \((.*)\)$/;
const deletedLink = /^Deleted \d+: (?:vx\d+|shwg\d|shoal\d+)[:@]/;
const changedVxlan = /^\d+: vx\d+[:@].* <([^>]*)>(.*)$/;
const deletedAddress = /^Deleted (?:local )?(?!fe80:|multicast|broadcast)\S+ dev shoal\d+ /;
const hostRoute = /^(?:Deleted )?(?:local )?(?:default|\d+\.\S+) (?!.*dev shoal\d+ )/;

/** Parses a line of `nft monitor`. Returns the name of the program that changed rules, or undefined for other lines. */
export function rulesChangedBy(line: string): string | undefined {
  return generation.exec(line)?.[1];
}

/**
 * Whether `line` of `ip -o monitor link route` reports that one of our interfaces or addresses was removed, or that an interface
 * stopped working.
 */
export function isLoss(line: string): boolean {
  if (deletedLink.test(line) || deletedAddress.test(line)) return true;
  const [, flags = '', rest = ''] = changedVxlan.exec(line) ?? [];
  return flags !== '' && (!flags.split(',').includes('UP') || !/ master shoal\d+ /.test(rest));
}

export interface KernelMonitorOptions extends ClockAndLog {
  readonly kernel: Kernel;
  /** Called when another program may have changed our configuration. */
  readonly onChange: () => void;
  /** Called when an IPv4 route of the host's other interfaces was added or removed. */
  readonly onHostRoute?: () => void;
}

export class KernelMonitor {
  readonly #options: KernelMonitorOptions;
  readonly #stops = new Set<() => void>();
  readonly #retries = new Set<Timer>();
  /** Program name → the number of its rule changes since the last check, including our own changes. */
  #changes = new Map<string, number>();
  #ownBefore: ReadonlyMap<string, number> = new Map();
  #hasLost = false;
  #timer: Timer | undefined;
  #notifiedAtMs = Number.NEGATIVE_INFINITY;
  #waitMs = 0;
  #isStopped = false;

  constructor(options: KernelMonitorOptions) {
    this.#options = options;
  }

  start(): void {
    this.#follow('nft', ['monitor'], (line) => {
      const name = rulesChangedBy(line);
      if (name === undefined) return;
      this.#changes.set(name, (this.#changes.get(name) ?? 0) + 1);
      this.#schedule();
    });
    this.#follow('ip', ['-o', 'monitor', 'link', 'route'], (line) => {
      if (hostRoute.test(line)) this.#options.onHostRoute?.();
      if (!isLoss(line)) return;
      this.#hasLost = true;
      this.#schedule();
    });
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
    for (const retry of this.#retries) retry.cancel();
    for (const stop of [...this.#stops]) stop();
  }

  #follow(tool: 'nft' | 'ip', parameters: readonly string[], onLine: (line: string) => void): void {
    const { kernel, clock, log } = this.#options;
    let waits = 0;
    const start = (): void => {
      const startedAtMs = clock.monotonicMs();
      const stop = kernel.follow(tool, parameters, onLine, (reason) => {
        this.#stops.delete(stop);
        if (this.#isStopped) return;
        log.debug({ reason }, 'monitoring the kernel’s network was interrupted; restarting it');
        if (clock.monotonicMs() - startedAtMs > lastRetryMs) waits = 0;
        const retry = clock.after(backoffMs(waits++, firstRetryMs, lastRetryMs), () => {
          this.#retries.delete(retry);
          start();
          // Any event that occurred while the monitor was not running has been missed.
          this.#hasLost = true;
          this.#schedule();
        });
        this.#retries.add(retry);
      });
      this.#stops.add(stop);
    };
    start();
  }

  #schedule(): void {
    if (this.#timer !== undefined || this.#isStopped) return;
    const sinceMs = this.#options.clock.monotonicMs() - this.#notifiedAtMs;
    this.#timer = this.#options.clock.after(Math.max(gatherMs, this.#waitMs - sinceMs), () => {
      this.#timer = undefined;
      if (this.#isForeign()) this.#notify();
    });
  }

  /**
   * Whether the monitor saw more rule changes than we made. One of our commands may cause several events, which at worst triggers an unnecessary
   * reconciliation.
   */
  #isForeign(): boolean {
    const own = new Map(
      [...this.#options.kernel.changes].map(([tool, count]) => [tool.slice(0, nameLength), count]),
    );
    const isForeign =
      this.#hasLost ||
      [...this.#changes].some(
        ([name, count]) => count > (own.get(name) ?? 0) - (this.#ownBefore.get(name) ?? 0),
      );
    this.#ownBefore = own;
    this.#changes = new Map();
    this.#hasLost = false;
    return isForeign;
  }

  #notify(): void {
    const now = this.#options.clock.monotonicMs();
    const isRepeated = now - this.#notifiedAtMs < 2 * this.#waitMs;
    this.#waitMs = isRepeated ? backoffMs(1, this.#waitMs, lastWaitMs) : firstWaitMs;
    this.#notifiedAtMs = now;
    this.#options.onChange();
  }
}
