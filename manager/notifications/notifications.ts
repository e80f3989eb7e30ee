/**
 * Tells webhooks when problems begin and end. In: the stored webhooks, the list of problems and Raft's status. Out: requests, and the record of what was
 * sent. It runs on every manager. The leader reports the list of problems, and any manager reports when it loses the quorum. No timer runs while there
 * are no webhooks.
 */

import type { Delivery, Notification } from '../../proto/api/notifications.ts';
import type { Problem } from '../../proto/api/problems.ts';
import { type NodeId, newId } from '../../proto/objects/ids.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { type Random, type Timer, withTimeout } from '../../proto/runtime/runtime.ts';
import type { ComponentOptions, WatchedView } from '../model/component-options.ts';
import type { Webhook } from '../model/kinds/webhooks.ts';
import { nodeNameById } from '../model/view.ts';
import { Announcer, type AnnouncerOptions } from './announcer.ts';
import { formatPayload } from './formats.ts';
import type { Post } from './http-post.ts';
import { lostQuorum, type QuorumStatus } from './lost-quorum.ts';
import type { Plan } from './plan.ts';
import { QuorumRecord, type RecordDisk } from './quorum-record.ts';

const checkMs = 2_000;
const requestTimeoutMs = 10_000;

export interface NotifierOptions extends ComponentOptions<WatchedView> {
  readonly nodeId: NodeId;
  readonly problems: () => readonly Problem[];
  readonly raftStatus: () => QuorumStatus;
  /** Returns the same object for as long as this manager leads without interruption, and undefined while it is not the leader. */
  readonly leading: () => object | undefined;
  readonly post: Post;
  readonly disk: RecordDisk;
  readonly random: Random;
}

export class Notifier {
  readonly #options: NotifierOptions;
  readonly #stopping = new AbortController();
  readonly #stopWatching: () => void;
  #webhookCount = 0;
  #timer: Timer | undefined;
  #ofLeader: { readonly leader: object; readonly announcer: Announcer } | undefined;
  #ofQuorum: Announcer | undefined;
  #leaderlessSince: number | undefined;

  constructor(options: NotifierOptions) {
    this.#options = options;
    this.#stopWatching = options.store.onCommit(() => this.#followStore());
    this.#followStore();
  }

  stop(): void {
    this.#stopWatching();
    this.#timer?.cancel();
    this.#stopping.abort();
  }

  /** Sends a test message from this manager, once. */
  test(webhook: Webhook): Promise<Delivery> {
    return this.#send(webhook, this.#compose('test', { Began: [], Ended: [], Omitted: 0 }));
  }

  #followStore(): void {
    const { store, clock, leading, propose } = this.#options;
    const before = this.#webhookCount;
    this.#webhookCount = store.count('webhook');
    if (this.#webhookCount === before) return;
    // Propose an empty entry, because a commit index is written to disk only with the next entry. Otherwise a manager that restarts without a quorum
    // would not apply this webhook change.
    if (leading()) clock.after(0, () => void propose([]).catch(() => {}));
    if (before === 0) this.#start();
    else if (this.#webhookCount === 0) {
      this.#timer?.cancel();
      this.#ofLeader = undefined;
    }
  }

  #start(): void {
    const { disk, log, raftStatus, clock } = this.#options;
    this.#ofQuorum = undefined;
    this.#leaderlessSince = undefined;
    const record = new QuorumRecord(disk, log);
    const announcer = this.#announcer({
      announced: ({ ID }) => record.get(ID),
      save: async (webhook, { Announced, ...fields }) => {
        if (Announced) await record.set(webhook.ID, Announced);
        if (raftStatus().leader) await this.#merge(webhook, fields).catch(() => {});
      },
    });
    void record.load().then(() => {
      this.#ofQuorum = announcer;
    });
    const check = (): void => {
      this.#timer = clock.after(checkMs, check);
      this.#checkQuorum();
      try {
        this.#checkList();
      } catch (error) {
        log.error({ error: messageOf(error) }, "can't read the list of problems; trying again");
      }
    };
    this.#timer = clock.after(checkMs, check);
  }

  #checkList(): void {
    const { store, leading, problems } = this.#options;
    const leader = leading();
    if (this.#ofLeader?.leader !== leader) this.#ofLeader = undefined;
    if (!leader) return;
    this.#ofLeader ??= {
      leader,
      announcer: this.#announcer({
        announced: ({ Announced }) => Announced,
        save: (webhook, fields) => this.#merge(webhook, fields),
      }),
    };
    this.#ofLeader.announcer.update(store.list('webhook'), problems());
  }

  #checkQuorum(): void {
    const { store, nodeId, raftStatus, clock } = this.#options;
    const status = raftStatus();
    if (status.leader || status.role === 'removed') this.#leaderlessSince = undefined;
    else this.#leaderlessSince ??= clock.now();
    const problems = this.#leaderlessSince ? [lostQuorum(store, nodeId, status, this.#leaderlessSince)] : [];
    this.#ofQuorum?.update(store.list('webhook'), problems);
  }

  #announcer({ announced, save }: Pick<AnnouncerOptions, 'announced' | 'save'>): Announcer {
    return new Announcer({
      ...this.#options,
      compose: (content) => this.#compose('problems', content),
      send: async (webhook, message) => {
        const delivery = await this.#send(webhook, message);
        // Don't record a delivery failure if the request was aborted because the manager is stopping.
        this.#stopping.signal.throwIfAborted();
        return delivery;
      },
      announced,
      save,
    });
  }

  #merge({ ID }: Webhook, fields: Partial<Webhook>): Promise<number> {
    return this.#options.propose([{ op: 'merge', kind: 'webhook', id: ID, fields }]);
  }

  #compose(Type: Notification['Type'], content: Plan['content']): Notification {
    const { store, nodeId, clock, random } = this.#options;
    const cluster = store.cluster();
    return {
      Version: 1,
      ID: newId(random),
      Type,
      Time: new Date(clock.now()).toISOString(),
      Cluster: { ID: cluster?.ID ?? '', Name: cluster?.Spec.Name ?? '' },
      Manager: nodeNameById(store, nodeId),
      ...content,
    };
  }

  async #send({ Spec, Private }: Webhook, message: Notification): Promise<Delivery> {
    const { clock, post } = this.#options;
    const answer = await withTimeout(
      { clock, signal: this.#stopping.signal },
      requestTimeoutMs,
      'late',
      (signal) => post(Private.URL, formatPayload(Spec.Format, message), signal),
    );
    return { Time: new Date(clock.now()).toISOString(), ...answer };
  }
}
