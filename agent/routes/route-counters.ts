/** Requests and response times of each route. Pure. In: HAProxy's statistics. Out: counters that can be added up. */
import { type RouteFigures, responseClasses } from '../../proto/routes/figures.ts';
import { latencyBucketsMs } from './haproxy-config.ts';
import type { Backend } from './route-table.ts';

/** Backend → a list of counters: responses by status class, responses by latency bucket, and the total response time in ms. */
export type Counters = Readonly<Record<string, readonly number[]>>;

const bucketCount = latencyBucketsMs.length + 1;

/** Reads `show stat` and `show table`. */
export function parseCounters(statistics: string, table: string): Counters {
  const times = new Map<string, number[]>();
  for (const [, backend = '', rest = ''] of table.matchAll(/ key=(\w+) (.*)/g)) {
    const valuesOf = (pattern: RegExp) => [...rest.matchAll(pattern)].map(([, value]) => Number(value));
    times.set(backend, [...valuesOf(/gpc\d+=(\d+)/g), ...valuesOf(/gpt0=(\d+)/g)]);
  }
  const [header = [], ...rows] = statistics.split('\n').map((line) => line.split(','));
  const columns = responseClasses.map((code) => header.indexOf(`hrsp_${code}`));
  const none = Array<number>(bucketCount + 1).fill(0);
  return Object.fromEntries(
    rows
      .filter((row) => row[1] === 'BACKEND')
      .map((row) => [
        row[0],
        [...columns.map((column) => Number(row[column])), ...(times.get(row[0]!) ?? none)],
      ]),
  );
}

/** Adds two sets of counters. Backends that are not in `now` are dropped. */
export function addCounters(earlier: Counters, now: Counters): Counters {
  return Object.fromEntries(
    Object.entries(now).map(([name, values]) => [
      name,
      values.map((value, at) => value + (earlier[name]?.[at] ?? 0)),
    ]),
  );
}

export function figuresOf(backends: readonly Backend[], counters: Counters): RouteFigures[] {
  return backends.flatMap(({ name, route, service, isAuthService }) => {
    const values = counters[name];
    if (values === undefined || isAuthService) return [];
    let count = 0;
    const buckets = [...latencyBucketsMs, Infinity].map((upperMs, index) => {
      count += values[responseClasses.length + index] ?? 0;
      return { seconds: upperMs / 1000, count };
    });
    const responses = values.slice(0, responseClasses.length);
    return { route, service, responses, buckets, totalSeconds: (values.at(-1) ?? 0) / 1000 };
  });
}
