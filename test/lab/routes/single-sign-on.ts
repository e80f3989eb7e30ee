/** Tests the option `auth` with oauth2-proxy from conda-forge, an OpenID provider, and Chromium. The tests build on each other. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { type AddressInfo, createServer, type Server } from 'node:net';
import { join } from 'node:path';
import { pipeline } from 'node:stream/promises';
import type { Browser, Page } from 'playwright-core';
import { shoalCompose, writeFiles } from '../../cli/compose/project-folder.ts';
import { browserMissing, launchBrowser, newPage } from '../../cli/dashboard/browser.ts';
import { condaPrograms, isInstalled } from '../../conda-programs.ts';
import { type Lab, repositoryRoot, waitFor } from '../lab.ts';
import { client, issuer, providerPort, providerService } from './identity-provider.ts';
import { boundMs, curl, labFile, onEachHost } from './routes-lab.ts';
import { webApp } from './web-app.ts';

const site = 'http://app.test';

const oauth2Proxy = {
  image: 'busybox:lab',
  // It loads no library, but still needs the dynamic loader to start.
  volumes: [`${join(condaPrograms, 'oauth2-proxy')}:/oauth2-proxy:ro`, '/lib:/lib:ro', '/lib64:/lib64:ro'],
  command: [
    ...['/oauth2-proxy', '--http-address=0.0.0.0:4180', '--upstream=static://202', '--reverse-proxy'],
    ...['--set-xauthrequest', '--skip-provider-button', '--email-domain=*', '--prompt=login'],
    ...['--cookie-secret=0123456789abcdef', '--cookie-secure=false', '--cookie-refresh=2s'],
    ...['--provider=oidc', `--client-id=${client.client_id}`, `--client-secret=${client.client_secret}`],
    ...[`--redirect-url=${client.redirect_uris[0]}`, '--code-challenge-method=S256'],
    // Tasks can't resolve the provider's public name.
    ...[`--oidc-issuer-url=${issuer}`, '--skip-oidc-discovery', `--login-url=${issuer}/auth`],
    ...[`--redeem-url=http://id:${providerPort}/token`, `--oidc-jwks-url=http://id:${providerPort}/jwks`],
  ],
};

const routed = (route: string) => ({ deploy: { labels: { 'shoal.route': route } } });

/** `verify` is a second oauth2-proxy, so that the service which is asked has no route, port or label. */
function services() {
  return {
    app: { ...webApp.compose, ...routed(`app.test=${webApp.port} auth=verify:4180/`) },
    login: { ...oauth2Proxy, ...routed('app.test/oauth2=4180 public') },
    verify: oauth2Proxy,
    id: { ...providerService(join(repositoryRoot, 'node_modules')), ...routed(`id.test=${providerPort}`) },
  };
}

