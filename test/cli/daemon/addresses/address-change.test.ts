import assert from 'node:assert/strict';
import { absentAddressWarning, settingsAtStart } from '../../../../cli/daemon/addresses/address-change.ts';
import { chooseSettings } from '../../../../cli/daemon/directory/node-settings.ts';
import { sourceAddressTowards } from '../../../../cli/daemon/host-addresses.ts';

const [any, old, fresh, outside] = ['0.0.0.0:2377', '10.0.0.1:2377', '10.0.0.2:2377', '203.0.113.1:2377'];
/** In this test, the host has only its new address, 10.0.0.2. */
const isAbsent = (host: string): boolean => host !== '10.0.0.2';

describe('the addresses of a node at its start', () => {
  // Each row has a title, the stored listen and advertise addresses, the previous and current advertise flag, and the expected addresses.
  for (const [title, listenAddress, advertiseAddress, before, advertiseFlag, expected] of [
    ['stay without a flag', any, old, '', '', [any, old]],
    ['stay when the flag was removed', any, old, '10.0.0.1', '', [any, old]],
    [
      'stay when init had overridden the unchanged flag',
      any,
      outside,
      '10.0.0.2',
      '10.0.0.2',
      [any, outside],
    ],
    ['stay if the flag was not recorded', any, outside, undefined, '10.0.0.2', [any, outside]],
    ['follow a new flag', any, old, '', '10.0.0.2', [any, fresh]],
    [
      'follow a changed flag, with a listener on the old address',
      old,
      old,
      '10.0.0.1',
      '10.0.0.2',
      [fresh, fresh],
    ],
    [
      'listen as --listen-addr says when the new address is forwarded',
      old,
      old,
      '',
      '203.0.113.1',
      [any, outside],
    ],
    ['keep their port', '0.0.0.0:4000', '10.0.0.1:4000', '', '10.0.0.2', ['0.0.0.0:4000', '10.0.0.2:4000']],
    ['follow a new port', any, fresh, '', '10.0.0.2:4000', ['0.0.0.0:4000', '10.0.0.2:4000']],
    [
      'keep a listener behind a port forwarding',
      fresh,
      '203.0.113.9:80',
      '',
      '203.0.113.1',
      [fresh, '203.0.113.1:80'],
    ],
  ] as const) {
    it(title, () => {
      const stored = {
        listenAddress,
        advertiseAddress,
        ...(before !== undefined && { advertiseFlag: before }),
      };
      assert.deepEqual(settingsAtStart(stored, { advertiseFlag, listenFlag: any, isAbsent }), {
        listenAddress: expected[0],
        advertiseAddress: expected[1],
        advertiseFlag,
      });
    });
  }

  it('cause a warning that names the setting to change when the host lacks the advertised address', () => {
    const warning = (advertiseAddress: string, advertiseFlag: string) =>
      absentAddressWarning(
        { listenAddress: any, advertiseAddress, advertiseFlag },
        isAbsent,
        '/data/node.json',
      );
    assert.equal(warning(fresh, ''), undefined);
    assert.match(warning(old, '10.0.0.1')!.Cause, /advertises 10\.0\.0\.1, /);
    assert.match(warning(old, '10.0.0.1')!.Remedies[0]!, / set "advertise-addr"/);
    assert.match(warning(old, '10.0.0.2')!.Remedies[0]!, /write the new address into \/data\/node\.json/);
  });
});

describe('the address that a joining node advertises', () => {
  for (const [title, listen, advertise, flag, expected] of [
    ['is the one towards the manager', undefined, undefined, undefined, fresh],
    ['is the one that it listens on', old, undefined, undefined, old],
    ['is that of the command', undefined, '203.0.113.1', undefined, outside],
    ['is that of the daemon’s flag', undefined, undefined, '203.0.113.1', outside],
  ] as const) {
    it(title, () => {
      const asked = { listen, advertise, sourceAddress: '10.0.0.2' };
      assert.equal(
        chooseSettings(asked, { listenAddress: any, advertiseAddress: flag }).advertiseAddress,
        expected,
      );
    });
  }

  it('is not taken from the route to a manager on loopback', async () => {
    assert.equal(await sourceAddressTowards(['127.0.0.1:2377', '[::1]:2377']), undefined);
  });
});
