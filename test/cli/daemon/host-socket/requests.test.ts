/** How the host's socket finds and routes the requests on a connection. */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { readRequests } from '../../../../cli/daemon/host-socket/requests.ts';
import { clusterPing, routeOf } from '../../../../cli/daemon/host-socket/routing.ts';
import { clusterExecPrefix } from '../../../../proto/engine/exec-command.ts';
import { maximumMinor } from '../../../../proto/runtime/version.ts';

async function read(chunks: readonly string[]) {
  async function* source() {
    for (const chunk of chunks) yield Buffer.from(chunk, 'latin1');
  }
  const targets: string[] = [];
  let text = '';
  for await (const piece of readRequests(source())) {
    if (!Buffer.isBuffer(piece)) targets.push(`${piece.target}${piece.isRaw ? ' raw' : ''}`);
    text += (Buffer.isBuffer(piece) ? piece : piece.bytes).toString('latin1');
  }
  return { targets, text };
}

describe('the requests on the host’s Docker socket', () => {
  const part = fc.constantFrom('x', 'é', '\r\n', '0\r\n\r\n', 'POST /swarm/init HTTP/1.1\r\n\r\n');
  const data = fc.array(part, { minLength: 1 }).map((parts) => parts.join(''));
  const chunked = (chunks: string[], trailer: string) =>
    `transfer-encoding: chunked\r\n\r\n${chunks.map((one) => `${one.length.toString(16)};a=b\r\n${one}\r\n`).join('')}0\r\n${trailer}\r\n`;
  const rest = fc.oneof(
    fc.constant('\r\n'),
    data.map((body) => `Content-Length: ${body.length}\r\n\r\n${body}`),
    fc.tuple(fc.array(data), fc.constantFrom('', 'Digest: 1\r\n')).map((args) => chunked(...args)),
  );

  it('are found whatever their bodies contain and however they arrive, and stay unchanged', async () =>
    await fc.assert(
      fc.property(fc.array(rest), fc.integer({ min: 1, max: 200 }), async (rests, size) => {
        const text = rests.map((one, index) => `POST /${index} HTTP/1.1\r\nHost: docker\r\n${one}`).join('');
        const chunks = text.match(new RegExp(`.{1,${size}}`, 'gs')) ?? [];
        assert.deepEqual(await read(chunks), { targets: rests.map((_, index) => `/${index}`), text });
      }),
    ));

  for (const head of ['POST /session HTTP/1.1\r\nUpgrade: h2c', 'POST /v1.41/exec/1/start HTTP/1.1']) {
    it(`end at ${JSON.stringify(head)}`, async () => {
      const text = `${head}\r\n\r\nGET /info HTTP/1.1\r\n\r\n`;
      assert.deepEqual(await read([text]), { targets: [`${head.split(' ')[1]} raw`], text });
    });
  }

  it('may have lines without a carriage return', async () => {
    assert.equal((await read(['GET /info HTTP/1.0\r\n\n'])).text, 'GET /info HTTP/1.0\r\n\r\n');
  });

  it('may not have an endless head', async () => {
    await assert.rejects(read(Array(2_000).fill(`A: ${'b'.repeat(1_000)}\r\n`)), /too long/);
  });

  const cli = 'Docker-Client/28.2.2 (linux)';
  const task = 'a'.repeat(25);
  const routes: [request: string, expected: string, userAgent?: string][] = [
    ['HEAD /_ping', 'engine'],
    ['GET /v1.45/containers/json?all=1', 'engine', cli],
    ['GET /v1.45/containers/json', 'shoald, or engine'],
    ['GET /v1.45/containers/json?filters={"is-task":["true"]}', 'shoald, or engine', cli],
    ['GET /containers/web/json', 'shoald, or engine'],
    ['GET /containers/web/logs?follow=1', 'engine'],
    ['POST /containers/web/exec', 'engine'],
    [`POST /containers/web.1.${task}/exec`, 'shoald, or engine'],
    ['POST /exec/1234/start', 'engine'],
    [`POST /exec/${clusterExecPrefix}34/start`, 'shoald, or refusal'],
    ['POST /build', 'engine'],
    ['DELETE /volumes/data', 'shoald, or engine'],
    ['POST /containers/create?name=a', 'shoald, or engine'],
    ['GET /networks', 'shoald, or engine'],
    ['GET /v1.23/networks', 'engine'],
    ['GET /info', 'shoald, or engine-info'],
    ['GET /events', 'shoald, or engine-until-back'],
    ['GET /events?filters={"type":{"container":true}}', 'engine'],
    ['GET /events?filters={"type":["container","service"]}', 'shoald, or engine-until-back'],
    ['GET /events?filters=null', 'shoald, or engine-until-back'],
    ['GET /distribution/nginx/json', 'engine'],
    ['GET /distribution/shoal.internal/app/json', 'shoald, or refusal'],
    ['POST /swarm/init', 'shoald, or refusal'],
    ['POST /v1.99/swarm/init', 'shoald, or refusal'],
  ];
  for (const [request, expected, userAgent = ''] of routes) {
    it(`${request}${userAgent && ' of the CLI'} goes to ${expected}`, () => {
      const [method = '', target = ''] = request.split(' ');
      const route = routeOf({ method, target, userAgent });
      assert.equal(route.to === 'engine' ? 'engine' : `shoald, or ${route.otherwise}`, expected);
    });
  }

  it('get a ping that neither denies the cluster nor offers a version that shoald lacks', () => {
    const ping = (minor: number, more = '') => `HTTP/1.1 200 OK\r\nApi-Version: 1.${minor}\r\n${more}\r\nOK`;
    assert.equal(clusterPing(ping(45, 'Swarm: inactive\r\n')), ping(45));
    assert.equal(clusterPing(ping(99)), ping(maximumMinor));
  });
});
