import assert from 'node:assert/strict';
import type { MirrorDevices } from '../../agent/volumes/mirrors/devices.ts';
import {
  engineIdLabel,
  engineStoppedLabel,
  engineUnavailableLabel,
} from '../../proto/objects/node-labels.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { delay } from '../../proto/runtime/runtime.ts';
import { quotedOutput } from '../../proto/syntax/program-output.ts';
import { nodeId, startNode, type TestNode, wireTask } from './node.ts';

const only = async (node: TestNode) => {
  const containers = await node.engine.list({});
  assert.equal(containers.length, 1);
  return containers[0]!;
};

describe('agent: the life cycle of a task', () => {
  it('runs an assigned task, reports every state, and keeps the container until the task is removed', async () => {
    const node = await startNode();
    node.managers.assign(wireTask('t1'));
    await node.untilState('t1', 'RUNNING');
    const container = await only(node);
    assert.equal(container.name, 'web.1.t1');
    assert.equal(container.labels['com.docker.swarm.node.id'], nodeId);
    const status = node.managers.last('t1')!;
    assert.equal(status.message, 'started');
    assert.deepEqual(status.container, { container_id: container.id, pid: container.pid, exit_code: 0 });
    node.engine.exit(container.id, 0);
    await node.untilState('t1', 'COMPLETE');
    assert.equal(node.managers.last('t1')!.message, 'finished');
    assert.equal((await only(node)).phase, 'exited');
    node.managers.unassign('t1');
    await node.clock.run(1_000);
    assert.deepEqual(await node.engine.list({}), []);
    assert.deepEqual([...node.taskStore.tasks.keys()], []);
  });

  it('sends the engine no unnecessary requests', async () => {
    const node = await startNode();
    for (let index = 0; index < 30; index += 1) node.managers.assign(wireTask(`t${index}`));
    await node.until(
      () => node.managers.reports.filter(({ status }) => status.state === 'RUNNING').length === 30,
    );
    const { create, start, inspect, list } = node.engine.calls;
    assert.deepEqual({ create, start, inspect, list }, { create: 30, start: 30, inspect: 30, list: 1 });
  });

  it('starts at most forty containers at a time', async () => {
    const node = await startNode({ startMs: [1_000, 1_000] });
    for (let index = 0; index < 100; index += 1) node.managers.assign(wireTask(`t${index}`));
    const beganMs = node.clock.monotonicMs();
    await node.until(
      () => node.managers.reports.filter(({ status }) => status.state === 'RUNNING').length === 100,
    );
    const tookMs = node.clock.monotonicMs() - beganMs;
    assert.ok(tookMs >= 3_000 && tookMs < 3_500, `took ${tookMs} ms`);
  });

  it('reports whether a slow task is waiting for its image, its networks or the engine', async () => {
    const node = await startNode({ pullMs: [3_000, 3_000], startMs: [3_000, 3_000] });
    const { engine } = node;
    const later =
      <Args extends unknown[], T>(durationMs: number, call: (...args: Args) => Promise<T>) =>
      async (...args: Args) => {
        await delay(node.clock, durationMs);
        return call(...args);
      };
    engine.ensureNetwork = later(5_000, engine.ensureNetwork.bind(engine));
    engine.create = later(3_000, engine.create.bind(engine));
    const network = {
      id: 'net0000000000000000000001',
      spec: { annotations: { name: 'app_default' } },
      ipam: { configs: [{ subnet: '10.0.1.0/24', gateway: '10.0.1.1' }] },
    };
    const networks = [{ network, addresses: ['10.0.1.5/24'] }];
    node.managers.assign(wireTask('t1', 'web:1', { networks }));
    await node.untilState('t1', 'RUNNING');
    const told = node.managers.reports.map(({ status }) => `${status.state}: ${status.message}`);
    const wanted = [
      'PREPARING: joining its networks; pulling image web:1',
      'PREPARING: joining its networks',
      'PREPARING: waiting for the engine to create its container',
      'STARTING: waiting for the engine to start its container',
      'RUNNING: started',
    ];
    assert.deepEqual(
      told.filter((one) => wanted.includes(one)),
      wanted,
      told.join('\n'),
    );
  });

  it('does not report a task’s intermediate steps when they finish quickly', async () => {
    const node = await startNode();
    node.managers.assign(wireTask('t1'));
    await node.untilState('t1', 'RUNNING');
    await node.clock.run(2_000);
    const told = new Set(node.managers.reports.map(({ status }) => status.message));
    assert.deepEqual(
      [...told].filter((one) => /waiting|pulling|joining|writing/.test(one ?? '')),
      [],
    );
  });

  it('reports why a task was rejected or failed', async () => {
    const node = await startNode();
    node.managers.assign(wireTask('t1', 'missing:1'));
    await node.untilState('t1', 'REJECTED');
    assert.equal(node.managers.last('t1')!.err, 'No such image: missing:1');
    node.managers.assign(wireTask('t2', 'fail:exit-7'));
    await node.untilState('t2', 'FAILED');
    assert.equal(node.managers.last('t2')!.err, 'task: non-zero exit (7)');
    assert.equal(node.managers.last('t2')!.container?.exit_code, 7);
    node.managers.assign(wireTask('t3', 'broken:1'));
    await node.untilState('t3', 'FAILED');
    assert.match(
      node.managers.last('t3')!.err!,
      /^starting container failed: the simulated engine cannot start/,
    );
    assert.equal(node.managers.last('t3')!.container?.exit_code, 127);
    assert.deepEqual(
      ['t2', 't3'].map((id) => Boolean(node.managers.last(id)!.is_start_failure)),
      [false, true],
    );
    node.managers.assign(
      wireTask('t4', 'web:1', { spec: { container: { image: 'web:1', env: ['A={{.Nope}}'] } } }),
    );
    await node.untilState('t4', 'REJECTED');
    assert.match(node.managers.last('t4')!.err!, /there is no \.Nope/);
  });

  it('reports generic resources, and prefers the agent’s configuration to the engine’s', async () => {
    const discrete = (Kind: string, Value: number) => ({ DiscreteResourceSpec: { Kind, Value } });
    const named = (Kind: string, Value: string) => ({ NamedResourceSpec: { Kind, Value } });
    const node = await startNode(
      { genericResources: [discrete('ssd', 1), named('gpu', 'u9')] },
      ['m1:2377'],
      { genericResources: [named('gpu', 'u1'), named('gpu', 'u2')] },
    );
    assert.deepEqual(node.managers.descriptions[0]?.resources?.generic, [
      { named_resource_spec: { kind: 'gpu', value: 'u1' }, resource: 'named_resource_spec' },
      { named_resource_spec: { kind: 'gpu', value: 'u2' }, resource: 'named_resource_spec' },
      { discrete_resource_spec: { kind: 'ssd', value: '1' }, resource: 'discrete_resource_spec' },
    ]);
  });

  it('waits until a task is healthy, and fails the task when it becomes unhealthy', async () => {
    const node = await startNode();
    const healthcheck = { test: ['CMD', 'true'] };
    node.managers.assign(
      wireTask('t1', 'web:1', {
        spec: {
          container: { image: 'web:1', healthcheck, labels: { 'shoal.simulated.health-after-ms': '5000' } },
        },
      }),
    );
    await node.untilState('t1', 'STARTING');
    await node.clock.run(3_000);
    assert.equal(node.managers.last('t1')!.state, 'STARTING');
    await node.untilState('t1', 'RUNNING');
    node.engine.setHealth((await only(node)).id, 'unhealthy', 'connection refused');
    await node.untilState('t1', 'FAILED');
    assert.ok(
      node.managers.last('t1')!.err!.endsWith(`unhealthy container${quotedOutput('connection refused')}`),
    );
    assert.equal((await only(node)).phase, 'exited');
  });

  describe('the start interval of a health check', () => {
    const second = (seconds: string) => ({ seconds, nanos: 0 });
    const startPeriod = 20;
    const begin = async (test: string[], knowsStartInterval = false) => {
      const node = await startNode({ knowsStartInterval });
      const asked = { start_interval: second('2'), start_period: second(String(startPeriod)) };
      const labels = { 'shoal.simulated.health': 'starting' };
      const container = { image: 'web:1', labels, healthcheck: { test, interval: second('60'), ...asked } };
      node.managers.assign(wireTask('t1', 'web:1', { spec: { container } }));
      await node.untilState('t1', 'STARTING');
      return node;
    };

    it('is emulated by the agent on older engines, and the task counts as running after the first passing check', async () => {
      const node = await begin(['CMD', 'echo', 'well']);
      await node.clock.run(1_900);
      assert.equal(node.managers.last('t1')!.state, 'STARTING');
      await node.clock.run(500);
      assert.equal(node.managers.last('t1')!.state, 'RUNNING');
      assert.equal(node.engine.execs.count, 1);
      node.engine.setHealth((await only(node)).id, 'unhealthy', 'later');
      await node.untilState('t1', 'FAILED');
    });

    it('does not fail a task when the agent’s own check fails, and causes no such checks after the start period', async () => {
      const node = await begin(['CMD-SHELL', 'no such program']);
      await node.clock.run((startPeriod + 60) * 1_000);
      assert.equal(node.managers.last('t1')!.state, 'STARTING');
      const { count } = node.engine.execs;
      assert.ok(count >= startPeriod / 2 - 2 && count <= startPeriod / 2, `${count} checks`);
      node.engine.setHealth((await only(node)).id, 'healthy');
      await node.untilState('t1', 'RUNNING');
    });

    it('is left to the engine when the engine supports it', async () => {
      const node = await begin(['CMD', 'echo', 'well'], true);
      await node.clock.run(10_000);
      assert.equal(node.managers.last('t1')!.state, 'STARTING');
      assert.equal(node.engine.execs.count, 0);
    });
  });

  describe('the health check of a project’s service, or of a service with a replicated volume', () => {
    const ofProject = { 'com.docker.compose.service': 'web' };
    const sizes = { bytes: 2 ** 30, headroom: 2 ** 20 };
    /** The node has the mounted copy of the volume `replicated`. */
    const devices: MirrorDevices = {
      hasTools: () => true,
      kernelFault: () => undefined,
      load: () => [{ id: 'm1', name: 'replicated', labels: {}, folder: '/m1', owner: '0:0', ...sizes }],
      look: async () => ({
        ...{ isPrimary: true, isMounted: true, isFrozen: false, disk: 'up-to-date', bytes: sizes.bytes },
        ...{ link: 'off', peerDisk: 'none', isPeerPrimary: false, unsyncedBytes: 0, key: '' },
        isVerifying: false,
        tick: 0,
      }),
      use: async () => ({ freeBytes: sizes.bytes, freeInodeShare: 1 }),
      save: async () => {},
      run: async () => {},
      kill: async () => {},
      watch: () => () => {},
    };
    const begin = async (program: string, labels: Record<string, string> = ofProject, volume = 'plain') => {
      const node = await startNode({ knowsStartInterval: true }, undefined, { mirrors: { devices } });
      const container = {
        image: 'web:1',
        labels: { 'shoal.simulated.health': 'starting' },
        healthcheck: { test: ['CMD', program] },
        mounts: [{ type: 'VOLUME' as const, source: volume, target: '/data' }],
      };
      const service_annotations = { name: 'web', labels };
      node.managers.assign(wireTask('t1', 'web:1', { spec: { container }, service_annotations }));
      await node.untilState('t1', 'STARTING');
      const { id } = await only(node);
      const stateAfter = async (ms: number) => {
        await node.clock.run(ms);
        return node.managers.last('t1')!.state;
      };
      const fail = (count: number) => node.engine.setHealth(id, 'unhealthy', 'refused', { count, limit: 3 });
      return { node, id, stateAfter, fail };
    };

    it('is run by the agent within a second, and no more after it has passed', async () => {
      const { node, stateAfter } = await begin('echo');
      assert.equal(await stateAfter(1_000), 'RUNNING');
      assert.equal(await stateAfter(60_000), 'RUNNING');
      assert.equal(node.engine.execs.count, 1);
    });

    it('is run by the agent for a replicated volume that no label of the service mentions', async () => {
      const { stateAfter } = await begin('echo', {}, 'replicated');
      assert.equal(await stateAfter(1_000), 'RUNNING');
    });

    it('still fails a task outside of a project that the engine finds unhealthy before any check has passed', async () => {
      const { stateAfter, fail } = await begin('missing', {}, 'replicated');
      assert.equal(await stateAfter(10_000), 'STARTING');
      fail(3);
      assert.equal(await stateAfter(10_000), 'FAILED');
    });

    it('is left to the engine for other services, even with a route', async () => {
      const { node, stateAfter } = await begin('echo', { 'shoal.route': 'shop.example.com=80' });
      assert.deepEqual([await stateAfter(10_000), node.engine.execs.count], ['STARTING', 0]);
    });

    it('leaves the container running when the daemon restarts before the engine’s first check', async () => {
      const { node, id, stateAfter } = await begin('echo');
      await stateAfter(1_000);
      await node.restart();
      assert.equal(await stateAfter(60_000), 'RUNNING');
      assert.deepEqual([(await only(node)).id, node.engine.execs.count], [id, 1]);
    });

    it('never fails the task, and runs less often after a minute', async () => {
      const { node, stateAfter } = await begin('missing');
      await stateAfter(60_000);
      const { count } = node.engine.execs;
      assert.ok(count >= 55, `${count} checks`);
      assert.equal(await stateAfter(3_600_000), 'STARTING');
      assert.ok(node.engine.execs.count - count < 100, `${node.engine.execs.count} checks`);
    });

    it('overrules the engine’s earlier failures, but not its later failures', async () => {
      const { stateAfter, fail } = await begin('echo');
      await stateAfter(100);
      fail(5);
      assert.equal(await stateAfter(1_000), 'RUNNING');
      fail(8);
      assert.equal(await stateAfter(10_000), 'RUNNING');
      fail(9);
      assert.equal(await stateAfter(10_000), 'FAILED');
    });

    it('has no effect once the engine’s check has passed', async () => {
      const { node, id, stateAfter, fail } = await begin('echo');
      await stateAfter(1_000);
      node.engine.setHealth(id, 'healthy');
      await stateAfter(1_000);
      fail(3);
      assert.equal(await stateAfter(10_000), 'FAILED');
    });
  });

  it('reports that a container ran out of memory', async () => {
    const node = await startNode();
    node.managers.assign(wireTask('t1'));
    await node.untilState('t1', 'RUNNING');
    node.engine.runOutOfMemory((await only(node)).id);
    await node.untilState('t1', 'FAILED');
    assert.match(node.managers.last('t1')!.err!, /^task: non-zero exit \(137\): OOM/);
    assert.equal(node.managers.last('t1')!.is_out_of_memory, true);
  });

  it('prepares a task whose desired state is "ready", and starts the task when the desired state becomes "running"', async () => {
    const node = await startNode();
    node.managers.assign(wireTask('t1', 'web:1', { desired_state: 'READY' }));
    await node.untilState('t1', 'READY');
    await node.clock.run(10_000);
    assert.equal((await only(node)).phase, 'created');
    node.managers.assign(wireTask('t1'));
    await node.untilState('t1', 'RUNNING');
    assert.equal(node.engine.calls.create, 1);
  });

  it('waits for a task’s grace period, but shuts a task down immediately while its image is being pulled', async () => {
    const node = await startNode({ pullMs: [60_000, 60_000] });
    node.managers.assign(wireTask('t1'));
    await node.untilState('t1', 'PREPARING');
    node.managers.assign(wireTask('t1', 'web:1', { desired_state: 'SHUTDOWN' }));
    await node.untilState('t1', 'SHUTDOWN');
    assert.deepEqual(await node.engine.list({}), []);
  });

  it('kills a container that does not stop within its grace period', async () => {
    const node = await startNode();
    const labels = { 'shoal.simulated.stop-ms': '60000' };
    const spec = { container: { image: 'web:1', labels, stop_grace_period: { seconds: '2' } } };
    node.managers.assign(wireTask('t1', 'web:1', { spec }));
    await node.untilState('t1', 'RUNNING');
    const beganMs = node.clock.monotonicMs();
    node.managers.assign(wireTask('t1', 'web:1', { spec, desired_state: 'REMOVE' }));
    await node.untilState('t1', 'SHUTDOWN');
    const tookMs = node.clock.monotonicMs() - beganMs;
    assert.ok(tookMs >= 2_000 && tookMs < 2_200, `took ${tookMs} ms`);
    assert.equal(node.managers.last('t1')!.container?.exit_code, 137);
  });

  it('reports a host port that the engine chose', async () => {
    const node = await startNode();
    node.managers.assign(
      wireTask('t1', 'web:1', { endpoint: { ports: [{ target_port: 80, publish_mode: 'HOST' }] } }),
    );
    await node.untilState('t1', 'RUNNING');
    assert.deepEqual(node.managers.last('t1')!.port_status?.ports, [
      { protocol: 'TCP', target_port: 80, published_port: 32768, publish_mode: 'HOST' },
    ]);
  });
});

