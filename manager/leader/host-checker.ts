/** Checks the hosts regularly and on request, and stores the problems when they have changed. It runs on the leader only. */
import pLimit from 'p-limit';
import type { HostChecks } from '../../proto/objects/host-checks.ts';
import { sameValue } from '../../proto/objects/spec-normalization.ts';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import type { Timer } from '../../proto/runtime/runtime.ts';
import type { CheckScope } from '../maintenance/host-check-run.ts';
import type { ComponentOptions } from '../model/component-options.ts';
import { areManagersUpgraded } from '../model/feature-version.ts';
import { type CheckRecord, nextRecord, pauseMs, type Run } from '../problems/checks/check-record.ts';
import { checkProblems, encryptionObstacles } from '../problems/checks/checks.ts';
import type { CopiesOf } from '../problems/checks/image-problems.ts';

export interface HostCheckerOptions extends ComponentOptions {
  readonly measure: (scope: CheckScope) => Promise<HostChecks>;
  /** Asks all managers for their layers of images. A manager without a port lacks this, and makes no regular runs, because no host can answer it. */
  readonly countImageCopies?: (() => Promise<CopiesOf>) | undefined;
}

export class HostChecker {
  readonly #options: HostCheckerOptions;
  readonly #storing = pLimit(1);
  #unconfirmed: CheckRecord['unconfirmed'] = new Set();
  #timer: Timer | undefined;
  #isStopped = false;

  constructor(options: HostCheckerOptions) {
    this.#options = options;
  }

  start(): void {
    this.#scheduleRun();
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  /** Resolves when the result is stored. With `testsWireguard`, the run only finds what would prevent encryption, and stores nothing. */
  async checkHosts(testsWireguard = false): Promise<HostChecks> {
    if (!testsWireguard) return this.#run('requested');
    const checks = await this.#options.measure('wireguard');
    return { ...checks, EncryptionObstacles: encryptionObstacles(this.#options.store, checks) };
  }

  get #record(): CheckRecord {
    return { problems: this.#options.store.cluster()?.CheckedProblems ?? [], unconfirmed: this.#unconfirmed };
  }

  #scheduleRun(): void {
    const { store, clock, log, countImageCopies } = this.#options;
    this.#timer?.cancel();
    if (this.#isStopped || !countImageCopies) return;
    this.#timer = clock.after(pauseMs(this.#record, store.count('node'), clock.now()), () => {
      this.#run('regular').catch((error) =>
        log.info({ error: messageOf(error) }, 'can’t check the hosts; trying again later'),
      );
    });
  }

  async #run(scope: CheckScope): Promise<HostChecks> {
    const { store, clock, measure, countImageCopies } = this.#options;
    this.#timer?.cancel();
    try {
      const [checks, copiesOf] = await Promise.all([
        measure(scope),
        store.count('image') > 0 ? countImageCopies?.() : undefined,
      ]);
      const silent = checks.Hosts.filter((host) => host.Error || !host.Clock);
      const run = {
        found: checkProblems(store, checks, copiesOf),
        silentNodes: new Set(silent.map(({ NodeID }) => NodeID)),
        isRequested: scope === 'requested',
        now: clock.now(),
      };
      await this.#storing(() => this.#store(run));
      return checks;
    } finally {
      this.#scheduleRun();
    }
  }

  async #store(run: Run): Promise<void> {
    const { store, propose } = this.#options;
    // The end of the leadership has closed the hosts' streams, so their silence means nothing.
    if (this.#isStopped) throw new ShoalError('unavailable', 'the leader has changed; try again');
    // A manager of the previous release would show the field to all users, and would not keep it current.
    if (!areManagersUpgraded(store)) return;
    const before = this.#record;
    const { problems: CheckedProblems, unconfirmed } = nextRecord(before, run);
    this.#unconfirmed = unconfirmed;
    if (sameValue(before.problems, CheckedProblems)) return;
    await propose([{ op: 'merge', kind: 'cluster', id: store.cluster()!.ID, fields: { CheckedProblems } }]);
  }
}
