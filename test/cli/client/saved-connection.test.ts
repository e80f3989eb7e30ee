import assert from 'node:assert/strict';
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { saveContext, useContext } from '../../../cli/client/contexts.ts';
import { chooseHost, saveHost } from '../../../cli/client/saved-connection.ts';
import { defaultHost } from '../../../proto/engine/socket-paths.ts';
import { runProgram, runShoal } from '../clusters/daemon.ts';
import { StandInSsh, standInHost } from './stand-in-ssh.ts';

describe('the saved connection', function () {
  this.timeout(60_000);
  const { HOME, SHOAL_HOST = '' } = process.env;
  let home: string;
  beforeEach(() => {
    home = mkdtempSync(join(tmpdir(), 'shoal-home-'));
    Object.assign(process.env, { HOME: home, SHOAL_HOST: '' });
  });
  afterEach(() => {
    Object.assign(process.env, { HOME, SHOAL_HOST });
    rmSync(home, { recursive: true });
  });

  it('applies only without -H, SHOAL_HOST and a local socket', async () => {
    const local = `unix://${home}/shoal.sock`;
    assert.equal(chooseHost(undefined, local).text, local);
    await saveHost('ssh://saved');
    assert.equal(chooseHost(undefined, local).text, 'ssh://saved');
    assert.deepEqual(chooseHost('ssh://flag', local), { text: 'ssh://flag', origin: '' });
    process.env.SHOAL_HOST = 'ssh://variable';
    assert.deepEqual(chooseHost(undefined, local), { text: 'ssh://variable', origin: '' });
    process.env.SHOAL_HOST = '';
    writeFileSync(join(home, 'shoal.sock'), '');
    assert.deepEqual(chooseHost(undefined, local), { text: local, origin: '' });
  });

  it('names a file that it can’t read, and does not read it when a host is named', () => {
    mkdirSync(join(home, '.shoal/host'), { recursive: true });
    assert.throws(
      () => chooseHost(undefined, `unix://${home}/none`),
      /\.shoal\/host: EISDIR.*-H or SHOAL_HOST/,
    );
    assert.equal(chooseHost('ssh://flag').text, 'ssh://flag');
  });

  it('refuses a second line or a comment, which would become part of a socket’s path', async () => {
    for (const more of ['\nssh://other', ' # production']) {
      await saveHost(`unix:///a b.sock${more}`);
      assert.throws(() => chooseHost(undefined, `unix://${home}/none`), /\.shoal\/host must be one line/);
    }
    await saveHost('unix:///a b.sock');
    assert.equal(chooseHost(undefined, `unix://${home}/none`).text, 'unix:///a b.sock');
  });

  it('comes before the local socket only while the user has selected its context', async () => {
    writeFileSync(join(home, 'local.sock'), '');
    const chosen = () => chooseHost(undefined, `unix://${home}/local.sock`).text;
    const use = (name: string) => runShoal(['context', 'use', name], { env: { HOME: home } });
    const prod = { name: 'prod', clusterId: 'id1', managers: ['ssh://m1'] };
    await saveContext(prod);
    await useContext('prod');
    assert.match(chosen(), /local\.sock/);
    assert.equal((await use('prod')).stderr, '');
    assert.equal(chosen(), 'ssh://m1');
    await saveContext({ ...prod, managers: ['ssh://m2'] });
    assert.equal(chosen(), 'ssh://m2');
    await saveHost('ssh://other');
    assert.match(chosen(), /local\.sock/);
    await use('prod');
    await use('default');
    assert.match(chosen(), /local\.sock/);
  });

  describe('on a machine without a daemon', () => {
    before(function () {
      if (existsSync(defaultHost.replace('unix://', ''))) this.skip();
    });
    const environment = () => ({ HOME: home, PATH: new StandInSsh(home, join(home, 'remote.sock')).path });

    it('serves commands and completion, unless the line names a host', async () => {
      const daemon = createServer((_, response) => response.end('[{"ID":"id1","Spec":{"Name":"word"}}]'));
      await new Promise<void>((resolve) => daemon.listen(join(home, 'remote.sock'), resolve));
      try {
        await saveHost(standInHost);
        const env = environment();
        const out = async (...words: string[]) => (await runShoal(words, { env })).stdout.trim();
        assert.equal(await out('secret', 'ls', '-q'), 'id1');
        assert.equal(await out('__complete', '--', 'secret', 'rm', ''), 'word');
        const other = `unix://${home}/other.sock`;
        for (const flag of [['-H', other], [`-H${other}`], [`--host=${other}`]])
          assert.equal(await out('__complete', '--', ...flag, 'secret', 'rm', ''), '', flag[0]);
      } finally {
        daemon.close().closeAllConnections();
      }
    });

    for (const [host, reason] of [
      ['ssh://root@unknown', /at root@unknown: ssh: no route to host/],
      ['tcp://127.0.0.1:1', /needs client certificates/],
      ['manager1', /"manager1" is not a host/],
    ] as const) {
      it(`says where ${host} came from when it fails`, async () => {
        await saveHost(host);
        const { stderr } = await runShoal(['node', 'ls'], { env: environment() });
        assert.match(stderr, reason);
        assert.match(stderr, new RegExp(`saved connection in ${home}/.shoal/host.* -H .*SHOAL_HOST`));
      });
    }

    it('is ignored by the relay that ssh starts', async () => {
      await saveHost(`unix://${home}/remote.sock`);
      const { stderr } = await runProgram('shoal', ['__connect'], { env: environment() });
      assert.match(stderr, /cannot connect to the Shoal daemon at \/run\/shoal\/shoal\.sock/);
    });
  });
});
