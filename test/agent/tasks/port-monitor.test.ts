import assert from 'node:assert/strict';
import type { WireTask } from '../../../agent/message-conversion.ts';
import { startNode, wireTask } from '../node.ts';

const routed = (route: string) => ({
  service_annotations: { name: 'web', labels: { 'shoal.route': route } },
});
const checked = { spec: { container: { image: 'web:1', healthcheck: { test: ['CMD', 'true'] } } } };

/** Runs a task whose container listens on `sockets.ports`. With null, its sockets can't be seen. */
async function run(ports: number[] | null, over: Partial<WireTask> = routed('a.example.com=3000')) {
  const node = await startNode();
  const sockets = { ports, readings: 0 };
  Object.assign(node.engine, {
    async listening() {
      sockets.readings += 1;
      return sockets.ports ? { ports: sockets.ports, loopbackPorts: [] } : undefined;
    },
  });
  node.managers.assign(wireTask('t1', 'web:1', over));
  await node.untilState('t1', 'RUNNING');
  const reported = () =>
    node.managers.reports.flatMap(({ status }) =>
      status.state === 'RUNNING' ? [status.listening?.ports] : [],
    );
  const readingsIn = async (ms: number) => {
    const before = sockets.readings;
    await node.clock.run(ms);
    return sockets.readings - before;
  };
  return { node, sockets, reported, readingsIn };
}

describe('the reports of a task’s readiness', () => {
  it('need no further report or reading for a quick program', async () => {
    const { node, reported, readingsIn } = await run([3000]);
    assert.equal(await readingsIn(10_000), 0);
    assert.deepEqual(reported(), [[3000]]);
    assert.equal(node.managers.last('t1')?.has_health_check, undefined);
  });

  it('follow changes ever more slowly, also after a restart, until all ports are open', async () => {
    const { node, sockets, reported, readingsIn } = await run(
      [],
      routed('a.example.com=80,b.example.com=81'),
    );
    assert.equal(await readingsIn(1_000), 10);
    sockets.ports = [80];
    await node.clock.run(20_000);
    assert.equal(await readingsIn(10_000), 10);
    assert.deepEqual(reported(), [[], [80]]);
    await node.restart();
    sockets.ports = [80, 81];
    await node.clock.run(2_000);
    assert.deepEqual(reported().at(-1), [80, 81]);
    assert.equal(await readingsIn(10_000), 0);
  });

  it('keep the last of 20 reports, and one of 16 places, for the route’s port', async () => {
    const { node, sockets, reported } = await run([]);
    const others = Array.from({ length: 30 }, (_, index) => index + 1);
    for (const ports of [...others.map((port) => [port]), [...others, 3000]]) {
      sockets.ports = ports;
      await node.clock.run(2_000);
    }
    assert.equal(reported().length, 20);
    assert.deepEqual(reported().at(-1), [...others.slice(0, 15), 3000]);
  });

  it('cover the published TCP ports of a stack, and become rare for a port that stays closed', async () => {
    const ports = [{ target_port: 80 }, { target_port: 443 }, { target_port: 53, protocol: 'UDP' as const }];
    const endpoint = { spec: { ports } };
    assert.equal((await run([80], { endpoint })).sockets.readings, 0);
    const service_annotations = { name: 'shop_web', labels: { 'com.docker.stack.namespace': 'shop' } };
    const { node, sockets, reported, readingsIn } = await run([80], { endpoint, service_annotations });
    await node.clock.run(600_000);
    assert.equal(await readingsIn(60_000), 6);
    sockets.ports = [80, 443];
    await node.clock.run(10_000);
    assert.deepEqual([reported(), await readingsIn(60_000)], [[[80], [80, 443]], 0]);
  });

  it('end with the task', async () => {
    const { node, readingsIn } = await run([]);
    node.engine.exit(node.engine.states()[0]!.id, 1);
    await node.untilState('t1', 'FAILED');
    assert.equal(await readingsIn(10_000), 0);
  });

  it('have no ports without a route to a port', async () => {
    for (const over of [{}, routed('a.example.com=https://b.example.com')]) {
      const { sockets, reported } = await run([3000], over);
      assert.deepEqual([reported(), sockets.readings], [[undefined], 0]);
    }
  });

  it('stay the same after a restart', async () => {
    const { node, sockets } = await run([3000], { ...routed('a.example.com=3000'), ...checked });
    const before = node.managers.last('t1')!;
    assert.deepEqual([before.has_health_check, before.listening?.ports], [true, [3000]]);
    sockets.ports = [3000, 4000];
    node.managers.reports.length = 0;
    await node.restart();
    await node.clock.run(10_000);
    assert.deepEqual([node.managers.last('t1'), sockets.readings], [before, 1]);
  });

  it('are tried once for each start of the daemon if a task has none, as after an upgrade', async () => {
    const { node, sockets, reported, readingsIn } = await run(null);
    assert.equal(await readingsIn(10_000), 0);
    sockets.ports = [3000];
    await node.restart();
    await node.clock.run(10_000);
    assert.deepEqual([reported().at(-1), sockets.readings], [[3000], 2]);
  });
});
