import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { setImmediate } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { ApiClient } from '../../../cli/client/api-client.ts';
import { parseHost } from '../../../cli/client/hosts.ts';
import { relayCommand } from '../../../cli/client/ssh-connection.ts';
import { runProgram, TestDaemon } from '../clusters/daemon.ts';
import { StandInSsh, standInHost } from './stand-in-ssh.ts';

describe('client: a daemon on another machine, through ssh', () => {
  it('parses the address, and never lets ssh interpret part of it as an option', () => {
    const read = (text: string) => parseHost(text, undefined);
    assert.deepEqual(read('ssh://root@h1:2222'), { kind: 'ssh', destination: 'root@h1', port: '2222' });
    assert.deepEqual(read('ssh://h1'), { kind: 'ssh', destination: 'h1', port: undefined });
    assert.deepEqual(read('ssh://[fd00::1]'), { kind: 'ssh', destination: 'fd00::1', port: undefined });
    for (const text of ['ssh://', 'ssh://-oProxyCommand=x', 'ssh://a@-b', 'ssh://h1/path/x'])
      assert.equal(read(text), undefined, text);
  });

  describe('with a fake ssh program', function () {
    this.timeout(120_000);
    let daemon: TestDaemon;
    let ssh: StandInSsh;
    before(async () => {
      daemon = await TestDaemon.start('n1');
      await daemon.out('swarm', 'init');
      await daemon.out('service', 'create', '-d', '--name', 'web', 'nginx');
      ssh = new StandInSsh(daemon.folder, daemon.socket);
    });
    after(() => daemon?.destroy());

    const relays: ChildProcess[] = [];
    function startRelay() {
      const program = fileURLToPath(new URL('../../../cli/shoal.js', import.meta.url));
      const relay = spawn(process.execPath, [program, relayCommand], {
        env: { SHOAL_HOST: `unix://${daemon.socket}` },
      });
      relays.push(relay);
      return relay;
    }

    async function loginsOf(host: string, ...words: string[]) {
      const before = ssh.logins;
      const result = await runProgram('shoal', ['-H', host, ...words], { env: { PATH: ssh.path } });
      return { ...result, logins: ssh.logins - before };
    }

    it('logs in only once per command', async () => {
      const file = join(daemon.folder, 'shop.yml');
      writeFileSync(file, 'services:\n  a: {image: nginx}\n');
      const commands: [words: string, output: RegExp][] = [
        ['service update --replicas 2 web', /^web/],
        ['service ps web', /web\.2 +nginx/],
        [`stack deploy -c ${file} shop`, /Creating service shop_a/],
        ['service logs web', /^$/],
        ['task exec web.1 echo hello', /^hello\n$/],
      ];
      for (const [words, output] of commands) {
        const { status, stdout, stderr, logins } = await loginsOf(standInHost, ...words.split(' '));
        assert.deepEqual([status, logins], [0, 1], `${words}: ${stderr}`);
        assert.match(stdout, output);
      }
    });

    it('connects again after an idle session has ended', async () => {
      const client = new ApiClient({ kind: 'ssh', destination: 'h1', port: undefined, startRelay });
      await client.get('/nodes');
      // The relay exits when its input closes.
      relays[0]!.stdin!.destroy();
      await once(relays[0]!, 'close');
      await setImmediate();
      assert.equal((await client.get<unknown[]>('/nodes')).length, 1);
      assert.equal(relays.length, 2);
    });

    it('relays a single connection for a client that sends no greeting', async () => {
      const relay = startRelay();
      relay.stdin.write('GET /_ping HTTP/1.1\r\nHost: shoal\r\nConnection: close\r\n\r\n');
      assert.match(await text(relay.stdout), /^HTTP\/1.1 200 .*OK$/s);
    });

    it('prints ssh’s error when the connection fails, and makes only one attempt for parallel requests', async () => {
      const { stderr, logins } = await loginsOf('ssh://root@h2:2222', 'service', 'inspect', 'a', 'b', 'c');
      assert.match(stderr, /cannot connect to the Shoal daemon at root@h2: ssh: no route to host/);
      assert.equal(logins, 1);
    });
  });
});
