import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import {
  chooseSettings,
  readSettings,
  settingsFile,
  writeSettings,
} from '../../../../cli/daemon/directory/node-settings.ts';
import { ofInterface } from '../../../../cli/daemon/host-addresses.ts';
import { isShoalError } from '../../../../proto/runtime/errors.ts';

const flags = { listenAddress: '127.0.0.1:4000', advertiseAddress: undefined };

describe('a node’s settings', () => {
  let folder: string;

  beforeEach(() => {
    folder = mkdtempSync(join(tmpdir(), 'shoal-settings-'));
  });

  afterEach(() => rmSync(folder, { recursive: true, force: true }));

  it('are undefined without a file, and are read as they were written', async () => {
    assert.equal(await readSettings(folder), undefined);
    const settings = { listenAddress: '0.0.0.0:2377', advertiseAddress: '10.0.0.1:2377' };
    await writeSettings(folder, settings);
    assert.deepEqual(await readSettings(folder), settings);
  });

  it('are refused with the file’s name when the file is damaged', async () => {
    for (const text of [
      '',
      '{"listenAddress"',
      '{}',
      'null',
      '{"listenAddress":"","advertiseAddress":"10.0.0.1:1"}',
    ]) {
      writeFileSync(join(folder, settingsFile), text);
      await assert.rejects(
        () => readSettings(folder),
        (error) => isShoalError(error, 'corrupted') && error.message.includes(settingsFile),
      );
    }
  });

  it('come from the request, or else from the flags, and ignore the docker CLI’s default address', () => {
    const asked = (listen?: string, advertise?: string) => chooseSettings({ listen, advertise }, flags);
    assert.deepEqual(asked('0.0.0.0:2377'), {
      listenAddress: '127.0.0.1:4000',
      advertiseAddress: '127.0.0.1:4000',
    });
    assert.deepEqual(asked('127.0.0.1:5000', '10.0.0.1'), {
      listenAddress: '127.0.0.1:5000',
      advertiseAddress: '10.0.0.1:5000',
    });
    assert.equal(asked('127.0.0.1:5000', '10.0.0.1:6000').advertiseAddress, '10.0.0.1:6000');
    const flagged = { ...flags, advertiseAddress: '10.0.0.9:4001' };
    const byFlag = (listen?: string) => chooseSettings({ listen, advertise: undefined }, flagged);
    assert.equal(byFlag().advertiseAddress, '10.0.0.9:4001');
    assert.equal(byFlag('0.0.0.0:4500').advertiseAddress, '10.0.0.9:4500');
    assert.throws(
      () => asked('nonsense:port'),
      (error) => isShoalError(error, 'invalid-argument'),
    );
  });

  it('may name an interface instead of an address', () => {
    const asked = { listen: 'lo:5001', advertise: 'lo', dataPath: 'lo' };
    assert.deepEqual(chooseSettings(asked, flags), {
      listenAddress: '127.0.0.1:5001',
      advertiseAddress: '127.0.0.1:5001',
    });
    const interfaces = {
      eth0: [{ family: 'IPv4', address: '10.0.0.1' }],
      eth1: [],
      eth2: [
        { family: 'IPv4', address: '10.0.0.2' },
        { family: 'IPv4', address: '10.0.0.3' },
      ],
    } as unknown as Parameters<typeof ofInterface>[2];
    assert.equal(ofInterface('eth0:7', 'X', interfaces), '10.0.0.1:7');
    assert.equal(ofInterface('eth0.example', 'X', interfaces), 'eth0.example');
    assert.throws(() => ofInterface('eth1', 'X', interfaces), /interface eth1 has no IPv4 address/);
    assert.throws(() => ofInterface('eth2', 'X', interfaces), /several addresses \(10.0.0.2, 10.0.0.3\)/);
  });

  it('include the data path address when it differs from the advertised address', async () => {
    const asked = { listen: '127.0.0.1:5000', advertise: '10.0.0.1', dataPath: '10.9.0.1' };
    const settings = chooseSettings(asked, flags);
    assert.equal(settings.dataPathAddress, '10.9.0.1');
    await writeSettings(folder, settings);
    assert.deepEqual(await readSettings(folder), settings);
    assert.equal(chooseSettings({ ...asked, dataPath: '10.0.0.1' }, flags).dataPathAddress, undefined);
    assert.throws(
      () => chooseSettings({ ...asked, dataPath: 'nowhere' }, flags),
      /DataPathAddr "nowhere" is neither/,
    );
  });
});
