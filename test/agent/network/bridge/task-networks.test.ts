import assert from 'node:assert/strict';
import pLimit from 'p-limit';
import type { EngineNetworkRequest } from '../../../../agent/engine/engine.ts';
import { statusOfWire, type WireNetwork, type WireTask } from '../../../../agent/message-conversion.ts';
import {
  attachedNetwork,
  engineNetwork,
  networkIdsOf,
  rejectDockerOverlay,
  staleNetworkDetail,
  unusedNetworks,
  wantedAttachment,
} from '../../../../agent/network/bridge/bridge-plan.ts';
import { TaskNetworks } from '../../../../agent/network/bridge/task-networks.ts';
import { SharedNetworks } from '../../../../agent/tasks/shared-networks.ts';
import { TaskController } from '../../../../agent/tasks/task-controller.ts';
import { LocalVolumes } from '../../../../agent/volumes/local-volumes.ts';
import { StartGuard } from '../../../../agent/volumes/start-guard.ts';
import { networkIdLabel } from '../../../../proto/objects/objects.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { silentLog } from '../../../../proto/runtime/runtime.ts';
import { VirtualClock } from '../../../simulation/effects/clock.ts';
import { seededRandom } from '../../../simulation/effects/random.ts';
import { ControlledEngine } from '../../engine/controlled-engine.ts';
import { MemoryTaskFiles } from '../../memory-stores.ts';
import { nodeId, startNode, wireTask } from '../../node.ts';

const network = (id: string, name: string, over: Partial<WireNetwork> = {}): WireNetwork => ({
  id: id.padEnd(25, '0'),
  spec: { annotations: { name, labels: { 'com.docker.stack.namespace': 'app', other: 'x' } } },
  ipam: { configs: [{ family: 'IPV4', subnet: '10.0.1.0/24', gateway: '10.0.1.1' }] },
  ...over,
});
const front = network('net1', 'app_front');
const on = (...networks: WireNetwork[]) =>
  networks.map((each) => ({ network: each, addresses: ['10.0.1.5/24'] }));

