/** The requests and responses of /swarm/webhooks, and the JSON that a webhook receives. */
import type { Problem } from './problems.ts';

export const webhookFormats = ['json', 'slack', 'ntfy'] as const;
export type WebhookFormat = (typeof webhookFormats)[number];

/** The body of a request in the format `json`. Users' programs read it, so fields are only ever added. */
export interface Notification {
  readonly Version: 1;
  /** A manager repeats it when it retries the request. */
  readonly ID: string;
  readonly Type: 'problems' | 'test';
  readonly Time: string;
  readonly Cluster: { readonly ID: string; readonly Name: string };
  /** The host name of the manager that sends it. */
  readonly Manager: string;
  readonly Began: readonly Problem[];
  /** As they were announced, without remedies. */
  readonly Ended: readonly Problem[];
  /** The number of further problems, which are announced when others have ended. */
  readonly Omitted: number;
}

/** Body of POST /swarm/webhooks. */
export interface WebhookRequest {
  readonly URL: string;
  readonly Name?: string | undefined;
  readonly Format?: WebhookFormat | undefined;
}

/** The result of one request to a webhook. */
export interface Delivery {
  readonly Time: string;
  readonly IsDelivered: boolean;
  /** The HTTP status, or why there is none. */
  readonly Answer: string;
}

export interface ListedWebhook {
  readonly Name: string;
  /** Scheme, host and port. The rest of the URL is a secret. */
  readonly Origin: string;
  readonly Format: WebhookFormat;
  readonly CreatedAt: string;
  readonly LastSuccess?: Delivery | undefined;
  readonly LastFailure?: Delivery | undefined;
}

/** An element of the response of POST /swarm/webhooks/test. */
export interface TestedWebhook extends Delivery {
  readonly Name: string;
  readonly Origin: string;
}
