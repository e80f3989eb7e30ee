/** Tests that a guest runs only in the network of a sidecar that is ready. */
import assert from 'node:assert/strict';
import type { WireTask } from '../../../agent/message-conversion.ts';
import { taskIdLabel } from '../../../proto/objects/container-labels.ts';
import { stackLabel } from '../../../proto/objects/objects.ts';
import { projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import { startNode, wireTask } from '../node.ts';

function taskOf(id: string, name: string, labels: object, container = {}, stack = 'shop'): WireTask {
  return wireTask(id, 'web:1', {
    restarts_in_place: true,
    service_annotations: { name, labels: { [stackLabel]: stack, [projectServiceLabel]: id, ...labels } },
    spec: { container: { image: 'web:1', ...container } },
  });
}

const shared = { 'shoal.network.shared': 'true' };
const tunnel = { capability_add: ['CAP_NET_ADMIN'] };
const vpn = taskOf('vpn', 'shop_vpn', shared, tunnel);
const guest = taskOf('app', 'shop_app', { 'shoal.network.of': 'vpn' }, { hostname: 'slot-name' });
// It has no restart policy, which must not keep it from following its sidecar.
const app: WireTask = { ...guest, spec: { ...guest.spec, networks: [{ target: 'none' }], restart: {} } };

async function nodeWith(...tasks: WireTask[]) {
  const node = await startNode();
  const events: string[] = [];
  const taskIdOf = (id: string) => node.engine.requests().get(id)?.labels[taskIdLabel];
  node.engine.watch((event) => {
    if (event.kind === 'container' && ['start', 'die'].includes(event.action))
      events.push(`${taskIdOf(event.containerId)} ${event.action}`);
  }, new AbortController().signal);
  const idOf = (taskId: string) => node.engine.states().find(({ id }) => taskIdOf(id) === taskId)!.id;
  /** Returns the starts and exits since the last call. */
  const eventsIn = async (durationMs: number) => {
    await node.clock.run(durationMs);
    return events.splice(0);
  };
  for (const task of tasks) node.managers.assign(task);
  return { node, idOf, eventsIn };
}

async function runningPair(sidecar = vpn) {
  const pair = await nodeWith(app, sidecar);
  await pair.eventsIn(20_000);
  return pair;
}

describe('agent: a guest', () => {
  it('gets the sidecar’s network, after a tunnel has had time to come up', async () => {
    const { node, idOf, eventsIn } = await nodeWith(app, vpn);
    assert.deepEqual(await eventsIn(4_000), ['vpn start']);
    assert.equal(node.managers.last('app')?.message, 'waiting for the network of shop_vpn');
    assert.deepEqual(await eventsIn(2_000), ['app start']);
    const { config } = node.engine.requests().get(idOf('app'))!;
    assert.partialDeepStrictEqual(config, { HostConfig: { NetworkMode: `container:${idOf('vpn')}` } });
    assert.equal(config.Hostname, undefined);
  });

  it('doesn’t wait for a sidecar that can’t be a tunnel', async () => {
    const { eventsIn } = await nodeWith(app, taskOf('vpn', 'shop_vpn', shared));
    assert.deepEqual(await eventsIn(1_000), ['vpn start', 'app start']);
  });

  const hooked = (command: string[]) =>
    taskOf(
      'vpn',
      'shop_vpn',
      { ...shared, 'shoal.hooks': JSON.stringify({ post_start: [{ command }] }) },
      tunnel,
    );
  const unusable = {
    'of another stack': taskOf('vpn', 'shop_vpn', shared, {}, 'other'),
    'that doesn’t share its network': taskOf('vpn', 'shop_vpn', {}),
    'whose hook has failed': hooked(['exit', '1']),
  };
  for (const [title, sidecar] of Object.entries(unusable)) {
    it(`never starts in a container ${title}`, async () => {
      assert.deepEqual(await (await nodeWith(app, sidecar)).eventsIn(60_000), ['vpn start']);
    });
  }

  it('follows a crashed sidecar without managers, and keeps its container', async () => {
    const { node, idOf, eventsIn } = await runningPair();
    node.managers.kill('m1:2377');
    node.engine.exit(idOf('vpn'), 1);
    assert.deepEqual((await eventsIn(4_000)).sort(), ['app die', 'vpn die', 'vpn start']);
    assert.deepEqual(await eventsIn(4_000), ['app start']);
    assert.equal(node.engine.calls.create, 2);
  });

  it('finds the hooks of a tunnel run again after its crash', async () => {
    const { node, idOf, eventsIn } = await runningPair(hooked(['echo']));
    node.engine.exit(idOf('vpn'), 1);
    assert.equal((await eventsIn(2_000)).at(-1), 'app start');
    assert.equal(node.engine.execs.count, 2);
  });

  it('stops before its sidecar, and gets a new container with the sidecar’s successor', async () => {
    const { node, idOf, eventsIn } = await runningPair();
    node.managers.assign({ ...vpn, desired_state: 'SHUTDOWN' });
    assert.deepEqual(await eventsIn(60_000), ['app die', 'vpn die']);
    assert.equal(node.managers.last('app')?.state, 'STARTING');
    node.managers.assign({ ...vpn, id: 'next' });
    assert.deepEqual(await eventsIn(20_000), ['next start', 'app start']);
    assert.match(
      JSON.stringify(node.engine.requests().get(idOf('app'))),
      RegExp(`container:${idOf('next')}`),
    );
    assert.equal(node.managers.last('app')?.state, 'RUNNING');
  });

  it('keeps running while the daemon restarts and the engine is away', async () => {
    const { node, eventsIn } = await runningPair();
    await node.restart();
    await eventsIn(0);
    node.engine.crash();
    await node.clock.run(5_000);
    node.engine.recover({ containersSurvive: true });
    assert.deepEqual(await eventsIn(60_000), []);
    assert.equal(node.engine.calls.start, 2);
  });

  it('fails with its sidecar if it is a job, whatever its exit code', async () => {
    const { node, idOf, eventsIn } = await nodeWith({ ...app, restarts_in_place: false }, vpn);
    await eventsIn(20_000);
    node.engine.exit(idOf('vpn'), 1);
    await node.untilState('app', 'FAILED');
    assert.equal(node.managers.last('app')?.err, 'the container whose network it uses has stopped');
  });
});