/** Chromium runs outside of the lab, so this passes its connections to port 80 of a host. */
async function startTunnel(lab: Lab): Promise<Server> {
  const server = createServer((socket) => {
    const words = ['exec', 'sw', 'busybox', 'nc', lab.host(2).address, '80'];
    const { stdin, stdout } = spawn(lab.scriptPath, words, { env: lab.environment });
    // Chromium resets the connections that it no longer needs.
    for (const piped of [pipeline(socket, stdin), pipeline(stdout, socket)]) piped.catch(() => {});
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return server;
}

/** Opens a websocket in the page, and resolves with `open` or `refused`. */
const openSocket = `new Promise((resolve) => {
  window.socket = new WebSocket('ws://app.test/');
  socket.onopen = () => resolve('open');
  socket.onerror = () => resolve('refused');
})`;
const echo = `new Promise((resolve) => {
  socket.onmessage = ({ data }) => resolve(data);
  socket.onclose = () => resolve('closed');
  socket.readyState === WebSocket.OPEN ? socket.send('hello') : resolve('closed');
})`;
/** A redirect has the status 0. */
const post = `fetch('/', { method: 'POST', body: 'text', redirect: 'manual' }).then(({ status }) => status)`;

export function singleSignOnTests(labOf: () => Lab): void {
  let tunnel: Server | undefined;
  let browser: Browser | undefined;
  let page: Page;

  async function compose(...words: string[]): Promise<string> {
    const folder = labFile(labOf(), 'sso');
    writeFiles(folder, { 'compose.yaml': { services: services() } });
    const { status, stderr } = await shoalCompose(labOf().host(1).shoalSocket, folder, words);
    assert.equal(status, 0, stderr);
    return stderr;
  }
  const shoal = async (...words: string[]) =>
    (
      await labOf()
        .host(1)
        .shoal(...words)
    ).stdout;
  const session = async () =>
    (await page.context().cookies(site)).find(({ name }) => name === '_oauth2_proxy')?.value;

  before(async function () {
    if (!isInstalled('oauth2-proxy', condaPrograms) || browserMissing()) return this.skip();
    const lab = labOf();
    await shoal('swarm', 'update', '--acme-agree=false');
    assert.doesNotMatch(await compose('up', '-d', '--no-resolve-image'), /answers 503/);
    await onEachHost(lab, 'the redirect to the provider', async (host) => {
      const target = await curl(lab, host, '-o', '/dev/null', '-w', '%{redirect_url}', `${site}/`);
      return target.startsWith(`${issuer}/auth?`);
    });
    tunnel = await startTunnel(lab);
    browser = await launchBrowser(`MAP *.test 127.0.0.1:${(tunnel.address() as AddressInfo).port}`);
    page = await newPage(browser, { extraHTTPHeaders: { 'Remote-User': 'root', Remote_User: 'root' } });
  });

  after(async () => {
    if (!tunnel) return;
    await browser?.close();
    tunnel.close();
    await compose('down');
  });

  it('lets Chromium log in, and tells the application and the log who it is', async () => {
    await page.goto(`${site}/headers`);
    await page.fill('[name=login]', 'ann');
    await page.fill('[name=password]', 'secret');
    await page.getByRole('button', { name: 'Sign-in' }).click();
    await page.getByRole('button', { name: 'Continue' }).click();
    await page.waitForURL(`${site}/headers`);
    const seen = JSON.parse((await page.innerText('body')).split('\n')[1]!);
    assert.deepEqual(
      [seen['remote-user'], seen.remote_user, seen['x-auth-request-email']],
      ['ann', undefined, 'ann@example.com'],
    );
    assert.match(await shoal('route', 'logs', 'app.test'), /\(ann\) +GET app\.test\/headers +200/);
  });

  it('keeps a websocket, refreshes the cookie, and fails no request while the service is updated', async () => {
    assert.equal(await page.evaluate(openSocket), 'open');
    const firstSession = await session();
    const statuses = new Set<unknown>();
    let isUpdated = false;
    const updated = shoal('service', 'update', '--force', '--update-monitor', '1s', 'sso_verify').finally(
      () => {
        isUpdated = true;
      },
    );
    while (!isUpdated) statuses.add(await page.evaluate(post));
    await updated;
    assert.deepEqual([...statuses], [200]);
    await waitFor(
      'a new cookie',
      boundMs,
      async () => (await page.evaluate(post)) === 200 && (await session()) !== firstSession,
    );
    assert.match(await page.evaluate<string>(echo), / hello$/);
  });

  it('refuses Chromium after it has logged out', async () => {
    await page.evaluate(`fetch('/oauth2/sign_out', { redirect: 'manual' }).then(() => {})`);
    assert.deepEqual([await page.evaluate(post), await page.evaluate(openSocket)], [0, 'refused']);
    await page.reload();
    await page.waitForSelector('[name=password]');
    assert.ok(page.url().startsWith(issuer), page.url());
  });

  it('answers 503 while the service is stopped, and logs why', async () => {
    await compose('stop', 'verify');
    assert.equal((await page.goto(site))?.status(), 503);
    assert.match(
      await shoal('route', 'logs', 'app.test', '--status', '5xx'),
      /authentication service is missing/,
    );
  });
}