describe('agent: an outage of the engine', () => {
  it('the agent reports the states of its tasks before it reports that the engine is back', async () => {
    const node = await startNode();
    node.managers.assign(wireTask('t1'));
    await node.untilState('t1', 'RUNNING');
    const told = () => node.managers.descriptions.at(-1)?.engine?.labels?.[engineUnavailableLabel];
    node.engine.crash('it was stopped');
    await node.until(() => told() !== undefined);
    node.engine.recover({ containersSurvive: false });
    await node.until(() => told() === undefined);
    assert.equal(node.managers.last('t1')!.state, 'FAILED');
  });

  for (const [exited, label] of [
    [['t1'], undefined],
    [['t1', 't2'], 'true'],
  ] as const) {
    it(`the agent reports a stopped engine only if all containers have exited: ${exited.length} of 2`, async () => {
      const node = await startNode();
      for (const id of ['t1', 't2']) node.managers.assign(wireTask(id));
      for (const id of ['t1', 't2']) await node.untilState(id, 'RUNNING');
      const labels = () => node.managers.descriptions.at(-1)?.engine?.labels ?? {};
      // As in Docker's shutdown, the events still arrive while requests fail.
      node.engine.inspect = () => Promise.reject(new ShoalError('unavailable', 'no socket'));
      for (const id of exited) node.engine.exit(node.managers.last(id)!.container!.container_id!, 0);
      await node.clock.run(100);
      node.engine.crash();
      await node.until(() => engineUnavailableLabel in labels());
      assert.equal(labels()[engineStoppedLabel], label);
    });
  }

  it('the agent loses no task when the containers survive', async () => {
    const node = await startNode();
    node.managers.assign(wireTask('t1'));
    await node.untilState('t1', 'RUNNING');
    node.engine.crash('it was stopped');
    await node.clock.run(10_000);
    const away = node.managers.last('t1')!;
    assert.equal(away.state, 'RUNNING');
    assert.match(away.err!, /^engine unavailable: it was stopped/);
    assert.equal(
      node.managers.descriptions.at(-1)?.engine?.labels?.[engineUnavailableLabel],
      'it was stopped',
    );
    node.engine.recover({ containersSurvive: true });
    await node.until(() => node.managers.last('t1')?.err === '');
    assert.equal(node.managers.last('t1')!.state, 'RUNNING');
    await node.until(
      () => node.managers.descriptions.at(-1)?.engine?.labels?.[engineUnavailableLabel] === undefined,
    );
    assert.equal(node.engine.calls.create, 1);
  });

  it('the agent reports the unavailable engine as the reason why a task does not start', async () => {
    const node = await startNode();
    node.managers.assign(wireTask('t1', 'web:1', { desired_state: 'READY' }));
    await node.untilState('t1', 'READY');
    node.engine.crash('it was stopped');
    await node.clock.run(1_000);
    node.managers.assign(wireTask('t1'));
    await node.untilState('t1', 'STARTING');
    assert.match(node.managers.last('t1')!.err!, /^engine unavailable: it was stopped/);
    node.engine.recover({ containersSurvive: true });
    await node.untilState('t1', 'RUNNING');
    assert.equal(node.managers.last('t1')!.err, '');
  });

  it('the agent fails the tasks whose containers the engine killed', async () => {
    const node = await startNode();
    node.managers.assign(wireTask('t1'));
    await node.untilState('t1', 'RUNNING');
    node.engine.crash();
    await node.clock.run(1_000);
    node.engine.recover({ containersSurvive: false });
    await node.untilState('t1', 'FAILED');
    assert.equal(
      node.managers.last('t1')!.err,
      'task: non-zero exit (137): the container engine or its host was stopped',
    );
  });

  it('a task fails despite exit code 0 when the engine stopped it, and completes when it exited by itself', async () => {
    const node = await startNode();
    node.managers.assign(wireTask('server'));
    node.managers.assign(wireTask('job'));
    await node.untilState('server', 'RUNNING');
    await node.untilState('job', 'RUNNING');
    node.engine.crash();
    node.engine.exit(node.managers.last('job')!.container!.container_id!, 0);
    node.engine.recover({ containersSurvive: false, exitCode: 0 });
    await node.untilState('job', 'COMPLETE');
    await node.untilState('server', 'FAILED');
    assert.equal(
      node.managers.last('server')!.err,
      'task: exit (0): the container engine or its host was stopped',
    );
  });

  it('the agent applies the assignments that arrived during the outage once the engine is back', async () => {
    const node = await startNode();
    node.managers.assign(wireTask('t1'));
    await node.untilState('t1', 'RUNNING');
    node.engine.crash();
    node.managers.assign(wireTask('t2'));
    node.managers.unassign('t1');
    await node.clock.run(30_000);
    assert.notEqual(node.managers.last('t2')?.state, 'REJECTED');
    node.engine.recover({ containersSurvive: true });
    await node.untilState('t2', 'RUNNING');
    await node.clock.run(5_000);
    assert.equal((await only(node)).name, 'web.1.t2');
  });

  it('the agent describes the node with its engine and its resources', async () => {
    const node = await startNode({ engineId: 'engine-7', nanoCpus: 4e9, memoryBytes: 1024 });
    const description = node.managers.descriptions[0]!;
    assert.equal(description.hostname, 'host-1');
    assert.equal(description.engine?.labels?.[engineIdLabel], 'engine-7');
    assert.deepEqual(description.resources, {
      nano_cpus: '4000000000',
      memory_bytes: '1024',
      generic: [],
    });
  });
});

describe('agent: leaving the cluster', () => {
  it('the agent stops its tasks and removes all containers, networks and files', async () => {
    const node = await startNode();
    const network = {
      id: 'net0000000000000000000001',
      spec: { annotations: { name: 'app_default' } },
      ipam: { configs: [{ subnet: '10.0.1.0/24', gateway: '10.0.1.1' }] },
    };
    node.managers.assign(wireTask('t1', 'web:1', { networks: [{ network, addresses: ['10.0.1.5/24'] }] }));
    await node.untilState('t1', 'RUNNING');
    assert.deepEqual(
      (await node.engine.listNetworks({})).map(({ name }) => name),
      ['app_default'],
    );
    await node.clock.runFor(node.agent.leave(), 60_000);
    assert.deepEqual(await node.engine.list({}), []);
    assert.deepEqual(await node.engine.listNetworks({}), []);
    assert.equal(node.taskStore.tasks.size, 0);
    assert.equal(node.agent.session.kind, 'stopped');
  });
});
