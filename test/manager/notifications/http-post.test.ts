/** Tests the HTTP adapter against a loopback server, which also acts as the proxy. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import net from 'node:net';
import { httpPost } from '../../../manager/notifications/http-post.ts';
import { freePort } from '../../cli/clusters/daemon.ts';
import { startReceiver } from './examples.ts';

describe('notifications: the HTTP client for webhooks', () => {
  let receiver: Awaited<ReturnType<typeof startReceiver>>;
  beforeEach(async () => {
    receiver = await startReceiver();
  });
  afterEach(() => receiver.close());
  const post = (url: string, environment = {}, signal = new AbortController().signal) =>
    httpPost(environment)(url, { headers: {}, body: 'ü' }, signal);

  it('sends the credentials of the URL as basic authentication', async () => {
    assert.deepEqual(await post(`http://:a%2Fb@${receiver.host}/204?x=1`), {
      IsDelivered: true,
      Answer: '204 No Content',
    });
    const { url, headers, body } = receiver.requests[0]!;
    assert.deepEqual([url, headers.authorization, body], ['/204?x=1', `Basic ${btoa(':a/b')}`, 'ü']);
  });

  it("gives each address of a name 2 s to connect, because Node's 250 ms are too short for a distant server", async () => {
    const { createConnection } = net;
    let timeoutMs: number | undefined;
    net.createConnection = ((options: net.TcpNetConnectOpts) => {
      timeoutMs = options.autoSelectFamilyAttemptTimeout;
      return createConnection(options);
    }) as typeof createConnection;
    await post(`http://${receiver.host}/204`);
    net.createConnection = createConnection;
    assert.equal(timeoutMs, 2_000);
  });

  it('follows no redirect, and reports failures without the server’s response text', async () => {
    const urls = [
      `http://${receiver.host}/307/hidden`,
      `http://${receiver.host}/404/hidden`,
      `https://${receiver.host}/hidden`,
      `http://127.0.0.1:${await freePort()}/hidden`,
    ];
    assert.deepEqual(
      await Promise.all(urls.map((url) => post(url))),
      [
        '307 Temporary Redirect: redirects are not followed, so add the final URL',
        '404 Not Found',
        'the TLS handshake failed: check that the port serves https',
        'connection refused',
      ].map((Answer) => ({ IsDelivered: false, Answer })),
    );
    assert.equal(receiver.requests.length, 2);
  });

  it('closes the connection when the request times out', async () => {
    const late = new AbortController();
    const result = post(`http://${receiver.host}/silent`, {}, late.signal);
    const [, response] = await once(receiver.server, 'request');
    await once(response.req, 'end');
    late.abort();
    await once(response, 'close');
    assert.deepEqual(await result, { IsDelivered: false, Answer: 'no answer in time' });
  });

  it("uses the proxy from the environment except for loopback, and never shows the proxy's password", async () => {
    const proxy = `http://user:hidden@${receiver.host}`;
    const environment = { HTTP_PROXY: proxy, HTTPS_PROXY: proxy };
    const tunnels: string[] = [];
    receiver.server.on('connect', ({ url }, socket) => {
      tunnels.push(url!);
      socket.end('HTTP/1.1 403 Forbidden\r\n\r\n');
    });
    await post('http://hook.invalid/a', environment);
    await post(`http://${receiver.host}/b`, environment);
    assert.deepEqual(
      receiver.requests.map(({ url }) => url),
      ['http://hook.invalid/a', '/b'],
    );
    assert.equal(
      (await post('https://hook.invalid/c', environment)).Answer,
      'the proxy did not connect to the host',
    );
    assert.deepEqual(tunnels, ['hook.invalid:443']);
  });
});
