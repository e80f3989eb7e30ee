import assert from 'node:assert/strict';
import { readBackupCredentials } from '../../../proto/backup/backup-secret.ts';

const s3 = 's3:https://s3.example.com/bucket';
const read = (text: string, target = '/mnt') => readBackupCredentials('secret b', Buffer.from(text), target);

describe('the secret for backups', () => {
  it('provides restic’s variables, but does not give restic the key for cluster backups', () => {
    const text =
      '# keys\nRESTIC_PASSWORD=a=b\r\nSHOAL_BACKUP_KEY=k\nAWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=s/+\n';
    const environment = { RESTIC_PASSWORD: 'a=b', AWS_ACCESS_KEY_ID: 'id', AWS_SECRET_ACCESS_KEY: 's/+' };
    assert.deepEqual(read(text, s3), { access: { target: s3, environment }, clusterKey: 'k' });
  });

  const refused: [what: string, text: string, message: RegExp, target?: string][] = [
    ['no password', 'AWS_ACCESS_KEY_ID=hunter2', /lacks RESTIC_PASSWORD/],
    ['no keys for S3', 'RESTIC_PASSWORD=hunter2', /lacks AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY/, s3],
    ['a bare password', 'hunter2', /has a line, which is not supported/],
    ['a bare password in base64', 'hunter2==', /has a line, which is not supported/],
    ['a sentence', 'hunter2 is it', /is not a file of variables/],
    [
      'a command',
      'RESTIC_PASSWORD_COMMAND=hunter2',
      /the variable RESTIC_PASSWORD_COMMAND, which is not supported/,
    ],
    ['another variable', 'RESTIC_PASSWORD=a\nPATH=hunter2', /not supported/],
    ['an empty value', 'RESTIC_PASSWORD=', /no value for RESTIC_PASSWORD/],
    ['quotes', 'RESTIC_PASSWORD="hunter2"', /quotes/],
    ['a variable twice', 'RESTIC_PASSWORD=a\nRESTIC_PASSWORD=hunter2', /twice/],
    [
      'one value for both keys',
      'RESTIC_PASSWORD=hunter2\nSHOAL_BACKUP_KEY=hunter2',
      /a value that no other variable has/,
    ],
  ];
  for (const [what, text, message, target] of refused) {
    it(`is refused with ${what}, without quoting its content`, () => {
      assert.throws(
        () => read(text, target),
        (error: Error) => message.test(error.message) && !error.message.includes('hunter2'),
      );
    });
  }
});
