/** Tests deploys of one project from several checkouts, with the real Compose and git, and with simulated containers. */
// biome-ignore-all lint/suspicious/noTemplateCurlyInString: these are variables of compose files
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { remoteName } from '../../../cli/client/git.ts';
import { runWarm } from '../../warm-client/warm-client.ts';
import { TestDaemon } from '../clusters/daemon.ts';
import { composeFolder, needsCompose } from './plugin.ts';
import { ProjectFolder } from './project-folder.ts';

describe('a project that several people deploy', function () {
  this.timeout(180_000);
  needsCompose();
  let daemon: TestDaemon;
  const folders: ProjectFolder[] = [];

  before(async () => {
    daemon = await TestDaemon.start('node-1');
    await daemon.out('swarm', 'init');
  });
  after(async () => {
    for (const folder of folders) folder.remove();
    await daemon?.destroy();
  });

  function checkout(name: string, files: ConstructorParameters<typeof ProjectFolder>[1]) {
    const folder = new ProjectFolder(name, files);
    folders.push(folder);
    const call = async (line: string, variables = {}) => {
      const args = ['-H', `unix://${daemon.socket}`, ...line.split(' ')];
      const env = { PATH: `${composeFolder}:/usr/bin`, NO_COLOR: '1', ...variables };
      const { status, stdout, stderr } = await runWarm({ args, cwd: folder.path, env }, 120_000);
      return { status, text: stdout + stderr };
    };
    const ends = (expected: number) => async (line: string, variables?: object) => {
      const { status, text } = await call(line, variables);
      assert.equal(status, expected, `${line}: ${text}`);
      return text;
    };
    const git = (...words: string[]) =>
      execFileSync('git', ['-c', 'user.name=Ann', '-c', 'user.email=ann@example.com', ...words], {
        cwd: folder.path,
        encoding: 'utf8',
      }).trim();
    const commit = (remote: string, subject: string) => {
      git('init', '-q', '-b', 'main');
      git('remote', 'add', 'origin', remote);
      git('add', '.');
      git('commit', '-q', '-m', subject);
      return git('rev-parse', 'HEAD').slice(0, 7);
    };
    return { folder, succeeds: ends(0), fails: ends(1), commit };
  }

  const specOf = (name: string) => daemon.out('service', 'inspect', '--format', '{{json .Spec}}', name);

  it('up stops for variables that are no longer set, and prints each change without secret values', async () => {
    const web = {
      image: 'web',
      command: ['serve', '--key=${KEY:-none}'],
      environment: ['MAIL=${MAIL:-localhost}', 'TOKEN'],
      deploy: { replicas: '${COUNT:-1}' },
    };
    const file = { services: { web, db: { image: 'db' } } };
    const env = 'MAIL=smtp.example\nCOUNT=2\nTOKEN=hunter2\nKEY=hunter3\nUNUSED=1';
    await checkout('mail', { 'compose.yaml': file, '.env': env }).succeeds('compose up -d');
    const before = await specOf('mail_web');
    const other = checkout('mail', { 'compose.yaml': file, '.env': 'KEY=hunter4' });
    await other.succeeds('compose up -d --yes db');
    assert.match(await other.fails('compose up -d'), /not set now: COUNT, MAIL, TOKEN\. .* --yes/);
    assert.equal(await specOf('mail_web'), before);
    const printed = await other.succeeds('compose up -d --yes');
    assert.match(printed, /^Updating service mail_web\n {4}\S/m);
    for (const line of [/Env: ~MAIL .TOKEN/, /Replicas: 2 → 1/, /Args: \(hidden\)/])
      assert.match(printed, line);
    assert.doesNotMatch(printed, /hunter|smtp/);
    assert.match(await other.succeeds('compose up -d'), /Nothing to change/);
  });

  it('run stops for a variable that is no longer set, but only if it would create a dependency', async () => {
    const services = {
      db: { image: 'db', environment: ['PASSWORD=${PASSWORD:-}'] },
      tool: { image: 'job:exit-0', profiles: ['tools'], depends_on: ['db'] },
    };
    const { succeeds, fails } = checkout('blank', { 'compose.yaml': { services } });
    await succeeds('compose up -d', { PASSWORD: 'real' });
    // On a simulated engine, a run ends when it comes to its container.
    assert.match(await fails('compose run -T tool'), /no real containers/);
    await daemon.out('service', 'rm', 'blank_db');
    assert.match(await fails('compose run -T tool'), /not set now: PASSWORD\. .* --yes/);
    await assert.rejects(specOf('blank_db'));
    assert.match(await fails('compose run -T --yes tool'), /Creating service blank_db/);
    assert.match(await fails('compose up -d'), /not set now: PASSWORD\./);
    await succeeds('compose build');
  });

  it('up finds the variables although the path of an extended file has one', async () => {
    const web = { extends: { file: '${BASE:-base}.yaml', service: 'web' }, user: '${OWNER:-1}' };
    const files = {
      'compose.yaml': { services: { web } },
      'base.yaml': { services: { web: { image: 'web' } } },
    };
    const { succeeds } = checkout('extended', files);
    await succeeds('compose up -d', { OWNER: '5' });
    assert.match(await succeeds('compose up --dry-run'), /not set now: OWNER\./);
  });

  it('stack deploy stops for a .env that it does not read, unless the stack does without it', async () => {
    const fileWith = (...more: string[]) => ({
      services: {
        db: { image: 'db', environment: ['PASSWORD=${PASSWORD:-postgres}', ...more] },
        sandbox: { image: 'web', network_mode: 'none' },
      },
    });
    const { folder, succeeds, fails } = checkout('envs', {
      'stack.yml': fileWith(),
      '.env': 'PASSWORD=real',
    });
    const deploy = 'stack deploy -d -c stack.yml';
    assert.match(await fails(`${deploy} envs`), /Error: .*PASSWORD: add --env-file .*\.env, or add --yes/);
    await succeeds(`${deploy} --env-file .env envs`);
    assert.match(await specOf('envs_sandbox'), /"Networks":\[\{"Target":"none"\}\]/);
    await fails(`${deploy} envs`);
    folder.write('.env', '');
    assert.match(await fails(`${deploy} envs`), /not set now: PASSWORD\./);
    assert.match(await specOf('envs_db'), /PASSWORD=real/);
    assert.match(await succeeds(`${deploy} --yes envs`), /^ {4}ContainerSpec\.Env: ~PASSWORD/m);

    folder.write('.env', 'PASSWORD=real\nKEY=real');
    folder.write('stack.yml', fileWith('RELEASE=2'));
    await succeeds(`${deploy} envs`);
    folder.write('stack.yml', fileWith('KEY=${KEY:-none}'));
    assert.match(await fails(`${deploy} envs`), /Error: .* values of KEY:/);
  });

  it('a deploy that changes nothing still records its variables', async () => {
    const { succeeds, fails } = checkout('same', {
      'stack.yml': { services: { web: { image: 'web:${TAG:-1}' } } },
    });
    const deploy = 'stack deploy -d -c stack.yml same';
    await succeeds(deploy, { TAG: '1' });
    await fails(deploy);
    for (const line of [`${deploy} --yes`, deploy]) assert.match(await succeeds(line), /Nothing to change/);
  });

  it('a route with a password outlasts deploys of the whole project and of other services', async () => {
    const web = { image: 'web', scale: 0, labels: { 'shoal.route': 'shop.example=80' } };
    const { folder, succeeds } = checkout('guarded', {
      'compose.yaml': { services: { web, db: { image: 'db' } } },
      staff: `ann:$2y$05$${'a'.repeat(53)}\n`,
    });
    await succeeds('compose up -d');
    await daemon.out('secret', 'create', 'staff', join(folder.path, 'staff'));
    await daemon.out(
      'service',
      'update',
      '-d',
      '--route-add',
      'shop.example/admin=80 passwords=staff',
      'guarded_web',
    );
    await daemon.out('service', 'stop', 'guarded_web');
    for (const words of ['--force-recreate db', '--no-recreate']) await succeeds(`compose up -d ${words}`);
    assert.match(await succeeds('compose up -d'), /Nothing to change/);
    assert.match(await specOf('guarded_web'), /shop\.example\/admin=80 passwords=staff/);
  });

  it('the number of --volume-copies stays until the flag or the files give another', async () => {
    const fileWith = (ofService = {}, ofVolume = {}) => ({
      services: { db: { image: 'db', scale: 0, volumes: ['data:/data'], deploy: { labels: ofService } } },
      volumes: { data: { labels: ofVolume } },
    });
    const { folder, succeeds } = checkout('copied', {});
    const label = 'shoal.volume.copies';
    const copiesAfter = async (file: object, flags = '') => {
      folder.write('compose.yaml', file);
      await succeeds(`compose up -d${flags}`);
      return JSON.parse(await specOf('copied_db')).Labels[label];
    };
    assert.equal(await copiesAfter(fileWith(), ' --volume-copies 2'), '2');
    assert.match(await succeeds('compose up -d'), /Nothing to change/);
    assert.equal(await copiesAfter(fileWith(), ' --volume-copies 1'), '1');
    assert.equal(await copiesAfter(fileWith({ [label]: '1' }), ' --volume-copies 1'), '1');
    assert.equal(await copiesAfter(fileWith()), undefined);
    await copiesAfter(fileWith(), ' --volume-copies 2');
    assert.equal(await copiesAfter(fileWith()), '2');
    assert.equal(await copiesAfter(fileWith({}, { [label]: '1' })), undefined);
  });

  it('the history and ls show the commit, and another repository needs -p', async () => {
    const fileWith = (image: string) => ({ 'compose.yaml': { services: { db: { image } } } });
    const shop = checkout('docker', fileWith('db:1'));
    const commit = shop.commit('https://ci:t0ken@git.example/acme/shop.git', 'Add the database');
    await shop.succeeds('compose up -d');
    const wiki = checkout('docker', fileWith('wiki:1'));
    wiki.commit('git@git.example:acme/wiki.git', 'Start');
    for (const line of ['up -d', 'run db', 'down', 'stop', 'restart', 'kill'])
      assert.match(
        await wiki.fails(`compose ${line}`),
        /deployed from git\.example\/acme\/shop, .* -p docker/,
      );
    await checkout('docker', fileWith('db:2')).succeeds('compose up -d --message urgent');
    const clone = checkout('docker', fileWith('db:2'));
    const later = clone.commit('git@git.example:acme/shop', 'Upgrade');
    clone.folder.write('compose.yaml', fileWith('db:3')['compose.yaml']);
    await clone.succeeds('compose up -d');
    await daemon.out('stack', 'rollback', '-d', '--to', '1', 'docker');
    const first = `${commit} (main) Add the database`;
    const origins = await daemon.out('stack', 'history', '--format', '{{.Origin}}', 'docker');
    assert.deepEqual(origins.split('\n'), [first, `${later} (main, dirty) Upgrade`, 'urgent', first]);
    assert.ok((await shop.succeeds('compose ls -a')).includes(first));
    await wiki.succeeds('compose -p docker up -d');
    assert.match(await shop.fails('compose up -d'), /deployed from git\.example\/acme\/wiki/);
    await wiki.succeeds('compose down');
    assert.match(await shop.fails('compose up -d'), /deployed from git\.example\/acme\/wiki/);
    assert.doesNotMatch(await daemon.out('stack', 'ls'), /docker/);
    assert.match(
      await wiki.fails(`compose up -d -m ${'x'.repeat(1001)}`),
      /Message must be within the limit/,
    );
  });
});

describe('the name of a git remote', () => {
  it('is the same for ssh and https, and has no token', () => {
    const forms = {
      'github.com/acme/shop': [
        'git@github.com:Acme/shop.git',
        'ssh://git@ssh.github.com:443/acme/shop',
        'https://user:to/k@n@github.com/acme/shop.git/',
        'https://github.com/acme/shop?token=1',
      ],
      'dev.azure.com/acme/web/shop': [
        'git@ssh.dev.azure.com:v3/acme/web/shop',
        'https://acme@dev.azure.com/acme/web/_git/shop',
      ],
    };
    for (const [name, urls] of Object.entries(forms))
      for (const url of urls) assert.equal(remoteName(url), name, url);
  });

  it('is unknown for a path or a helper program', () => {
    for (const url of ['/srv/shop.git', '../shop', 'file:///srv/shop', 'C:/shop', 'ext::fetch'])
      assert.equal(remoteName(url), undefined, url);
  });
});
