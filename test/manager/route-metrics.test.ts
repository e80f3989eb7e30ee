import assert from 'node:assert/strict';
import { createMetrics } from '../../manager/metrics.ts';
import { VirtualClock } from '../simulation/effects/clock.ts';

describe('metrics of the routes that a node serves', () => {
  it('each route has a counter and a histogram, and the values are read once per scrape', async () => {
    let reads = 0;
    const buckets = [
      { seconds: 0.005, count: 6 },
      { seconds: Infinity, count: 7 },
    ];
    const routes = async () => {
      reads++;
      return [
        { route: 'shop.test/api', service: 'api', responses: [0, 7, 0, 0, 2], buckets, totalSeconds: 0.5 },
      ];
    };
    const none = () => undefined;
    const { registry } = createMetrics(
      { store: none, raft: none, networks: none, node: none, routes },
      new VirtualClock(),
    );
    const lines = (await registry.metrics()).split('\n');
    const labels = 'route="shop.test/api",service="api"';
    for (const line of [
      '# TYPE shoal_route_requests_total counter',
      `shoal_route_requests_total{${labels},code="2xx"} 7`,
      `shoal_route_requests_total{${labels},code="5xx"} 2`,
      '# TYPE shoal_route_response_seconds histogram',
      `shoal_route_response_seconds_bucket{${labels},le="0.005"} 6`,
      `shoal_route_response_seconds_bucket{${labels},le="+Inf"} 7`,
      `shoal_route_response_seconds_sum{${labels}} 0.5`,
      `shoal_route_response_seconds_count{${labels}} 7`,
    ])
      assert.ok(lines.includes(line), line);
    assert.equal(reads, 1);
  });
});
