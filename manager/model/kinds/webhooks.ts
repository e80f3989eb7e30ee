/** The stored kind of webhooks, which are notified of problems. Its type is here, because no client gets it. */
import type { Delivery, WebhookFormat } from '../../../proto/api/notifications.ts';
import type { Problem } from '../../../proto/api/problems.ts';
import type { WebhookId } from '../../../proto/objects/ids.ts';
import type { Meta } from '../../../proto/objects/meta.ts';
import { valueDifferences } from '../services/spec-diff.ts';
import { by, type StoredKind } from './kind.ts';

export interface Webhook extends Meta<WebhookId> {
  readonly Spec: { readonly Name: string; readonly Origin: string; readonly Format: WebhookFormat };
  readonly Private: { readonly URL: string };
  /** The problems whose start it was sent, and whose end it was not. */
  readonly Announced: readonly Problem[];
  readonly LastSuccess?: Delivery;
  readonly LastFailure?: Delivery;
}

export const webhook: StoredKind<Webhook> = {
  since: 2,
  indexes: { name: by(['Spec'], ({ Spec }) => [Spec.Name]) },
  uniqueName: true,
  access: { seenBy: 'admin', stackOf: false, isConfidential: true },
  events: false,
  audit: (before, after) => valueDifferences(before?.Spec ?? {}, after.Spec),
};

/** The field that records a delivery. */
export function deliveryField(delivery: Delivery): Partial<Webhook> {
  return delivery.IsDelivered ? { LastSuccess: delivery } : { LastFailure: delivery };
}
