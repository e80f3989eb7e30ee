import assert from 'node:assert/strict';
import { type LogFlags, taskDefaultsOf } from '../../../cli/flags/log-flags.ts';
import type { SwarmSpec } from '../../../proto/objects/objects.ts';

describe('swarm update: --log-driver and --log-opt', () => {
  const LogDriver = { Name: 'json-file', Options: { tag: 'a' } };
  const driverWith = (flags: LogFlags) =>
    taskDefaultsOf({ TaskDefaults: { LogDriver } } as unknown as SwarmSpec, flags).LogDriver;

  it('keeps the options unless a driver is named', () => {
    assert.deepEqual(driverWith({}), LogDriver);
    assert.deepEqual(driverWith({ logOpt: ['max-size=1.5g'] })?.Options, { tag: 'a', 'max-size': '1.5g' });
    assert.deepEqual(driverWith({ logDriver: 'local' }), { Name: 'local', Options: {} });
  });

  it('refuses options without a driver, and sizes that engines refuse', () => {
    assert.throws(() => driverWith({ logDriver: '', logOpt: ['tag=b'] }), /add --log-driver json-file/);
    for (const size of ['', '0', '0m', 'off', '-2', '5x'])
      assert.throws(() => driverWith({ logOpt: [`max-size=${size}`] }), /write a size such as 50m/, size);
  });
});
