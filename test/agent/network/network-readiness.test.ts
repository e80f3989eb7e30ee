import assert from 'node:assert/strict';
import type { DesiredDataPlane } from '../../../agent/network/desired-state.ts';
import { bridgeName } from '../../../agent/network/desired-state.ts';
import { NetworkReadiness } from '../../../agent/network/network-readiness.ts';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';
import { desired, network } from './desired-objects.ts';

const first = network(4097, { gateways: ['10.60.1.12/24', 'fd66::c/64'] });
const again = network(4097, { gateways: ['10.60.1.26/24', 'fd66::1a/64'] });
const names = new Map([[first.id, 'net']]);
const bridges = new Set([bridgeName(first)]);

describe('networks that tasks wait for', () => {
  let clock: VirtualClock;
  let wanted: DesiredDataPlane;
  let ready: NetworkReadiness;

  beforeEach(() => {
    clock = new VirtualClock();
    wanted = desired([first], []);
    ready = new NetworkReadiness(
      clock,
      () => wanted,
      () => [],
    );
    ready.settle(wanted, names, bridges);
  });

  it('are returned in their current state once they are ready', async () => {
    assert.deepEqual(await ready.wait(first.id), {
      name: 'net',
      nameservers: ['10.60.1.12'],
      gateways: ['10.60.1.12/24', 'fd66::c/64'],
    });
  });

  it('must become ready again if they are asked for during their removal', async () => {
    const without = desired([], []);
    ready.keepOnly(without);
    const waiting = ready.wait(first.id);
    ready.settle(without, new Map(), new Set());
    ready.settle(wanted, new Map([[first.id, 'new']]), bridges);
    assert.equal((await waiting).name, 'new');
  });

  it('must become ready again after they are recreated, because this node’s DNS address has changed', async () => {
    const before = wanted;
    wanted = desired([again], []);
    const waiting = ready.wait(first.id);
    // Simulates a reconciliation of the previous state that finishes late.
    ready.settle(before, names, bridges);
    ready.settle(wanted, names, bridges);
    assert.deepEqual(await waiting, {
      name: 'net',
      nameservers: ['10.60.1.26'],
      gateways: ['10.60.1.26/24', 'fd66::1a/64'],
    });
  });

  it('stop being ready as soon as they are removed, even before the next reconciliation', async () => {
    wanted = desired([], []);
    const waiting = assert.rejects(ready.wait(first.id), (error) => isShoalError(error, 'unavailable'));
    await clock.run(20_000);
    await waiting;
  });
});
