import assert from 'node:assert/strict';
import {
  backupSettingsOf,
  checkBackupSettings,
  isBackupTarget,
  parseRetention,
} from '../../../proto/options/backup-options.ts';
import { checkBackupOptions } from '../../../proto/options/option-conflicts.ts';
import { readServiceOptions } from '../../../proto/options/service-options.ts';

describe('options for backups', () => {
  it('reads retention rules', () => {
    assert.deepEqual(['all', '5', 'last=3, daily=7'].map(parseRetention), [
      {},
      { last: 5 },
      { last: 3, daily: 7 },
    ]);
    for (const text of ['', '0', 'last=0', 'daily', 'days=3', 'last=1,last=2', '-1', 'last=1,'])
      assert.equal(parseRetention(text), undefined, text);
  });

  it('accepts S3 and absolute paths as targets, and nothing else', () => {
    const good = [
      '/mnt/my backups/',
      's3:s3.example.com/b',
      's3:http://10.0.0.1:8333/b/p',
      's3:https://[fd00::1]/b',
    ];
    const bad = [
      'mnt',
      '/',
      '/a/../b',
      's3:https://host',
      's3:https://k:s@host/b',
      'sftp:h:/b',
      'rclone:x:y',
      '/a\nb',
    ];
    assert.deepEqual([...good, ...bad].filter(isBackupTarget), good);
  });

  const set = { 'shoal.backup.target': '/mnt/', 'shoal.backup.secret': 'b' };
  const wrongSettings: [Record<string, string>, RegExp][] = [
    [{ 'shoal.backup.target': '/mnt' }, /set or removed together/],
    [{ 'shoal.backup': '@daily' }, /needs a target/],
    [{ ...set, 'shoal.backup': 'nightly' }, /five cron fields/],
    [{ ...set, 'shoal.backup.timezone': 'Mars' }, /must be a time zone name/],
    [{ ...set, 'shoal.backup.keep': 'none' }, /must be all, a number/],
  ];
  for (const [labels, message] of wrongSettings) {
    it(`refuses the cluster labels ${JSON.stringify(labels)}, and ignores them when they are already stored`, () => {
      assert.throws(() => checkBackupSettings(labels), message);
      assert.equal(backupSettingsOf(labels), undefined);
    });
  }

  it('reads the cluster’s labels', () => {
    assert.deepEqual(backupSettingsOf({ ...set, 'shoal.backup': '@daily', 'shoal.backup.keep': '2' }), {
      target: '/mnt',
      secret: 'b',
      schedule: { text: '@daily', timezone: 'UTC' },
      retention: { last: 2 },
    });
  });

  const wrongOptions: [Record<string, string>, RegExp][] = [
    [{ 'shoal.backup': 'true' }, /five cron fields/],
    [{ 'shoal.backup.max-pause': '0s' }, /must be a duration/],
    [{ 'shoal.backup.dump': ' ' }, /must be a shell command/],
    [{ 'shoal.backup.load': ' ' }, /must be a shell command that reads the dump/],
    [{ 'shoal.backup.dump': 'x', 'shoal.backup.mode': 'live' }, /mode has no effect with a dump command/],
    [{ 'shoal.backup.mode': 'live', 'shoal.backup.max-pause': '1s' }, /max-pause has no effect/],
    [{ 'shoal.backup.dump-of': '/db' }, /dump-of has no effect without a dump command/],
    [{ 'shoal.backup.timezone': 'UTC' }, /timezone has no effect without a schedule/],
  ];
  for (const [labels, message] of wrongOptions) {
    it(`refuses the service's labels ${JSON.stringify(labels)}`, () => {
      assert.throws(() => readServiceOptions(labels) && checkBackupOptions(labels), message);
    });
  }
});
