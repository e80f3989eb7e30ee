import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { makeProgram } from '../../../cli/commands/commands.ts';
import { errorCodeHeader } from '../../../proto/api/http-errors.ts';

describe('client: unsupported daemons', () => {
  let folder: string;
  let daemon: Server;
  let server: string;
  let requests: string[];
  const sendsCodes = () => server.startsWith('Shoal/0.4');

  before(async () => {
    folder = mkdtempSync(join(tmpdir(), 'shoal-unsupported-'));
    daemon = createServer(({ method, url = '' }, response) => {
      requests.push(method!);
      const isUnknown = /\/swarm\/(volumes|images|webhooks|problems|overview|what-if)/.test(url);
      response.writeHead(isUnknown ? 404 : 200, {
        Server: server,
        ...(isUnknown && sendsCodes() && { [errorCodeHeader]: 'not-found' }),
      });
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

  for (const version of ['0.1.0', '0.2.0']) {
    it(`says what to do and writes nothing when the daemon is Shoal ${version}`, async () => {
      server = `Shoal/${version} (linux)`;
      const message = new RegExp(`runs Shoal ${version}, and this client needs 0.3.0 or newer: .*upgrade`);
      for (const line of [...needShoal, 'node ls', 'swarm leave', 'network create app'])
        await assertRefused(line, message);
    });
  }

  it('creates no cluster with --encrypt when the daemon is Shoal 0.3.0, which would not encrypt', async () => {
    server = 'Shoal/0.3.0 (linux)';
    await assertRefused('swarm init --encrypt', /needs Shoal 0\.4\.0, and the daemon runs 0\.3\.0: upgrade/);
  });

  it('says that node what-if needs a newer manager than 0.4.0', async () => {
    server = 'Shoal/0.4.0 (linux)';
    await assertRefused('node what-if', /upgrade it to Shoal 0\.5\.0/);
  });

  it('says that the command needs Shoal when the daemon is Docker', async () => {
    server = 'Docker/28.5.2 (linux)';
    for (const line of needShoal) await assertRefused(line, /is not Shoal, .*select a Shoal manager with -H/);
  });
});
