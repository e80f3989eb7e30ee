import assert from 'node:assert/strict';
import { overlayEngineNetwork, withoutFreeAddresses } from '../../../../agent/network/bridge/bridge-plan.ts';
import { network } from '../desired-objects.ts';

describe('the engine’s network for an overlay', () => {
  const request = overlayEngineNetwork(network(4097, { subnets: ['10.60.1.0/24', 'fd00::/64'] }), []);
  const rangesOn = (version: string) =>
    withoutFreeAddresses(request, version).subnets.map(({ ipRange }) => ipRange);

  it('has no IPv4 address that the engine can choose', () => {
    assert.deepEqual(rangesOn('28.5.2'), ['10.60.1.0/32', undefined]);
  });

  it('has no range on the engine that would then refuse the addresses of tasks', () => {
    assert.deepEqual(rangesOn('25.0.0'), [undefined, undefined]);
  });
});
