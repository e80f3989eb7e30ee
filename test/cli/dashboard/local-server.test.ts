import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { get, type IncomingMessage } from 'node:http';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { gzipSync } from 'node:zlib';
import { browserCommand } from '../../../cli/dashboard/dashboard-command.ts';
import { pageFolder } from '../../../cli/dashboard/page-files.ts';
import { repositoryRoot, waitFor } from '../../lab/lab.ts';
import { TestApi } from '../../manager/api/host.ts';
import { type RunningDashboard, startDashboard } from './browser.ts';

function ask(url: string | URL, headers: Record<string, string> = {}): Promise<IncomingMessage> {
  return new Promise((resolve, reject) =>
    get(url, { headers, agent: false }, (response) => resolve(response.resume())).on('error', reject),
  );
}

async function logIn(link: string) {
  const { headers } = await ask(link);
  const [cookie = '', ...attributes] = headers['set-cookie']![0]!.split('; ');
  return {
    cookie,
    attributes,
    nodes: new URL(`${headers.location}v1.47/nodes`, link),
    path: headers.location!,
  };
}

describe('shoal dashboard', () => {
  let api: TestApi;
  let dashboard: RunningDashboard;
  before(async () => {
    api = await TestApi.start();
    dashboard = await startDashboard(`unix://${api.socketPath}`);
  });
  after(async () => {
    dashboard?.stop();
    await api.close();
  });

  it('exchanges its one-time token for a cookie that scripts and other local servers can’t read', async () => {
    const link = await dashboard.newLink();
    assert.equal((await ask(link.replace(/.$/, 'x'))).statusCode, 401);
    const { attributes, path } = await logIn(link);
    assert.match(path, /^\/\w{32}\/$/);
    assert.deepEqual(attributes, [`Path=${path}`, 'HttpOnly', 'SameSite=Lax']);
    assert.equal((await ask(link)).statusCode, 401);
  });

  it('refuses requests and WebSockets that lack the session cookie, come from another origin or name another host', async () => {
    const { cookie, nodes } = await logIn(await dashboard.newLink());
    const cases: [Record<string, string>, number][] = [
      [{ cookie, origin: nodes.origin, 'sec-fetch-site': 'same-origin' }, 200],
      [{}, 401],
      [{ cookie: cookie.replace(/.$/, 'x') }, 401],
      [{ cookie, origin: 'http://127.0.0.1:1' }, 403],
      [{ cookie, origin: 'null' }, 403],
      [{ cookie, 'sec-fetch-site': 'same-site' }, 403],
      [{ cookie, host: `other.example:${nodes.port}` }, 403],
    ];
    for (const [headers, status] of cases) {
      for (const all of [headers, { ...headers, connection: 'Upgrade', upgrade: 'websocket' }]) {
        assert.equal((await ask(nodes, all)).statusCode, status, JSON.stringify(all));
      }
    }
  });

  it('refuses another local user who knows the link, without invalidating the link', async function () {
    if (process.getuid?.() !== 0) return this.skip();
    const link = await dashboard.newLink();
    const { stdout } = await promisify(execFile)('curl', ['-s', '--noproxy', '*', link], {
      uid: 65534,
      cwd: '/',
    });
    assert.match(stdout, /belongs to another user/);
    assert.equal((await ask(link)).statusCode, 303);
  });

  it('opens the browser, and forwards requests through ssh', async () => {
    const folder = dirname(api.socketPath);
    const script = (name: string, line: string) =>
      writeFileSync(join(folder, name), `#!/bin/sh\n${line}\n`, { mode: 0o755 });
    script(
      'ssh',
      `SHOAL_HOST=unix://${api.socketPath} exec "${process.execPath}" "${repositoryRoot}/dist/cli/shoal.js" __connect`,
    );
    script('browser', `printf %s "$1" >${folder}/opened`);
    const remote = await startDashboard('ssh://127.0.0.1', { PATH: folder, BROWSER: 'browser' });
    try {
      const { cookie, nodes } = await logIn(
        await waitFor('the browser', 20_000, () => readFileSync(join(folder, 'opened'), 'utf8') || false),
      );
      assert.match(await (await fetch(nodes, { headers: { cookie } })).text(), /"Hostname":"m1"/);
      const missing = await fetch(`${nodes}/missing`, { headers: { cookie } });
      assert.equal(missing.headers.get('shoal-error-code'), 'not-found');
    } finally {
      remote.stop();
    }
  });

  it('knows the command that opens the browser on each operating system with a display', () => {
    assert.deepEqual(browserCommand('win32', {}), ['rundll32', 'url.dll,FileProtocolHandler']);
    assert.deepEqual(browserCommand('darwin', {}), ['open']);
    assert.deepEqual(browserCommand('linux', { DISPLAY: ':0' }), ['xdg-open']);
    assert.deepEqual(browserCommand('linux', {}), []);
  });

  it('does not start on a node that is not a manager', async () => {
    api.host.become({ kind: 'none' });
    await assert.rejects(startDashboard(`unix://${api.socketPath}`), /not a swarm manager/);
    api.host.becomeManager();
  });

  it('has a page of at most 300 kB, compressed', () => {
    const bytes = readdirSync(pageFolder).reduce(
      (sum, name) => sum + gzipSync(readFileSync(new URL(name, pageFolder))).length,
      0,
    );
    assert.ok(bytes <= 300_000, `${bytes} bytes`);
  });
});
