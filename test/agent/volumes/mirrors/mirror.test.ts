/** Tests what a mirror reports when a step fails. */
import assert from 'node:assert/strict';
import type { DeviceState, MirrorDevices, MirrorEntry } from '../../../../agent/volumes/mirrors/devices.ts';
import { Mirror } from '../../../../agent/volumes/mirrors/mirror.ts';
import { silentLog } from '../../../../proto/runtime/runtime.ts';
import { n2, testLink, testPair } from '../../../manager/volumes/replication/pair-examples.ts';
import { settle, VirtualClock } from '../../../simulation/effects/clock.ts';

describe('the status of a mirror', () => {
  it('has the reason why it could not connect, until it connects in a later term', async () => {
    const entry = { name: 'data', bytes: 100, pair: testPair({ State: 'behind' }) } as MirrorEntry;
    const device = { disk: 'inconsistent', link: 'off', bytes: 100 } as DeviceState;
    const failures = [new Error('IPv6 is disabled')];
    const devices: Partial<MirrorDevices> = {
      look: async () => device,
      run: async () => {
        if (failures.length > 0) throw failures.pop();
      },
    };
    const mirror = new Mirror(entry, {
      devices: devices as MirrorDevices,
      clock: new VirtualClock(),
      log: silentLog,
      self: () => n2,
      store: async () => {},
      runningContainers: async () => [],
      onStatus: () => {},
    });
    const errorInTerm = async (term: number) => {
      await mirror.change((stored) => ({
        ...stored,
        pair: testPair({ State: 'behind', Link: testLink(term) }),
      }));
      await settle();
      return mirror.status!.Error;
    };
    assert.equal(await errorInTerm(5), 'IPv6 is disabled');
    assert.equal(await errorInTerm(5), 'IPv6 is disabled');
    assert.equal(await errorInTerm(8), undefined);
  });
});
