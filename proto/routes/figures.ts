/** What a node counts for each route that it serves. */

export const responseClasses = ['1xx', '2xx', '3xx', '4xx', '5xx'] as const;

export interface RouteFigures {
  /** HOST[/PATH] */
  readonly route: string;
  readonly service: string;
  /** In the order of `responseClasses`, with those that HAProxy made itself. */
  readonly responses: readonly number[];
  /** How many responses of tasks began within each time. The last time is infinite. */
  readonly buckets: readonly { readonly seconds: number; readonly count: number }[];
  readonly totalSeconds: number;
}
