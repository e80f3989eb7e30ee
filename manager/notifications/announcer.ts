/** Watches one list of problems, and sends each webhook the messages that plan.ts chooses. Webhooks are independent. */
import type { Delivery, Notification } from '../../proto/api/notifications.ts';
import type { Problem } from '../../proto/api/problems.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import type { ClockAndLog } from '../../proto/runtime/runtime.ts';
import { deliveryField, type Webhook } from '../model/kinds/webhooks.ts';
import { maxAttempts, type Observation, observe, type Plan, planMessage, retryDelayMs } from './plan.ts';

export interface AnnouncerOptions extends ClockAndLog {
  readonly compose: (content: Plan['content']) => Notification;
  readonly send: (webhook: Webhook, message: Notification) => Promise<Delivery>;
  /** Returns the problems that were already announced to a webhook. */
  readonly announced: (webhook: Webhook) => readonly Problem[];
  /** Records the result of a request. `Announced` is absent while the message is still to be retried. */
  readonly save: (webhook: Webhook, fields: Partial<Webhook>) => Promise<unknown>;
}

/** A message that is being delivered to a webhook. */
interface Outgoing {
  readonly message: Notification;
  readonly announced: readonly Problem[];
  failures: number;
  dueMs: number;
  isBusy: boolean;
  /** Set once the message is delivered or abandoned. Only saving this result remains to be done. */
  result?: Partial<Webhook>;
}

export class Announcer {
  readonly #options: AnnouncerOptions;
  readonly #outgoing = new Map<string, Outgoing>();
  #seen: Observation | undefined;

  constructor(options: AnnouncerOptions) {
    this.#options = options;
  }

  /** Call this regularly. The announcer has no timers of its own, so nothing is retried once the calls stop. */
  update(webhooks: readonly Webhook[], problems: readonly Problem[]): void {
    const { clock } = this.#options;
    const seen = observe(this.#seen, problems, { now: clock.now(), monotonicMs: clock.monotonicMs() });
    this.#seen = seen;
    for (const id of this.#outgoing.keys())
      if (!webhooks.some(({ ID }) => ID === id)) this.#outgoing.delete(id);
    for (const webhook of webhooks) {
      const outgoing = this.#outgoing.get(webhook.ID) ?? this.#next(webhook, seen);
      if (outgoing && !outgoing.isBusy && outgoing.dueMs <= seen.atMs) void this.#advance(webhook, outgoing);
    }
  }

  #next(webhook: Webhook, seen: Observation): Outgoing | undefined {
    const plan = planMessage(seen, this.#options.announced(webhook));
    if (!plan) return undefined;
    const message = this.#options.compose(plan.content);
    const outgoing = { message, announced: plan.announced, failures: 0, dueMs: seen.atMs, isBusy: false };
    this.#outgoing.set(webhook.ID, outgoing);
    return outgoing;
  }

  async #advance(webhook: Webhook, outgoing: Outgoing): Promise<void> {
    outgoing.isBusy = true;
    try {
      await this.#options.save(webhook, outgoing.result ?? (await this.#attempt(webhook, outgoing)));
      if (outgoing.result) this.#outgoing.delete(webhook.ID);
    } catch (error) {
      const fields = { webhook: webhook.Spec.Name, reason: messageOf(error) };
      this.#options.log.debug(fields, 'the result of a notification could not be saved');
    } finally {
      outgoing.isBusy = false;
    }
  }

  /** Sends the message once, and returns what to save. */
  async #attempt(webhook: Webhook, outgoing: Outgoing): Promise<Partial<Webhook>> {
    const { clock, log, send } = this.#options;
    let delivery = await send(webhook, outgoing.message);
    if (!delivery.IsDelivered) {
      outgoing.failures += 1;
      const delayMs = retryDelayMs(outgoing.failures);
      const progress = delayMs ? `attempt ${outgoing.failures} of` : 'gave up after attempt';
      delivery = { ...delivery, Answer: `${delivery.Answer} (${progress} ${maxAttempts})` };
      log.warn({ webhook: webhook.Spec.Name, reason: delivery.Answer }, 'a notification was not delivered');
      outgoing.dueMs = clock.monotonicMs() + (delayMs ?? 0);
      if (delayMs) return deliveryField(delivery);
    }
    outgoing.result = { ...deliveryField(delivery), Announced: outgoing.announced };
    return outgoing.result;
  }
}
