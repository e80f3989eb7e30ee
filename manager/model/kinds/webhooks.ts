/** Declares how the store handles webhooks, which are notified of problems. The type is declared here because clients never receive it. */
import type { Delivery, WebhookFormat } from '../../../proto/api/notifications.ts';
import type { Problem } from '../../../proto/api/problems.ts';
import type { WebhookId } from '../../../proto/objects/ids.ts';
import type { Meta } from '../../../proto/objects/meta.ts';
import { valueDifferences } from '../../../proto/objects/spec-diff.ts';
import { by, type StoredKind } from './kind.ts';

export interface Webhook extends Meta<WebhookId> {
  readonly Spec: { readonly Name: string; readonly Origin: string; readonly Format: WebhookFormat };
  readonly Private: { readonly URL: string };
  /** The problems that were announced to the webhook and not yet reported as resolved. */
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

/** Returns the webhook field that records the result of a delivery. */
export function deliveryField(delivery: Delivery): Partial<Webhook> {
  return delivery.IsDelivered ? { LastSuccess: delivery } : { LastFailure: delivery };
}
