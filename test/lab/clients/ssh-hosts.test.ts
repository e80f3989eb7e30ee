/** Tests the client with OpenSSH's client and server, real login shells, and a daemon with simulated containers. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, chmodSync, chownSync, existsSync, utimesSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { promisify } from 'node:util';
import type { ApiClient } from '../../../cli/client/api-client.ts';
import { findSharedLogin } from '../../../cli/client/shared-login.ts';
import { sshWords } from '../../../cli/client/ssh-connection.ts';
import { clientFor } from '../../../cli/client/target.ts';
import { freePort, runShoal, TestDaemon } from '../../cli/clusters/daemon.ts';
import { writeFiles } from '../../cli/compose/project-folder.ts';
import { speedLimit } from '../../speed.ts';
import { labMissing } from '../lab.ts';
import { safety } from '../safety.ts';
import { SshServer, socketGroup } from './ssh-server.ts';

describe('the client over a real ssh', function () {
  this.timeout(180_000);
  const { PATH } = process.env;
  let daemon: TestDaemon;
  let frozen: TestDaemon;
  let server: SshServer;
  const servers: SshServer[] = [];

  async function newServer(): Promise<SshServer> {
    servers.push(await SshServer.start(daemon.socket));
    return servers.at(-1)!;
  }
  const shoal = (line: string, { environment } = server) => runShoal(line.split(' '), { env: environment });
  async function assertWorks(what: string): Promise<void> {
    const { stdout, stderr } = await shoal('-H ssh://host node ls --format {{.Hostname}}');
    assert.deepEqual([stdout, stderr], ['n1\n', ''], what);
  }
  const sharing = ({ home }: SshServer) => ['ControlMaster auto', `ControlPath ${home}/shared`];
  /** Logs in as the user would, and leaves the connection open for later sessions. */
  async function shareConnection(one: SshServer): Promise<void> {
    one.configure(...sharing(one), 'ControlPersist 5m');
    await promisify(execFile)(join(one.home, 'client/ssh'), ['host', 'true']);
  }
  function clientAt(one: SshServer): ApiClient {
    process.env.PATH = one.environment.PATH;
    return clientFor('ssh://host');
  }

  before(async function () {
    if (labMissing() || !existsSync('/usr/bin/ssh')) this.skip();
    daemon = await TestDaemon.start('n1');
    await daemon.out('swarm', 'init');
    chownSync(daemon.socket, 0, socketGroup);
    chmodSync(daemon.socket, 0o660);
  });
  beforeEach(async () => {
    server = await newServer();
  });
  afterEach(() => {
    process.env.PATH = PATH;
  });
  after(async () => {
    for (const one of servers) one.close();
    await Promise.all([daemon?.destroy(), frozen?.destroy()]);
  });

  it('works with each login shell, whatever its start-up files print or set', async () => {
    const bourne = 'printf "Welcome, HTTP user"; export PATH=/nowhere SHOAL_HOST=ssh://elsewhere\n';
    writeFiles(server.home, {
      '.bashrc': bourne,
      '.zshenv': bourne,
      '.cshrc': 'echo Welcome; setenv PATH /nowhere\n',
      '.config/fish/config.fish': 'echo Welcome; set -x PATH /nowhere\n',
    });
    for (const shell of ['bash', 'zsh', 'tcsh', 'fish']
      .map((name) => `/usr/bin/${name}`)
      .filter(existsSync)) {
      server.setUser({ shell });
      // A shared login would keep the previous shell.
      server.configure(`SetEnv LC_TEST=${shell}`);
      await assertWorks(shell);
    }
  });

  it('works with settings for interactive logins and tunnels, through a jump host, and with a key that may run only the relay', async () => {
    const taken = `LocalForward 127.0.0.1:${server.port} 127.0.0.1:${server.port}`;
    server.configure(
      'RequestTTY force',
      'RemoteCommand tmux new -A',
      'SessionType none',
      'StdinNull yes',
      'ForkAfterAuthentication yes',
      taken,
      'ExitOnForwardFailure yes',
      'ProxyJump jump',
    );
    await assertWorks('settings');
    assert.equal(server.logins, 2);
    forceCommand('shoal __connect');
    await assertWorks('forced command');
  });

  function forceCommand(command: string): void {
    server.configure();
    appendFileSync(join(server.home, 'sshd_config'), `ForceCommand ${command}\n`);
  }

  it('shows what a host says that refuses the user, and then leaves the host alone', async () => {
    forceCommand('echo Please login as ubuntu; exit 142');
    const client = clientAt(server);
    for (let attempt = 0; attempt < 6; attempt++)
      await assert.rejects(client.get('/nodes'), {
        code: 'unavailable',
        message: /host: Please login as ubuntu$/,
      });
    assert.equal(server.logins, 1);
  });

  it('says so if the host has no Shoal', async () => {
    forceCommand('/bin/sh -c "PATH=/nowhere; exec shoal"');
    assert.match((await shoal('-H ssh://host node ls')).stderr, /Shoal is not installed there/);
  });

  for (const owner of ['the client', 'the user'])
    it(`names the remedy for EACCES, and gets past a login of ${owner} that lacks the new group`, async () => {
      server.setUser({ isInGroup: false });
      if (owner === 'the user') await shareConnection(server);
      const { stderr } = await shoal('-H ssh://host node ls');
      assert.match(stderr, /EACCES.*amounts to root.*ssh -t host 'sudo usermod -aG docker \$USER'\n$/);
      server.setUser();
      await assertWorks('after usermod');
    });

  it('shares a login between commands, until it is old or silent, or the settings or the key change', async () => {
    appendFileSync(join(server.home, 'sshd_config'), 'MaxSessions 2\nDisableForwarding yes\n');
    async function assertLogins(count: number, what: string): Promise<void> {
      await assertWorks(what);
      assert.equal(server.logins, count, what);
    }
    await assertLogins(1, 'the first command');
    await assertLogins(1, 'the second command');
    process.env.PATH = server.environment.PATH;
    const { socket } = (await findSharedLogin(sshWords({ destination: 'host', port: undefined })))!;
    utimesSync(socket, 0, 0);
    await assertLogins(2, 'an old login');
    server.silenceConnections();
    await assertLogins(3, 'a silent login');
    await assertLogins(3, 'its replacement');
    server.configure('Compression yes');
    await assertLogins(4, 'other settings');
    server.newKey('key');
    await assertLogins(5, 'another key');
  });

  it('keeps other streams open when the first session of a shared connection ends', async () => {
    server.configure(...sharing(server));
    const client = clientAt(server);
    const first = await client.open('GET', '/events');
    const second = await clientAt(server).open('GET', '/events');
    first.destroy();
    await client.post('/networks/create', { Name: 'later', Driver: 'overlay' });
    assert.match(String((await once(second, 'data'))[0]), /later/);
    second.destroy();
    assert.equal(server.logins, 1);
  });

  it('stops at a changed host key, and shows the warning without control characters', async () => {
    await shoal(`context create prod ssh://host unix://${daemon.socket}`);
    server.newKey('host-key');
    server.reboot();
    const { status, stderr } = await shoal('--context prod node ls');
    safety.equal(status, 1);
    assert.match(stderr, /IDENTIFICATION HAS CHANGED.*shoal context create prod/s);
    assert.doesNotMatch(stderr, /\r|u000d/);
  });

  it('ends a stream from a dead host, and takes another manager, over ssh, a shared connection and TCP', async () => {
    const [shared, port] = [await newServer(), await freePort()];
    await shareConnection(shared);
    frozen = await TestDaemon.start('n2', ['--host', `tcp://127.0.0.1:${port}`]);
    await frozen.out('swarm', 'init');
    await frozen.out('user', 'create', 'ci', '--role', 'view', '-o', join(frozen.folder, 'ci'));
    await promisify(execFile)('tar', ['-xf', 'ci', '--strip-components=2', 'tls'], { cwd: frozen.folder });
    for (const one of [server, shared])
      await shoal(`context create prod ssh://host unix://${daemon.socket}`, one);
    const streams = [
      await clientFor(`tcp://127.0.0.1:${port}`, frozen.folder).open('GET', '/events'),
      await clientAt(server).open('GET', '/events'),
      // This comes last, because its client starts ssh again.
      await clientAt(shared).open('GET', '/events'),
    ];
    process.kill(frozen.pid!, 'SIGSTOP');
    for (const one of [server, shared]) one.cutPower();
    const startMs = Date.now();
    const ended = streams.map(async (stream) => ({
      error: await text(stream).then(() => 'no error', String),
      afterMs: Date.now() - startMs,
    }));
    for (const one of [server, shared]) {
      const { status, stderr } = await shoal('--context prod node ls', one);
      assert.equal(status, 0, stderr);
      assert.match(stderr, /(timed out|no answer within 4 s).*Using unix:/s);
    }
    for (const { error, afterMs } of await Promise.all(ended)) {
      assert.match(error, /lost the connection to the Shoal daemon/);
      speedLimit('the end of the stream', afterMs, 30_000);
    }
  });
});
