/** Tests the pure parts of the comparison of networks with Compose. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { strayAnswer } from '../clients/exchange.ts';
import { repositoryRoot } from '../lab.ts';
import { allowed } from './random-networks/allowed.ts';
import { differencesOf, type Finding } from './random-networks/judge.ts';
import { pairOf, pairText, servicesOf } from './random-networks/pairs.ts';
import { type Layout, probesOf } from './random-networks/probes.ts';

/** `blog3_web` runs on h2, and publishes 8200 with `mode=host`. */
const pair = pairOf(3);

function finding(servers: string[], fields: Partial<Finding> = {}): Finding {
  const request = { to: '10.0.0.1', port: 7000, from: '203.0.113.1' };
  const source = { role: 'outside', host: 'h1' };
  return { source, request, target: 'a port', servers, clients: [request.from], errors: [], ...fields };
}

const judged = (compose: Finding[], shoal: Finding[]) =>
  differencesOf(pair, compose, shoal).map(
    ({ kind, server, reason }) => `${kind} ${server}${reason ? ' (allowed)' : ''}`,
  );

describe('the comparison of networks with Compose', () => {
  it('allows only differences that the manual or the network README explains', () => {
    const pages = ['docs/networks.md', 'agent/network/README.md']
      .map((page) => readFileSync(join(repositoryRoot, page), 'utf8'))
      .join('\n');
    assert.deepEqual(
      allowed.filter(({ reason }) => !pages.includes(reason)),
      [],
    );
  });

  it('makes the same pair from a seed, and every feature within 50 seeds', () => {
    assert.deepEqual(pairOf(3), pair);
    const text = Array.from({ length: 50 }, (_, seed) => pairText(pairOf(seed)))
      .flat()
      .join('\n');
    const features = ['(internal)', '(IPv6)', '(host)', 'commons', '-alias', '.test', '/udp', 'h1,h2'];
    const addresses = ['any:', '0.0.0.0:', '127.0.0.1:', '::1:', 'private:'];
    assert.deepEqual(
      [...features, ...addresses].filter((feature) => !text.includes(feature)),
      [],
    );
  });

  it('probes every address and port from each container and from outside', () => {
    const at = (address: string, place?: string) => [{ address, place }];
    const layout: Layout = {
      hosts: [{ name: 'h1', outer: at('10.77.0.11', 'the LAN'), inner: at('10.1.0.1') }],
      containers: [{ service: 'bank3_web', host: 'h1', addresses: at('10.1.0.3') }],
      virtual: [{ service: 'bank3_web', addresses: at('10.1.0.2') }],
    };
    const probes = probesOf(pair, layout).map(
      ({ source, request: { to, protocol, port } }) => `${source.role} ${to} ${protocol} ${port}`,
    );
    const published = servicesOf(pair).flatMap(({ ports }) => ports.map((port) => port.published));
    const doors = [
      ...['10.77.0.11', '10.1.0.1'].flatMap((to) => published.map((port) => [to, port])),
      ...['10.1.0.2', '10.1.0.3'].flatMap((to) => [7000, 7001].map((port) => [to, port])),
    ];
    const expected = ['bank3_web', 'outside'].flatMap((role) =>
      doors.flatMap(([to, port]) => [`${role} ${to} tcp ${port}`, `${role} ${to} udp ${port}`]),
    );
    assert.deepEqual(
      expected.filter((probe) => !probes.includes(probe)),
      [],
    );
  });

  it('finds what only one product lets through, and an answer of the wrong server', () => {
    assert.deepEqual(judged([finding(['db'])], [finding(['db'])]), []);
    assert.deepEqual(judged([finding([])], [finding([]), finding(['db'])]), ['leak db']);
    assert.deepEqual(judged([finding(['db'])], [finding(['db']), finding([])]), ['blocked db']);
    assert.deepEqual(judged([finding(['db'])], [finding(['web'])]), ['leak web', 'blocked db']);
  });

  it('finds a datagram that arrives only under Shoal, although its answer goes astray', () => {
    const stray = finding([], { errors: [strayAnswer] });
    assert.deepEqual(judged([finding([])], [stray]), ['leak an unknown server']);
    assert.deepEqual(judged([stray], [stray]), []);
  });

  it('finds a server that doesn’t see the outside client', () => {
    assert.deepEqual(judged([finding(['db'])], [finding(['db'], { clients: ['10.57.0.2'] })]), ['client db']);
  });

  it('lets an address that only Shoal has lead only to what the same source reaches under Compose', () => {
    const compose = [finding(['web']), finding(['db'], { source: { role: 'web', host: 'h4' } })];
    const shoal = compose.concat(
      finding([], { target: undefined }),
      finding(['web', 'db'], { target: undefined }),
    );
    assert.deepEqual(judged(compose, shoal), ['leak db']);
  });

  it('excuses a closed host port only on a node without the task, and never a leak', () => {
    const on = (targetHost: string, servers: string[]) =>
      finding(servers, { targetHost, request: { ...finding([]).request, port: 8200 } });
    assert.deepEqual(judged([on('h4', ['web'])], [on('h1', []), on('h2', [])]), [
      'blocked web (allowed)',
      'blocked web',
    ]);
    assert.deepEqual(judged([on('h4', [])], [on('h1', ['web'])]), ['leak web']);
  });

  it('fails if a container lacks an address that answers under Compose', () => {
    assert.throws(() => judged([finding(['db'])], []), /Shoal has no address/);
  });
});
