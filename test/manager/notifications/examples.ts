/** Provides example problems and webhooks, and a webhook receiver on loopback. */
import { once } from 'node:events';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { newMeta } from '../../../manager/model/change.ts';
import type { Webhook } from '../../../manager/model/kinds/webhooks.ts';
import type { Problem } from '../../../proto/api/problems.ts';
import { asId, type WebhookId } from '../../../proto/objects/ids.ts';
import { advised } from '../../../proto/problems/remedies.ts';

export function testProblem(name: string, fields: Partial<Problem> = {}): Problem {
  return {
    ID: name,
    Kind: 'missing-replicas',
    Object: { Type: 'service', ID: name, Name: name },
    Cause: '0 of 3 replicas are running',
    Since: '2026-01-01T00:00:00.000Z',
    ...advised([{ Text: 'to see why', Command: `shoal why ${name}` }]),
    ...fields,
  };
}

/** Returns a webhook whose URL equals its name. */
export function testWebhook(Name: string): Webhook {
  return {
    ...newMeta(asId<WebhookId>(Name)),
    Spec: { Name, Origin: '', Format: 'json' },
    Private: { URL: Name },
    Announced: [],
  };
}

/** Starts a server that echoes the request path, and takes its status code from the start of that path. It never answers `/silent`. */
export async function startReceiver() {
  const requests: { url: string; headers: http.IncomingHttpHeaders; body: string }[] = [];
  const server = http.createServer(async (request, response) => {
    const { url = '', headers } = request;
    requests.push({ url, headers, body: await text(request) });
    if (url === '/silent') return;
    response.writeHead(Number(/^\/(\d{3})/.exec(url)?.[1] ?? 200), url, { Location: '/moved' }).end(url);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const close = () => server.close().closeAllConnections();
  return { server, requests, host: `127.0.0.1:${(server.address() as AddressInfo).port}`, close };
}
