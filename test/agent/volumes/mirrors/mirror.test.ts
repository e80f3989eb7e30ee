/** Tests what a node reports about its mirrors when steps fail or hang. The node is n2. */
import assert from 'node:assert/strict';
import type { DeviceState, MirrorDevices, MirrorEntry } from '../../../../agent/volumes/mirrors/devices.ts';
import { Mirrors, type MirrorsOptions } from '../../../../agent/volumes/mirrors/mirrors.ts';
import type { Pair } from '../../../../proto/objects/pair.ts';
import type { VolumeMarker } from '../../../../proto/objects/volume.ts';
import { capabilitiesLabel } from '../../../../proto/options/agent-capabilities.ts';
import { silentLog } from '../../../../proto/runtime/runtime.ts';
import { type FaultyKernel, kernelFaultLabel } from '../../../../proto/volumes/drbd-kernel.ts';
import type { VolumeRequestOf } from '../../../../proto/volumes/requests.ts';
import { n2, testLink, testPair } from '../../../manager/volumes/replication/pair-examples.ts';
import { VirtualClock } from '../../../simulation/effects/clock.ts';
import { startNode } from '../../node.ts';

const marker = { ID: 'v1', Generation: 1 } as VolumeMarker;
const fail = (message: string) => () => Promise.reject(new Error(message));

function nodeWith(pair: Pair, state: Partial<DeviceState>, names = ['data']) {
  const clock = new VirtualClock();
  const device = { disk: 'up-to-date', link: 'off', bytes: 100, ...state };
  const node = { clock, device, reports: 0, onEvent: (_id: string) => {} };
  const devices: Partial<MirrorDevices> = {
    load: () =>
      names.map(
        (name) => ({ id: name, name, bytes: 100, marker, pair, term: pair.Link?.Term }) as MirrorEntry,
      ),
    save: async () => {},
    look: async () => ({ ...device }) as DeviceState,
    run: async () => {},
    watch: (onChange) => {
      node.onEvent = onChange;
      return () => {};
    },
  };
  const mirrors = new Mirrors({
    devices,
    clock,
    log: silentLog,
    engine: { volumes: { containersUsing: async () => [] } },
    nodeId: () => n2,
  } as unknown as MirrorsOptions);
  mirrors.onChange(() => node.reports++);
  mirrors.start();
  const statusAfter = async (durationMs: number) => {
    await clock.run(durationMs);
    return mirrors.statusOf('data')!;
  };
  const follow = (next: Pair) =>
    mirrors.follow({ name: 'data', marker, pair: next } as VolumeRequestOf<'follow-pair'>);
  return Object.assign(node, { devices, mirrors, statusAfter, follow });
}

describe('the status of a mirror', () => {
  it('has the reason why it could not connect, until it connects in a later term', async () => {
    const { devices, follow, statusAfter } = nodeWith(testPair({ State: 'outdated' }), {
      disk: 'inconsistent',
    });
    devices.run = fail('IPv6 is disabled');
    await follow(testPair({ State: 'behind', Epoch: 8, Link: testLink(8) }));
    assert.equal((await statusAfter(60_000)).Error, 'step connect failed: IPv6 is disabled');
    devices.run = async () => {};
    await follow(testPair({ State: 'behind', Epoch: 9, Link: testLink(9) }));
    assert.equal((await statusAfter(10)).Error, undefined);
  });

  for (const link of ['connecting', 'off'] as const) {
    it(`says that a survivor is disconnected only after its flush, if the link was ${link} at the start`, async () => {
      const { devices, device, statusAfter } = nodeWith(testPair({ Survivor: n2 }), { link });
      devices.run = () => {
        device.link = 'off';
        return fail('the flush failed')();
      };
      const { Link, Error: error } = await statusAfter(5_000);
      assert.deepEqual([Link, error], ['connecting', 'step disconnect failed: the flush failed']);
      devices.run = async () => {};
      const later = await statusAfter(1_000);
      assert.deepEqual([later.Link, later.Error], ['off', undefined]);
    });
  }

  it('keeps its epoch while the device can’t be examined, and names the cause', async () => {
    const node = nodeWith(testPair(), { link: 'established' });
    const { devices, follow, statusAfter } = node;
    const { look } = devices;
    devices.look = fail('it hangs');
    assert.deepEqual(
      [(await statusAfter(10)).Pair?.Epoch, (await statusAfter(10)).Error],
      [0, 'step look failed: it hangs'],
    );
    devices.look = look!;
    assert.equal((await statusAfter(1_000)).Error, undefined);
    devices.look = fail('it hangs');
    node.reports = 0;
    await follow(testPair({ Epoch: 8 }));
    const { Pair, Error: error } = await statusAfter(10);
    assert.deepEqual([Pair?.Epoch, error, node.reports], [7, 'step look failed: it hangs', 1]);
  });

  it('says that the entry can’t be saved while the disk hangs', async () => {
    const { devices, follow, statusAfter, clock } = nodeWith(testPair(), { link: 'established' });
    await statusAfter(10);
    devices.save = () => new Promise((resolve) => clock.after(40_000, resolve));
    void follow(testPair({ Epoch: 8 }));
    assert.match((await statusAfter(35_000)).Error!, /^step save failed: the disk/);
    const { Pair, Error: error } = await statusAfter(10_000);
    assert.deepEqual([Pair?.Epoch, error], [8, undefined]);
  });

  it('keeps new tasks away from a primary whose disk has failed, while it is still mounted', async () => {
    const failed = { disk: 'none', isPrimary: true, isMounted: true } as const;
    const { devices, mirrors, statusAfter } = nodeWith(testPair({ Primary: n2, State: 'outdated' }), failed);
    devices.kill = () => new Promise(() => {});
    await statusAfter(10);
    assert.equal((await mirrors.inspect('data'))?.directory, undefined);
    assert.match(
      (await mirrors.obstacle('data'))!,
      /^waiting for volume data: its disk on this node has failed/,
    );
  });

  it('changes with an event of its own device only, and has the device’s warning', async () => {
    const node = nodeWith(testPair(), { link: 'established' }, ['data', 'other']);
    await node.statusAfter(10);
    node.device.warning = 'not reserved';
    node.onEvent('other');
    assert.doesNotMatch(JSON.stringify(await node.statusAfter(10)), /not reserved/);
    node.onEvent('data');
    assert.match(JSON.stringify(await node.statusAfter(10)), /"Warning":"not reserved"/);
  });
});

describe('a node with DRBD’s programs', () => {
  it('has the capability once its kernel has the module, and names the fault until then', async () => {
    let fault: FaultyKernel | undefined = {
      fault: 'no-drbd',
      release: '6.8.0',
      system: 'ubuntu',
      systemVersion: '24.04',
    };
    const devices = {
      hasTools: () => true,
      kernelFault: () => fault,
      load: () => [],
    } as unknown as MirrorDevices;
    const node = await startNode({}, undefined, { mirrors: { devices } });
    const described = () => {
      const labels = node.managers.descriptions.at(-1)!.engine!.labels!;
      return [labels[capabilitiesLabel]!.split(',').includes('drbd'), labels[kernelFaultLabel]];
    };
    assert.deepEqual(described(), [false, 'no-drbd,6.8.0,ubuntu,24.04']);
    fault = undefined;
    await node.clock.run(35_000);
    assert.deepEqual(described(), [true, undefined]);
  });
});
