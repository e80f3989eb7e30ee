/** The request statistics that a node keeps for each route that it serves. */

export const responseClasses = ['1xx', '2xx', '3xx', '4xx', '5xx'] as const;

export interface RouteFigures {
  /** The route's name as HOST[/PATH]. */
  readonly route: string;
  readonly service: string;
  /** Response counts in the order of `responseClasses`, including the responses that HAProxy generated itself. */
  readonly responses: readonly number[];
  /** A histogram of the time until a task's response began. The last bucket's limit is infinite. */
  readonly buckets: readonly { readonly seconds: number; readonly count: number }[];
  readonly totalSeconds: number;
}
