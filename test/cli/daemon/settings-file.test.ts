import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { readFlags } from '../../../cli/daemon/daemon-flags.ts';

describe('shoald: the settings file', () => {
  let folder: string;
  before(() => {
    folder = mkdtempSync(join(tmpdir(), 'shoal-settings-'));
  });
  after(() => rmSync(folder, { recursive: true }));

  const read = (settings: unknown, ...words: string[]) => {
    const path = join(folder, 'shoald.json');
    writeFileSync(path, typeof settings === 'string' ? settings : JSON.stringify(settings));
    return readFlags(['--config-file', path, ...words]);
  };

  it('accepts the same settings as the flags, and a command line flag takes precedence', () => {
    const settings = { 'log-level': 'warn', host: ['unix:///a', 'unix:///b'], 'metrics-addr': '' };
    const flags = read(settings, '--log-level', 'error');
    assert.equal(flags.logLevel, 'error');
    assert.deepEqual(flags.host, ['unix:///a', 'unix:///b']);
    assert.equal(flags.metricsAddr, '');
    assert.equal(flags.dataDir, '/var/lib/shoal');
    assert.deepEqual(read(settings, '--host', 'unix:///c').host, ['unix:///c']);
  });

  it('says where dockerd’s proxy settings belong, without printing their values', () => {
    const url = 'http://user:secret@proxy.invalid';
    const refusal = { name: 'UsageError', message: /^(?!.*secret).*set the proxy for dockerd/ };
    assert.throws(() => read({ proxies: { 'http-proxy': url } }), refusal);
    assert.throws(() => read({ 'https-proxy': url }), refusal);
    assert.throws(() => read({}, `--http-proxy=${url}`), refusal);
    assert.throws(() => read({}, '--no-proxy', 'h1'), refusal);
  });

  it('names the file and the key of an invalid setting', () => {
    for (const [settings, message] of [
      [
        { 'log-levle': 'warn' },
        /shoald\.json: "log-levle" is not a setting of shoald; the settings are data-dir, /,
      ],
      [{ 'log-level': 'loud' }, /shoald\.json: option '--log-level <level>' argument 'loud' is invalid/],
      [{ name: { a: 1 } }, /shoald\.json: "name" must be a string/],
      [{ engine: 'tcp://x' }, /--engine "tcp:\/\/x"/],
      ['{"name": ', /shoald\.json is not valid JSON/],
      [[], /shoald\.json must contain one object/],
    ] as const) {
      assert.throws(() => read(settings), { name: 'UsageError', message });
    }
    assert.throws(() => readFlags(['--config-file', '/nowhere.json']), { message: /can't be read/ });
  });
});
