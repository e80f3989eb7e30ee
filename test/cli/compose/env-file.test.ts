/** Tests that `shoal stack` reads `--env-file` as Compose does, and warns where `compose up` would act differently. */
// biome-ignore-all lint/suspicious/noTemplateCurlyInString: these are variables of compose files
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parse } from 'yaml';
import { runShoal } from '../clusters/daemon.ts';
import { composeProgram, needsCompose } from './plugin.ts';

describe('shoal stack with a Compose project', () => {
  let folder: string;
  beforeEach(() => {
    folder = mkdtempSync(join(tmpdir(), 'shoal-env-file-'));
  });
  afterEach(() => rmSync(folder, { recursive: true }));

  function file(name: string, content: string): string {
    writeFileSync(join(folder, name), content);
    return join(folder, name);
  }

  function config(services: object, flags: string[] = [], env: Record<string, string> = {}) {
    const path = file('compose.yaml', JSON.stringify({ services }));
    return runShoal(['stack', 'config', '-c', path, ...flags], { env });
  }

  describe('--env-file', () => {
    needsCompose();

    it('gives each variable the value that Compose gives it', async () => {
      const lines = [
        ...['# comment', 'V1=plain', 'export V2 = spaced  ', 'V3=pa#ss # comment', 'V4="a # b" # comment'],
        ...["V5='$V1 \\n it\\'s'", 'V6="$V1\\n\\"\\$V1\\\\"', 'V7=${V1}-${NONE:-default}', 'V8=5$ $$V1 $1'],
        ...['V9="two\nlines"', 'V10=', 'V11: colon', 'V12=file', 'V13=$V12', 'V14=first', 'V15', 'V16=a=b\r'],
      ];
      const flags = [lines.join('\n'), 'V14=second $V1'].flatMap((text, at) => [
        '--env-file',
        file(`${at}.env`, text),
      ]);
      const names = Array.from({ length: 16 }, (_, at) => `V${at + 1}`);
      const environment = Object.fromEntries(names.map((name) => [name, `\${${name}-unset}`]));
      const ours = await config({ web: { image: 'web', environment } }, flags, { V12: 'shell' });
      const theirs = execFileSync(composeProgram, ['-p', 'test', ...flags, 'config'], {
        cwd: folder,
        env: { V12: 'shell' },
      });
      assert.equal(ours.stderr, '');
      assert.deepEqual(
        parse(ours.stdout).services.web.environment,
        parse(String(theirs)).services.web.environment,
      );
    });

    it('warns of a value that a dollar sign cuts, without quoting it', async () => {
      const path = file('cut.env', 'A=1\nPASSWORD=red$hunter2\n');
      const { status, stderr } = await config({ web: { image: 'web' } }, ['--env-file', path]);
      assert.equal(status, 0);
      assert.match(stderr, /cut.env:2: the value of PASSWORD has a variable that is not set.*single quotes/);
      assert.doesNotMatch(stderr, /hunter2/);
    });

    it('reports the number of an invalid line without quoting the line', async () => {
      const path = file('bad.env', 'A=1\nPASSWORD="hunter2\n');
      const { status, stderr } = await config({ web: { image: 'web' } }, ['--env-file', path]);
      assert.deepEqual([status, stderr], [1, `Error: ${path}:2: write NAME=value, and close every quote\n`]);
    });
  });

  it('warns that .env is not read and names the variables that are affected, even when the deploy fails', async () => {
    const path = file('.env', 'DB_PASS=hunter2\nUPLOADS=/srv\nPASSED=1\nUNUSED=1\nEXPORTED=1\n');
    const environment = ['A=${DB_PASS:-changeme}', 'PASSED', 'B=$EXPORTED $$UNUSED'];
    const services = { db: { image: 'db', environment, volumes: ['${UPLOADS}:/data'] } };
    const { status, stderr } = await config(services, [], { EXPORTED: '2' });
    assert.equal(status, 1);
    assert.equal(
      stderr.split('\n')[0],
      `${path} is not read, so its values of DB_PASS, UPLOADS, PASSED are not used: add --env-file ${path}, or use \`shoal compose up\``,
    );
    assert.equal((await config(services, ['--env-file', path])).stderr, '');
  });

  it('warns only about features that Compose would handle differently', async () => {
    const completed = { condition: 'service_completed_successfully' };
    const { stderr } = await config({
      db: { image: 'db', container_name: 'shop-db', restart: 'always', expose: [5432] },
      sealed: { image: 'db', container_name: 'sealed', network_mode: 'host' },
      migrate: { image: 'db', restart: 'no' },
      seed: { image: 'db', restart: 'on-failure' },
      app: { image: 'app', depends_on: { migrate: completed, seed: completed } },
    });
    const lines = stderr.trim().split('\n');
    assert.deepEqual(
      lines.map((line) => line.split(': ')[1]),
      [
        'services.db.container_name',
        'services.sealed.network_mode',
        'services.migrate.restart',
        'services.app.depends_on.migrate',
      ],
    );
    for (const line of lines) assert.match(line, /`shoal compose up`/);
  });
});
