import assert from 'node:assert/strict';
import { LostConnections } from '../../../../agent/network/lost/lost-connections.ts';
import { socketFilters } from '../../../../agent/network/lost/sockets.ts';
import { silentLog } from '../../../../proto/runtime/runtime.ts';
import { TestBed } from '../../../manager/dispatcher/cluster.ts';

describe('the work for lost addresses', () => {
  let clock: TestBed['clock'];
  let lost: LostConnections;
  let calls: string[];
  let isFailing: boolean;

  beforeEach(() => {
    ({ clock } = new TestBed());
    calls = [];
    isFailing = false;
    lost = new LostConnections({ clock, log: silentLog }, async (list) => {
      calls.push(list.map(({ address }) => address).join());
      if (isFailing) throw new Error('the engine does not answer');
    });
  });

  async function follow(...addresses: string[]): Promise<void> {
    lost.follow(addresses.map((address) => ({ address })));
    await clock.run(1);
  }

  it('is done once each time that an address enters the list', async () => {
    for (const list of [['a'], ['a', 'b'], ['b'], ['a', 'b']]) await follow(...list);
    await clock.run(600_000);
    assert.deepEqual(calls, ['a', 'b', 'a']);
  });

  it('is repeated after a failure, but only for addresses that are still listed', async () => {
    isFailing = true;
    await follow('a', 'b');
    await clock.run(1_000);
    await follow('b');
    await follow();
    await clock.run(600_000);
    assert.deepEqual(calls, ['a,b', 'a,b', 'b']);
  });
});

describe('the sockets of lost addresses', () => {
  const doomed = { addresses: new Set(['10.1.0.5']), flows: [], locals: new Set(['10.1.0.9']) };

  it('don’t include a socket on another network, or one that has only data left to read', () => {
    const listing = [
      'ESTAB 0 0 10.1.0.200:1 10.1.0.5:80',
      'CLOSE-WAIT 70 0 10.1.0.9:2 10.1.0.5:80',
      'CLOSE-WAIT 0 70 10.1.0.9%eth0:3 10.1.0.5:80',
    ];
    assert.deepEqual(socketFilters(listing.join('\n'), doomed), ['( src 10.1.0.9:3 and dst 10.1.0.5:80 )']);
  });
});
