/**
 * Detects changes that other programs make to the kernel's configuration of our networks: a firewall that is
 * flushed or reloaded, interfaces or routes that are removed. In: the output of `nft monitor` and `ip
 * monitor`. Out: calls of `onChange`. When changes keep coming, each call waits twice as long as the one
 * before, up to the data plane's own period, so that a host whose firewall changes all the time costs no more
 * than one without the monitor. What has no event (settings, neighbours, the iptables of old kernels) is
 * found by the periodic reconciliation.
 */
import type { Clock, Log, Timer } from '../../../proto/runtime/runtime.ts';
import type { Kernel } from './kernel.ts';

/** One command of a user causes several events. */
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

/** The name of the program that changed rules, from a line of `nft monitor`; undefined for other lines. */
export function rulesChangedBy(line: string): string | undefined {
  return generation.exec(line)?.[1];
}

/**
 * Whether `line` of `ip -o monitor link route` reports that an interface or address of ours was removed, or
 * an interface no longer works.
 */
export function isLoss(line: string): boolean {
  if (deletedLink.test(line) || deletedAddress.test(line)) return true;
  const [, flags = '', rest = ''] = changedVxlan.exec(line) ?? [];
  return flags !== '' && (!flags.split(',').includes('UP') || !/ master shoal\d+ /.test(rest));
}

export interface KernelMonitorOptions {
  readonly kernel: Kernel;
  readonly clock: Clock;
  readonly log: Log;
  /** Another program may have changed our configuration. */
  readonly onChange: () => void;
  /** An IPv4 route of the host's other interfaces was added or removed. */
  readonly onHostRoute?: () => void;
}

export class KernelMonitor {
  readonly #options: KernelMonitorOptions;
  readonly #stops = new Set<() => void>();
  readonly #retries = new Set<Timer>();
  /** Changes of rules since the last check, by the program's name, our own included. */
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
    let retryMs = firstRetryMs;
    const start = (): void => {
      const startedAtMs = clock.monotonicMs();
      const stop = kernel.follow(tool, parameters, onLine, (reason) => {
        this.#stops.delete(stop);
        if (this.#isStopped) return;
        log.debug({ reason }, 'monitoring the kernel’s network was interrupted; restarting it');
        if (clock.monotonicMs() - startedAtMs > lastRetryMs) retryMs = firstRetryMs;
        const retry = clock.after(retryMs, () => {
          this.#retries.delete(retry);
          start();
          // Events in between were lost.
          this.#hasLost = true;
          this.#schedule();
        });
        this.#retries.add(retry);
        retryMs = Math.min(retryMs * 2, lastRetryMs);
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
   * Whether there were more changes than we made. Each of our runs counts once but may cause several events,
   * which then cost an unnecessary reconciliation.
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
    this.#waitMs = isRepeated ? Math.min(this.#waitMs * 2, lastWaitMs) : firstWaitMs;
    this.#notifiedAtMs = now;
    this.#options.onChange();
  }
}
