/** The metrics of the routes that this node serves. HAProxy keeps the counters, and is queried once per scrape. */
import { type RouteFigures, responseClasses } from '../proto/routes/figures.ts';

interface Sample {
  readonly suffix?: string;
  readonly labels?: Readonly<Record<string, string | number>>;
  readonly value: number;
}

/** Returns plain objects that prom-client's registry can read, because its metric classes can't accept externally counted buckets. */
export function routeMetrics(source: () => Promise<readonly RouteFigures[]> | undefined) {
  let reading: Promise<readonly RouteFigures[]> | undefined;
  const read = () => {
    reading ??= Promise.resolve(source() ?? []).finally(() => {
      reading = undefined;
    });
    return reading;
  };
  const metric = (name: string, type: string, help: string, samplesOf: (route: RouteFigures) => Sample[]) => {
    const get = async () => {
      const values = (await read()).flatMap((figures) =>
        samplesOf(figures).map(({ suffix = '', labels, value }) => ({
          metricName: name + suffix,
          labels: { route: figures.route, service: figures.service, ...labels },
          value,
        })),
      );
      return { name, type, help, values };
    };
    return { name, type, help, get, reset() {} };
  };
  const requests = metric(
    'shoal_route_requests_total',
    'counter',
    'Requests to a route that this node answered, by the class of their status code',
    ({ responses }) =>
      responseClasses.map((code, index) => ({ labels: { code }, value: responses[index] ?? 0 })),
  );
  const times = metric(
    'shoal_route_response_seconds',
    'histogram',
    'Time from sending a request to a task until the headers of its response arrive',
    ({ buckets, totalSeconds }) => [
      ...buckets.map(({ seconds, count }) => ({
        suffix: '_bucket',
        labels: { le: seconds === Infinity ? '+Inf' : seconds },
        value: count,
      })),
      { suffix: '_sum', value: totalSeconds },
      { suffix: '_count', value: buckets.at(-1)?.count ?? 0 },
    ],
  );
  return [requests, times];
}