describe('network plan', () => {
  it('uses a network’s name if it is free, and otherwise appends the id', () => {
    const fresh = engineNetwork(front, []);
    assert.deepEqual(fresh, {
      name: 'app_front',
      labels: { [networkIdLabel]: front.id, 'com.docker.stack.namespace': 'app' },
      subnets: [{ subnet: '10.0.1.0/24', gateway: '10.0.1.1' }],
      internal: false,
      options: {},
    });
    assert.equal(engineNetwork(front, [{ name: 'app_front', labels: {} }]).name, 'app_front.net100000000');
    const own = { name: 'app_front.net100000000', labels: fresh.labels };
    assert.equal(engineNetwork(front, [{ name: 'app_front', labels: {} }, own]).name, own.name);
  });

  it('passes bridge options on to the engine', () => {
    const options = { encrypted: '', 'com.docker.network.driver.mtu': '1400' };
    const spec = { annotations: { name: 'n' }, internal: true, driver_config: { name: 'overlay', options } };
    const made = engineNetwork({ ...front, spec }, []);
    assert.deepEqual(made.options, { 'com.docker.network.driver.mtu': '1400' });
    assert.equal(made.internal, true);
  });

  it("passes the engine's own network modes through", () => {
    for (const [name, driver, mode] of [
      ['host', '', 'host'],
      ['none', '', 'none'],
      ['bridge', '', 'bridge'],
      ['anything', 'host', 'host'],
    ] as const) {
      const spec = { annotations: { name }, driver_config: { name: driver } };
      const task = wireTask('t1', '', { networks: on({ id: 'x', spec }) });
      assert.deepEqual(wantedAttachment(task), { kind: 'mode', mode });
      assert.deepEqual(networkIdsOf(task), []);
    }
    const named = wireTask('t1', '', { spec: { networks: [{ target: 'host' }] } });
    assert.deepEqual(wantedAttachment(named), { kind: 'mode', mode: 'host' });
    const other = wireTask('t1', '', { spec: { networks: [{ target: front.id }] }, networks: on(front) });
    assert.equal(wantedAttachment(other).kind, 'networks');
  });

  it('rejects only Docker’s overlay and ingress networks, with a reason', () => {
    const overlay = network('net2', 'far', { driver_state: { name: 'overlay', options: {} } });
    const task = (...networks: WireNetwork[]) => wireTask('a', 'web:1', { networks: on(...networks) });
    assert.throws(() => rejectDockerOverlay(task(front, overlay)), /network far can't be used here/);
    const mesh = { ...overlay, spec: { ...overlay.spec, ingress: true } };
    assert.throws(() => rejectDockerOverlay(task(mesh)), /publish the port with mode=host/);
    rejectDockerOverlay(task(front, network('net3', 'host', { driver_state: { name: 'host' } })));
  });

  it('makes the service available by its name, tasks.name and its aliases', () => {
    const attachment = { network: front, addresses: ['10.0.1.5/24'], aliases: ['db', 'web'] };
    assert.deepEqual(attachedNetwork(wireTask('t1'), attachment, 'app_front'), {
      name: 'app_front',
      addresses: ['10.0.1.5/24'],
      aliases: ['web', 'tasks.web', 'db'],
      driverOptions: {},
      nameservers: [],
    });
  });

  it('removes a network only when it has the id of a cluster network and no task uses it', () => {
    const existing = [
      { name: 'own', labels: {} },
      { name: 'used', labels: { [networkIdLabel]: 'a' } },
      { name: 'unused', labels: { [networkIdLabel]: 'b' } },
    ];
    assert.deepEqual(unusedNetworks(existing, new Set(['a'])), ['unused']);
  });
});

describe('the engine’s networks for tasks', () => {
  const make = () => {
    const clock = new VirtualClock();
    const engine = new ControlledEngine({ clock, random: seededRandom(1) });
    return { clock, engine, networks: new TaskNetworks(engine, clock, silentLog) };
  };

  it('are created once for many tasks, and removed some time after the last task is gone', async () => {
    const { clock, engine, networks } = make();
    const tasks = ['t1', 't2', 't3'].map((id) => wireTask(id, '', { networks: on(front) }));
    const attached = await Promise.all(tasks.map((task) => networks.attach(task)));
    assert.equal(attached.length, 3);
    assert.deepEqual(
      (await engine.listNetworks({})).map(({ name }) => name),
      ['app_front'],
    );
    networks.release('t1');
    networks.release('t2');
    await clock.run(60_000);
    assert.equal((await engine.listNetworks({})).length, 1);
    networks.release('t3');
    await networks.attach(wireTask('t4', '', { networks: on(front) }));
    await clock.run(60_000);
    assert.equal((await engine.listNetworks({})).length, 1);
    networks.release('t4');
    await clock.run(60_000);
    assert.deepEqual(await engine.listNetworks({}), []);
  });

  it('can coexist when two clusters use the same name', async () => {
    const { engine, networks } = make();
    await networks.attach(wireTask('t1', '', { networks: on(front) }));
    const other = new TaskNetworks(engine, new VirtualClock(), silentLog);
    const attachment = await other.attach(wireTask('t2', '', { networks: on(network('net2', 'app_front')) }));
    assert.equal(attachment.kind === 'networks' && attachment.networks[0]!.name, 'app_front.net200000000');
  });

  it('are recreated for a task when another daemon has removed them', async () => {
    const node = await startNode({ pullMs: [1_000, 1_000] });
    node.managers.assign(wireTask('t1', 'web:1', { networks: on(front) }));
    await node.clock.run(500);
    assert.equal(await node.engine.removeNetwork('app_front'), true);
    await node.untilState('t1', 'RUNNING');
    assert.equal((await node.engine.listNetworks({})).length, 1);
  });

  it('a container start that fails on a missing iptables chain is retried after the chain is restored', async () => {
    const words = 'driver failed programming external connectivity: (iptables failed: iptables --wait …)';
    for (const [mendable, expected] of [
      [2, 'running'],
      [0, 'failed'],
    ] as const) {
      const clock = new VirtualClock();
      const engine = new ControlledEngine({
        clock,
        random: seededRandom(3),
        startMs: [5, 20],
        pullMs: [1, 5],
      });
      let refusals = 2;
      const start = engine.start.bind(engine);
      engine.start = async (id) => {
        refusals -= 1;
        if (refusals >= 0) throw new ShoalError('invalid-argument', words);
        await start(id);
      };
      const networks = new TaskNetworks(engine, clock, silentLog);
      let mended = 0;
      networks.useDataPlane({
        network: async () => ({ name: 'front', nameservers: [], gateways: [] }),
        onMissingNetwork: () => {},
        restoreEngineChains: async (heard) => {
          assert.equal(heard, words);
          mended += 1;
          return mended <= mendable;
        },
        waitForEmptyBacklog: async () => {},
      });
      const driver = driverOf(wireTask('t1'), engine, clock, networks);
      driver.start();
      await clock.runUntil(() => driver.status.state === expected, 60_000, expected);
      driver.abandon();
    }
  });
});

function driverOf(
  task: WireTask,
  engine: ControlledEngine,
  clock: VirtualClock,
  networks: TaskNetworks,
): TaskController {
  const node = () => ({ id: nodeId, hostname: 'host-1', architecture: '', os: '' });
  const shared = { engine, clock, log: silentLog, node };
  return new TaskController(
    task,
    statusOfWire({ state: 'ASSIGNED' }),
    'absent',
    {
      ...shared,
      volumeGuard: new StartGuard({ ...shared, volumes: new LocalVolumes(engine), isWanted: () => true }),
      networks,
      files: new MemoryTaskFiles(),
      payloads: { secret: () => undefined, config: () => undefined },
      semaphore: pLimit(1),
      sharedNetworks: new SharedNetworks(engine, clock),
    },
    { onStatus() {}, onContainer() {}, onForgotten() {} },
  );
}

describe('a task that is stopped', () => {
  const task = wireTask('t1', 'web:1', { networks: on(front) });

  async function stopped(health: 'healthy' | 'unhealthy' | 'none', stop: (driver: TaskController) => void) {
    const clock = new VirtualClock();
    const engine = new ControlledEngine({ clock, random: seededRandom(3), startMs: [5, 20], pullMs: [1, 5] });
    const done: string[] = [];
    const end = engine.stop.bind(engine);
    engine.stop = (id, graceMs) => {
      done.push('told to stop');
      return end(id, graceMs);
    };
    const inspect = engine.inspect.bind(engine);
    engine.inspect = async (id) => ({ ...(await inspect(id)), health });
    const networks = new TaskNetworks(engine, clock, silentLog);
    networks.useDataPlane({
      network: async () => ({ name: 'front', nameservers: [], gateways: [] }),
      onMissingNetwork: () => {},
      restoreEngineChains: async () => false,
      waitForEmptyBacklog: async (pid) => {
        assert.ok(pid > 0);
        await new Promise<void>((resolve) => clock.after(500, resolve));
        done.push('took who waited');
      },
    });
    const driver = driverOf(task, engine, clock, networks);
    driver.start();
    if (health !== 'unhealthy') {
      await clock.runUntil(() => driver.status.state === 'running', 60_000, 'running');
      stop(driver);
    }
    await clock.runUntil(() => done.includes('told to stop'), 60_000, 'the stop');
    driver.abandon();
    return done;
  }

  for (const [what, stop] of [
    ['shut down', (driver: TaskController) => driver.update({ ...task, desired_state: 'SHUTDOWN' })],
    ['removed', (driver: TaskController) => driver.remove()],
  ] as const) {
    it(`first accepts its pending connections when it is ${what}`, async () => {
      assert.deepEqual(await stopped('none', stop), ['took who waited', 'told to stop']);
    });
  }

  it('is stopped immediately when it is isolated or unhealthy', async () => {
    assert.deepEqual(await stopped('none', (driver) => driver.isolate()), ['told to stop']);
    assert.deepEqual(await stopped('unhealthy', () => {}), ['told to stop']);
  });
});

describe('an overlay network on an engine', () => {
  const overlay = {
    id: 'net1'.padEnd(25, '0'),
    name: 'front',
    vxlanId: 7,
    subnets: ['10.0.7.0/24'],
    gateways: ['10.0.7.2/24'],
    mtu: 1450,
    isInternal: false,
    isEncrypted: false,
    isIngress: false,
    labels: {},
    peers: [],
    assignableRanges: [],
    containers: [],
  };

  it('reports a conflicting bridge as stale unless the bridge belongs to one of the engine’s networks', async () => {
    for (const [why, bridge, expected] of [
      ['networks have same bridge name', 'shoal7', 'shoal7'],
      ['networks have overlapping IPv4', 'shoal3', 'shoal3'],
      ['networks have overlapping IPv4', 'br-0123456789ab', undefined],
      ['networks have overlapping IPv4', 'shoal9', undefined],
    ] as const) {
      const clock = new VirtualClock();
      const engine = new ControlledEngine({ clock, random: seededRandom(1) });
      const networks = new TaskNetworks(engine, clock, silentLog);
      await clock.runFor(
        networks.ensureOverlay({ ...overlay, id: 'net2'.padEnd(25, '0'), name: 'back', vxlanId: 9 }),
        1_000,
      );
      const [one, other] = ['1'.repeat(64), '2'.repeat(64)];
      const words = `cannot create network ${one} (shoal7): conflicts with network ${other} (${bridge}): ${why}`;
      engine.ensureNetwork = async () => {
        throw new ShoalError('invalid-argument', words);
      };
      const refused = await clock
        .runFor(networks.ensureOverlay(overlay), 1_000)
        .catch((error: unknown) => error);
      assert.ok(refused instanceof ShoalError);
      assert.equal(refused.message, words);
      assert.equal(refused.details?.[staleNetworkDetail], expected, words);
    }
  });

  it('removes a former overlay without delay once its last task is gone', async () => {
    const clock = new VirtualClock();
    const networks = new TaskNetworks(
      new ControlledEngine({ clock, random: seededRandom(1) }),
      clock,
      silentLog,
    );
    const bridgesWith = async (...ids: string[]) =>
      (await clock.runFor(networks.pruneOverlays(new Set(ids)), 1_000)).size;
    await clock.runFor(networks.ensureOverlay(overlay), 1_000);
    networks.adopt(wireTask('t1', '', { networks: on({ ...front, id: overlay.id }) }));
    assert.deepEqual([await bridgesWith(overlay.id), await bridgesWith()], [1, 1]);
    networks.release('t1');
    assert.equal(await bridgesWith('next'), 0);
  });

  describe('an overlay on an engine that writes its rules with nftables', () => {
    const ingress = { ...overlay, name: 'ingress', isIngress: true };
    const modes = ['ipv4', 'ipv6'].map((family) => `com.docker.network.bridge.gateway_mode_${family}`);

    function onEngine(usesNftables: boolean) {
      const clock = new VirtualClock();
      const engine = new ControlledEngine({ clock, random: seededRandom(1) });
      const describe = engine.describe.bind(engine);
      const requests: EngineNetworkRequest[] = [];
      const ensure = engine.ensureNetwork.bind(engine);
      engine.ensureNetwork = (request) => {
        requests.push(request);
        return ensure(request);
      };
      const problems: string[] = [];
      const networks = new TaskNetworks(engine, clock, silentLog);
      /** Simulates a restart of the engine with the given firewall backend. */
      const restart = (nftables: boolean) => {
        engine.describe = async () => ({ ...(await describe()), usesNftables: nftables });
      };
      restart(usesNftables);
      return {
        engine,
        problems,
        restart,
        /** Ensures that `network` exists, and returns the gateway modes of the last creation request. */
        ensure: async (network = ingress) => {
          await clock.runFor(
            networks.ensureOverlay(network, (message) => problems.push(message)),
            1_000,
          );
          return modes.map((mode) => requests.at(-1)?.options[mode]);
        },
      };
    }

    it('accepts external packets only on the ingress network', async () => {
      const { ensure } = onEngine(true);
      assert.deepEqual(await ensure(), ['nat-unprotected', 'nat-unprotected']);
      assert.deepEqual(await ensure({ ...overlay, id: 'other'.padEnd(25, '0'), vxlanId: 8 }), [
        undefined,
        undefined,
      ]);
      assert.deepEqual(await onEngine(false).ensure(), [undefined, undefined]);
    });

    it('recreates an ingress network from before the switch to nftables as soon as no container uses it', async () => {
      const { engine, problems, ensure, restart } = onEngine(false);
      await ensure();
      restart(true);
      const remove = engine.removeNetwork.bind(engine);
      engine.removeNetwork = async () => false;
      assert.deepEqual(await ensure(), [undefined, undefined]);
      assert.match(problems.join(), /published ports can't be reached .* ingress\.\w{12} .* Drain this node/);
      engine.removeNetwork = remove;
      assert.deepEqual(await ensure(), ['nat-unprotected', 'nat-unprotected']);
      assert.equal((await engine.listNetworks({})).length, 1);
      assert.equal(problems.length, 1);
    });

    it('keeps the ingress network when the engine returns to iptables', async () => {
      const { engine, ensure, restart } = onEngine(true);
      await ensure();
      restart(false);
      engine.removeNetwork = async () => assert.fail('removed');
      await ensure();
      assert.equal((await engine.listNetworks({})).length, 1);
    });
  });
});
