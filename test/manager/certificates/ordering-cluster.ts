/** A store with routes, and the component that orders their certificates from the ACME test server pebble. */
import assert from 'node:assert/strict';
import { realClock, realRandom } from '../../../cli/runtime.ts';
import { acmeAdapter } from '../../../manager/certificates/acme-adapter.ts';
import {
  CertificateOrders,
  type CertificateOrdersOptions,
} from '../../../manager/certificates/certificates.ts';
import { nameResolver } from '../../../manager/certificates/name-resolver.ts';
import { type Change, decodeEntry, encodeEntry, newMeta } from '../../../manager/model/change.ts';
import type { HostCertificate } from '../../../manager/model/kinds/certificates.ts';
import { Store } from '../../../manager/store/store.ts';
import { asId, type CertificateId } from '../../../proto/objects/ids.ts';
import { acmeAgreedLabel, acmeCaLabel, acmeDirectoryLabel } from '../../../proto/routes/settings.ts';
import { type Clock, delay, silentLog } from '../../../proto/runtime/runtime.ts';
import { makeCluster, makeNode, makeService, makeSpec } from '../orchestrator/world/objects.ts';
import type { Pebble } from './pebble.ts';

export const node = makeNode('n1', { Status: { Addr: '127.0.0.1' } });

export class OrderingCluster {
  readonly store = new Store();
  readonly warnings: Record<string, unknown>[] = [];
  /** The calls that were made to the ACME adapter and its sessions. */
  readonly calls: string[] = [];
  /** The calls that have returned or failed. */
  readonly finished: string[] = [];
  /** Called after each call to the ACME adapter, and after each proposal. */
  afterStep: () => void = () => {};
  nodeState: 'ready' | 'waiting' | 'failed' = 'ready';
  /** How far the leader's clocks are ahead. */
  aheadMs = 0;
  /** Timers of this length end at once. */
  skippedWaitMs: number | undefined;
  readonly #pebble: Pebble;
  /** The leader's pending timers, each with the time at which it is due. */
  readonly #timers = new Map<() => void, number>();
  #stop = (): void => {};
  readonly #clock: Clock = {
    now: () => realClock.now() + this.aheadMs,
    monotonicMs: () => realClock.monotonicMs() + this.aheadMs,
    after: (delayMs, action) => {
      const fire = (): void => {
        cancel();
        action();
      };
      const cancel = (): void => {
        timer.cancel();
        this.#timers.delete(fire);
      };
      const timer = realClock.after(delayMs === this.skippedWaitMs ? 0 : delayMs, fire);
      this.#timers.set(fire, this.#clock.monotonicMs() + delayMs);
      return { cancel };
    },
  };

  constructor(pebble: Pebble) {
    this.#pebble = pebble;
    this.apply({ op: 'create', kind: 'cluster', object: makeCluster() });
    this.apply({ op: 'create', kind: 'node', object: node });
    pebble.answer = (token) => this.answer(token);
  }

  /** Returns a node's response to a challenge token. */
  answer(token: string): string | undefined {
    const challenges = this.store.list('certificate').map(({ Order }) => Order?.Challenge);
    return challenges.find((challenge) => challenge?.Token === token)?.KeyAuthorization;
  }

  apply(...changes: Change[]): number {
    const entry = decodeEntry(encodeEntry({ now: this.#clock.now(), changes }));
    assert.deepEqual(this.store.applyEntry(this.store.index + 1, entry), { ok: true });
    return this.store.index;
  }

  agree(
    labels: Record<string, string> = {},
    { directory, ca }: Pick<Pebble, 'directory' | 'ca'> = this.#pebble,
  ): void {
    const { ID, Spec } = this.store.cluster()!;
    const Labels = {
      [acmeDirectoryLabel]: directory,
      [acmeAgreedLabel]: directory,
      [acmeCaLabel]: ca,
      ...labels,
    };
    this.apply({ op: 'merge', kind: 'cluster', id: ID, fields: { Spec: { ...Spec, Labels } } });
  }

  route(...hosts: string[]): void {
    const changes = hosts.flatMap((host): Change[] => {
      const spec = makeSpec({ Name: host, Labels: { 'shoal.route': `${host}=80` } });
      return [
        { op: 'create', kind: 'service', object: makeService(host, spec) },
        { op: 'create', kind: 'certificate', object: { ...newMeta(asId<CertificateId>(host)), Private: {} } },
      ];
    });
    this.apply(...changes);
  }

  record(host: string): HostCertificate {
    return this.store.get('certificate', asId<CertificateId>(host))!;
  }

  /** Stops the leader, and starts a new leader that knows only the store. */
  lead(options: Partial<CertificateOrdersOptions> = {}): void {
    this.stop();
    let isLeading = true;
    const acme = options.acme ?? acmeAdapter({}, realClock);
    const step = async <T>(work: () => T | Promise<T>, call?: string): Promise<T> => {
      assert.ok(isLeading, 'this manager no longer leads');
      if (call) this.calls.push(call);
      const result = await work();
      this.afterStep();
      return result;
    };
    const orders = new CertificateOrders({
      store: this.store,
      propose: (changes) => step(() => this.apply(...changes)),
      clock: this.#clock,
      random: realRandom,
      log: { ...silentLog, warn: (fields) => void this.warnings.push(fields) },
      resolver: nameResolver([this.#pebble.dnsServer]),
      progress: () => ({ ready: [], waiting: [], [this.nodeState]: [node] }),
      outputOf: async function* () {},
      ...options,
      acme: {
        newKey: acme.newKey,
        connect: async (...args) => {
          const session = await step(() => acme.connect(...args), 'connect');
          const watched = Object.entries(session).map(([name, call]) => [
            name,
            (...values: unknown[]) =>
              step(() => call(...values), name).finally(() => this.finished.push(name)),
          ]);
          return Object.fromEntries(watched);
        },
      },
    });
    const unwatch = this.store.onCommit((commit) => orders.onCommit(commit));
    this.#stop = () => {
      isLeading = false;
      unwatch();
      orders.stop();
    };
    orders.start();
  }

  stop(): void {
    this.#stop();
  }

  /** Stops the leader. Even with PEBBLE_AUTHZREUSE=0, pebble skips one in 100 validations of a name that the account has proved before. */
  forgetAccount(): void {
    this.stop();
    this.apply({ op: 'remove', kind: 'acmeAccount', id: this.store.list('acmeAccount')[0]!.ID });
  }

  count(call: string): number {
    return this.calls.filter((one) => one === call).length;
  }

  async until<T>(find: () => T): Promise<NonNullable<T>> {
    for (
      const endMs = realClock.monotonicMs() + 20_000;
      realClock.monotonicMs() < endMs;
      await delay(realClock, 5)
    ) {
      const found = find();
      if (found) return found;
    }
    const failures = this.store.list('certificate').map(({ Failure }) => Failure?.Message);
    return assert.fail(
      `never true: ${find}\n${JSON.stringify([failures.slice(0, 5), this.warnings, this.calls])}`,
    );
  }

  /** Like `until`, but advances the leader's clocks by a second at each check. */
  hurryUntil(isDone: () => unknown): Promise<unknown> {
    return this.until(() => {
      if (isDone()) return true;
      this.aheadMs += 1_000;
      for (const [fire, atMs] of [...this.#timers]) if (atMs <= this.#clock.monotonicMs()) fire();
      return false;
    });
  }

  issued(host: string, before?: HostCertificate['Issued']) {
    return this.until(() =>
      this.record(host).Issued?.Chain === before?.Chain ? undefined : this.record(host).Issued,
    );
  }

  failure(host: string, count = 1) {
    return this.until(() =>
      (this.record(host).Failure?.Count ?? 0) >= count ? this.record(host).Failure : undefined,
    );
  }
}
