/** Tests `shoal route logs` and its handler, with nodes whose answers the test sets. */
import assert from 'node:assert/strict';
import type { NodeRouteLogQuery, RouteRequest } from '../../../proto/api/routes.ts';
import { runProgram } from '../clusters/daemon.ts';
import { RoutedCluster, serving } from './routed-cluster.ts';

const requestAt = (second: number, more: Partial<RouteRequest> = {}) => ({
  ...{ Time: `2026-01-01T00:00:0${second}.000Z`, Client: '192.0.2.1', Method: 'GET', Host: 'a.test' },
  ...{ Path: `/${second}`, Status: 200, DurationMs: 5, ServiceID: 's', Task: 'web.1', Reason: '', ...more },
});

describe('cli: route logs', function () {
  this.timeout(60_000);
  let cluster: RoutedCluster;
  const nodeNamed = (name: string) =>
    cluster.host.store.list('node').find(({ Description }) => Description.Hostname === name)!;

  /** Connects a node, and returns the list of the queries that the node gets. */
  function connect(name: string, answer: (query: NodeRouteLogQuery) => object): NodeRouteLogQuery[] {
    cluster.node(name);
    const { ID } = nodeNamed(name);
    cluster.node(name, { RouteServer: serving });
    const queries: NodeRouteLogQuery[] = [];
    const stream = cluster.host.maintenance.watch(ID, {
      async send({ id = 0, read_route_log }) {
        if (!read_route_log) return;
        queries.push(JSON.parse(read_route_log.json!));
        stream.report({ id, route_log_json: JSON.stringify(answer(queries.at(-1)!)) });
      },
      end: () => {},
    });
    return queries;
  }

  function addDownNode(name: string): void {
    cluster.node(name);
    cluster.node(name, { Status: { ...nodeNamed(name).Status, State: 'down' } });
  }

  beforeEach(async () => {
    cluster = await RoutedCluster.start();
  });
  afterEach(() => cluster.stacks.close());

  it('merges the requests of all nodes by time, and names the nodes that are down', async () => {
    const failed = requestAt(3, { Status: 502, Path: '/\u001b[2J', Reason: 'the task closed' });
    const queries = connect('h2', () => ({ requests: [requestAt(1), failed], position: 3 }));
    connect('h3', () => ({ requests: [requestAt(2)], position: 2 }));
    addDownNode('h1');
    addDownNode('h4');
    const { stdout, stderr, status } = await cluster.shoal('route', 'logs', '-n2', 'https://A.test/');
    assert.deepEqual(stdout.trim().split('\n'), [
      '2026-01-01T00:00:02.000Z  h3  192.0.2.1  GET a.test/2  200  5ms  web.1',
      '2026-01-01T00:00:03.000Z  h2  192.0.2.1  GET a.test/\\u001b[2J  502  5ms  web.1  the task closed',
    ]);
    assert.match(stderr, /node h1 are missing: it is down\n.*node h4 are missing: it is down\n$/);
    assert.deepEqual([status, queries], [0, [{ host: 'a.test', tail: 2, after: 0 }]]);
    const json = await cluster.shoal('route', 'logs', '-n1', '--format=json');
    assert.deepEqual(JSON.parse(json.stdout), { ...failed, Node: 'h2' });
    assert.match((await cluster.shoal('route', 'logs', '-n0', 'b.test')).stderr, /No service has a route/);
    assert.equal((await cluster.stacks.local.get('/swarm/routes/logs?tail=-1')).status, 400);
  });

  it('has the nodes filter, and says how far back their logs reach', async () => {
    const reach = { Requests: requestAt(5).Time, Errors: requestAt(2).Time };
    const queries = connect('h1', () => ({ requests: [requestAt(6)], position: 6, reach }));
    const logs = (...flags: string[]) => cluster.shoal('route', 'logs', '--format={{.Path}}', ...flags);
    const all = await logs();
    assert.equal(
      all.stderr,
      `Node h1 has all requests since ${reach.Requests}, and all errors since ${reach.Errors}.\n`,
    );
    assert.equal((await logs('-n1')).stderr, '');
    assert.equal((await logs('--status=error', `--since=${requestAt(3).Time}`)).stderr, '');
    connect('old', () => ({ requests: [requestAt(7)], position: 7 }));
    const [since, until] = [requestAt(1).Time, requestAt(8).Time];
    const { stdout, stderr } = await logs('-f', '--status=502,5XX', `--since=${since}`, `--until=${until}`);
    assert.equal(stdout, '/6\n');
    assert.match(
      stderr,
      /node old are missing: it must be upgraded.*\nNode h1 has all errors since .*02.000Z.\n$/,
    );
    const filter = { statuses: ['502', '5xx'], sinceMs: Date.parse(since), untilMs: Date.parse(until) };
    assert.deepEqual(queries.at(-1), { ...filter, tail: 100, after: 0 });
    assert.match((await logs('--status=50x')).stderr, /"50x" is not a status/);
    assert.match((await logs('--since=1h', '--until=2h')).stderr, /--since is later than --until/);
    for (const query of ['status=6xx', 'until=soon'])
      assert.equal((await cluster.stacks.local.get(`/swarm/routes/logs?${query}`)).status, 400);
  });

  it('follows each node from its own position, and prints each request and note once', async () => {
    addDownNode('h1');
    connect('h2', ({ after }) => {
      // The note about this node tells the test that two rounds are printed.
      if (after === 1) addDownNode('last');
      return { requests: after < 2 ? [requestAt(after + 1)] : [], position: Math.min(2, after + 1) };
    });
    connect('h3', ({ after }) => ({ requests: after < 900 ? [requestAt(0)] : [], position: 900 }));
    const host = `unix://${cluster.stacks.local.socketPath}`;
    const words = ['-H', host, 'route', 'logs', '-f', '--format={{.Path}}'];
    const { stdout, stderr } = await runProgram('shoal', words, { interruptAt: /node last/ });
    assert.equal(stdout, '/0\n/1\n/2\n');
    assert.equal(stderr.match(/node h1/g)?.length, 1);
  });

  it('asks only for the services of a user who is limited to stacks', async () => {
    const queries = connect('h1', () => ({ requests: [], position: 0 }));
    for (const Stacks of [['shop'], ['empty'], []])
      await (await cluster.stacks.user({ Role: 'view', Stacks })).get('/swarm/routes/logs?host=bank.test');
    assert.deepEqual(
      queries.map(({ serviceIds }) => serviceIds),
      [[cluster.stacks.service('shop_web').ID], [], undefined],
    );
  });
});
