import assert from 'node:assert/strict';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { DispatcherClient, StreamHandlers } from '../../../agent/dispatcher-client.ts';
import { SimulatedStats } from '../../../agent/engine/simulated/simulated-engine.ts';
import { httpScrape } from '../../../agent/streams/metrics-scraper.ts';
import { readMetric } from '../../../agent/streams/prometheus-text.ts';
import { UsageMeter } from '../../../agent/streams/usage-meter.ts';
import type { UsageSample } from '../../../proto/generated/shoal/v1/UsageSample.ts';
import type { UsageSubscription__Output as UsageSubscription } from '../../../proto/generated/shoal/v1/UsageSubscription.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { parseSelector } from '../../../proto/syntax/metric-selector.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';
import { realClock } from '../wait.ts';

const text = `# HELP jobs How many wait.
# TYPE jobs gauge
jobs{queue="mail",host="a"} 3
jobs{queue="mail",host="b"} 4.5 1700000000000
jobs{queue="a \\"b\\", c\\\\"} 1e1
jobs_total 99
# TYPE served_total counter
served_total 20
odd NaN
`;

describe('metrics of tasks', () => {
  it('are parsed as in Prometheus, and all matching series are summed', () => {
    const rows: [string, number | undefined][] = [
      ['jobs', 17.5],
      ['jobs{queue="mail"}', 7.5],
      ['jobs{queue="mail", host="b"}', 4.5],
      ['jobs{queue="none"}', undefined],
      ['jobs_total', 99],
      ['job', undefined],
      ['odd', undefined],
    ];
    for (const [selector, value] of rows)
      assert.equal(readMetric(text, parseSelector(selector)!)?.value, value, selector);
    const counters = ['jobs', 'served_total'].map(
      (name) => readMetric(text, parseSelector(name)!)?.isCounter,
    );
    assert.deepEqual(counters, [false, true]);
  });

  it('are rejected when the selector is invalid', () => {
    for (const bad of ['', '9a', 'a b', 'a{', 'a{b}', 'a{b="c"', 'a{b="c"}x', 'a{b=c}'])
      assert.equal(parseSelector(bad), undefined, bad);
    assert.deepEqual(parseSelector('a:b{c="d", e="",}'), { name: 'a:b', labels: { c: 'd', e: '' } });
  });

  it('are read over HTTP, and failures get a readable message', async () => {
    const server = createServer((request, response) => {
      response.statusCode = request.url === '/metrics' ? 200 : 404;
      response.end(text);
    });
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
    const { port } = server.address() as AddressInfo;
    const scrape = httpScrape(realClock());
    assert.equal(await scrape('127.0.0.1', port, '/metrics'), text);
    await assert.rejects(scrape('127.0.0.1', port, '/other'), /\/other: it responds with status 404/);
    await new Promise((resolve) => server.close(resolve));
    await assert.rejects(scrape('127.0.0.1', port, '/metrics'), /ECONNREFUSED/);
  });
});

describe('the resource usage of tasks', () => {
  const clock = new VirtualClock();
  const meter = new SimulatedStats();
  let handlers: StreamHandlers<UsageSubscription> | undefined;
  let samples: UsageSample[];
  let served: string;
  let usage: UsageMeter;

  const client = {
    openStream: (_method: string, given: StreamHandlers<UsageSubscription>) => {
      handlers = given;
      return {
        cancel: () => {
          handlers = undefined;
        },
        send: (report: { samples?: UsageSample[] }) => samples.push(...(report.samples ?? [])),
      };
    },
  } as unknown as DispatcherClient;

  beforeEach(() => {
    samples = [];
    served = text;
    usage = new UsageMeter({
      meter,
      clock,
      log: silentLog,
      scrape: async () => served,
      tasks: () => [
        { task: { id: 'a', service_id: 'web' } as never, containerId: 'c1' },
        { task: { id: 'b', service_id: 'web' } as never, containerId: undefined },
        { task: { id: 'c', service_id: 'other' } as never, containerId: 'c2' },
      ],
    });
    usage.stream.connect(client, 'shoal');
  });
  afterEach(() => usage.stream.disconnect());

  async function round(): Promise<UsageSample> {
    samples.length = 0;
    await clock.run(5_000);
    assert.equal(samples.length, 1);
    return samples[0]!;
  }

  it('is reported for the selected services, with CPU usage from the second sample on', async () => {
    meter.used.set('c1', { cpuNanos: 1e9, memoryBytes: 1000 });
    handlers!.onMessage({ period_ms: 5_000, services: [{ service_id: 'web' }] });
    await clock.run(1);
    assert.deepEqual(samples, [{ task_id: 'a', memory_bytes: '1000' }]);
    meter.used.set('c1', { cpuNanos: 6e9, memoryBytes: 2000 });
    assert.deepEqual(await round(), { task_id: 'a', memory_bytes: '2000', nano_cpus: '1000000000' });
    // The container was restarted: its CPU time starts at 0.
    meter.used.set('c1', { cpuNanos: 1e9, memoryBytes: 2000 });
    assert.equal((await round()).nano_cpus, undefined);
    handlers!.onMessage({ period_ms: 5_000, services: [] });
    samples.length = 0;
    await clock.run(20_000);
    assert.deepEqual(samples, []);
  });

  it('is not sampled early when a new request arrives, because a short interval gives a meaningless rate', async () => {
    for (const totals_period_ms of [60_000, 5_000]) {
      handlers!.onMessage({ period_ms: 5_000, services: [{ service_id: 'web' }], totals_period_ms });
      await clock.run(40);
    }
    assert.equal(samples.length, 1);
  });

  it('contains the selected metrics, with counters as their increase per second', async () => {
    const metric = (name: string) => ({ key: name, name, port: 80, path: '/m' });
    handlers!.onMessage({
      period_ms: 5_000,
      services: [{ service_id: 'web', metrics: [metric('jobs'), metric('served_total'), metric('none')] }],
    });
    await clock.run(1);
    assert.deepEqual(samples[0]!.metrics, { jobs: 17.5 });
    assert.deepEqual(samples[0]!.problems, { none: ':80/m has no metric none' });
    served = text.replace('served_total 20', 'served_total 70');
    assert.deepEqual((await round()).metrics, { jobs: 17.5, served_total: 10 });
  });

  it('is reported to the next leader, too', async () => {
    handlers!.onMessage({ period_ms: 5_000, services: [{ service_id: 'web' }] });
    await clock.run(1);
    usage.stream.connect(client, 'shoal');
    await clock.run(20_000);
    samples.length = 0;
    await clock.run(20_000);
    assert.deepEqual(samples, []);
    handlers!.onMessage({ period_ms: 5_000, services: [{ service_id: 'web' }] });
    await clock.run(1);
    assert.equal(samples.length, 1);
  });
});
