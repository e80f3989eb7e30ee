import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { makeProgram } from '../../../cli/commands/commands.ts';

describe('client: unsupported daemons', () => {
  let folder: string;
  let daemon: Server;
  let server: string;
  let requests: string[];

  before(async () => {
    folder = mkdtempSync(join(tmpdir(), 'shoal-unsupported-'));
    daemon = createServer(({ method, url = '' }, response) => {
      requests.push(method!);
      const isUnknown = /\/swarm\/(volumes|images|webhooks|problems|overview|what-if)/.test(url);
      response.writeHead(isUnknown ? 404 : 200, { Server: server });
      const [Name, Version] = server.split(/[/ ]/);
      const body = url.endsWith('/version') ? { Components: [{ Name, Version }] } : [];
      response.end(JSON.stringify(isUnknown ? { message: 'page not found' } : body));
    });
    await once(daemon.listen(join(folder, 'api.sock')), 'listening');
  });
  after(() => {
    daemon.close().closeAllConnections();
    rmSync(folder, { recursive: true });
  });

  async function assertRefused(line: string, message: RegExp): Promise<void> {
    requests = [];
    const words = ['-H', `unix://${daemon.address()}`, ...line.split(' ')];
    await assert.rejects(
      makeProgram().parseAsync(words, { from: 'user' }),
      { code: 'not-supported', message },
      line,
    );
    assert.deepEqual(new Set(requests), new Set(['GET']), line);
  }

  const needShoal = [
    'doctor',
    'volume ls',
    'image ls',
    'notify ls',
    'dashboard',
    'swarm update --acme-agree',
    'swarm init --encrypt',
  ];

  it('says what to do and writes nothing when the daemon is two releases older', async () => {
    server = 'Shoal/0.5.0 (linux)';
    for (const line of [...needShoal, 'node ls', 'swarm leave', 'network create app'])
      await assertRefused(line, /runs Shoal 0\.5\.0, which is too old for this client .*upgrade/);
  });

  it('says that the command needs Shoal when the daemon is Docker', async () => {
    server = 'Docker/28.5.2 (linux)';
    for (const line of needShoal) await assertRefused(line, /is not Shoal, .*select a Shoal manager with -H/);
  });
});
