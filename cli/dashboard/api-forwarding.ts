/** Forwards a browser's requests to the daemon, over the same kind of connection that the client uses. */

import type { IncomingMessage, RequestOptions, ServerResponse } from 'node:http';
import { type Duplex, pipeline } from 'node:stream';
import { errorCodeHeader } from '../../proto/api/http-errors.ts';
import type { ApiClient } from '../client/api-client.ts';
import { refuse, refuseUpgrade } from './browser-requests.ts';
import { type Connection, connectionHeader } from './connection-header.ts';

/** Only these headers are forwarded, so the session cookie never reaches the daemon. */
const forwardedHeaders = /^(content-(type|length)|transfer-encoding|sec-websocket-.*)$/;

function optionsOf({ method, headers }: IncomingMessage, path: string, more = {}): RequestOptions {
  const kept = Object.entries(headers).filter(([name]) => forwardedHeaders.test(name));
  return { method, path, headers: { ...Object.fromEntries(kept), ...more } };
}

export async function forwardRequest(
  client: ApiClient,
  path: string,
  request: IncomingMessage,
  response: ServerResponse,
  connection: () => Connection,
): Promise<void> {
  const forwarded = await client.forward(
    optionsOf(request, path),
    (answer) => {
      const code = answer.headers[errorCodeHeader];
      response.writeHead(answer.statusCode ?? 502, {
        'Content-Type': answer.headers['content-type'] ?? 'text/plain',
        [connectionHeader]: encodeURIComponent(JSON.stringify(connection())),
        ...(code && { [errorCodeHeader]: code }),
      });
      response.flushHeaders();
      pipeline(answer, response, () => {});
    },
    ({ message }) => refuse(response, 502, message),
  );
  if (response.closed) return void forwarded.destroy();
  response.once('close', () => forwarded.destroy());
  request.pipe(forwarded);
}

export async function forwardWebSocket(
  client: ApiClient,
  path: string,
  request: IncomingMessage,
  browser: Duplex,
): Promise<void> {
  const forwarded = await client.forward(
    optionsOf(request, path, { connection: 'Upgrade', upgrade: 'websocket' }),
    (answer) => refuseUpgrade(browser, answer.statusCode ?? 502, 'the daemon refused the WebSocket'),
    ({ message }) => refuseUpgrade(browser, 502, message),
  );
  forwarded.once('upgrade', ({ headers }, daemon, rest) => {
    const lines = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`);
    browser.write(`HTTP/1.1 101 Switching Protocols\r\n${lines.join('')}\r\n`);
    browser.write(rest);
    pipeline(browser, daemon, browser, () => {});
  });
  if (browser.closed) return void forwarded.destroy();
  browser.once('close', () => forwarded.destroy());
  forwarded.end();
}
