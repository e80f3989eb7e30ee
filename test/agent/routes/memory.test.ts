import assert from 'node:assert/strict';
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { connect, type Socket } from 'node:net';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { residentBytesOf } from '../../../agent/routes/haproxy-process.ts';
import { boundNow, infoNumber, parseSocketUse } from '../../../agent/routes/memory-bound.ts';
import { repositoryRoot } from '../../lab/lab.ts';
import { describeWithEachHaproxy, pemFor, type RoutingNode, type Task, until } from './fixture.ts';
import { endpoint, service } from './states.ts';

const MiB = 2 ** 20;
const boundMs = 90_000;
let node: RoutingNode;
let page: Task;
let filesPort = 0;
const programs: ChildProcess[] = [];
const clients: (IncomingMessage | Socket)[] = [];

function slowDownloads(...parameters: string[]) {
  const program = join(repositoryRoot, 'test/agent/routes/slow-downloads.pl');
  const child = spawn('perl', [program, ...parameters], { stdio: ['ignore', 'pipe', 'inherit'] });
  programs.push(child);
  return createInterface(child.stdout);
}

const services = () => [
  service('page', 'page.test=1', page.at('page.test')),
  service('files', `files.test=${filesPort},secure.test=${filesPort}`, endpoint('127.0.0.1')),
];

/** Restarts shoald on a node with this much memory. */
async function serveWith(nodeBytes: number): Promise<void> {
  await node.server.stop();
  node.nodeBytes = nodeBytes;
  await node.start();
  await node.follow(...services());
  await node.apply({ certificates: [{ id: 'secure', pem: pemFor('secure'), hosts: ['secure.test'] }] });
  await node.followUntilUsed([page.port, filesPort], ...services());
}

/** All workers' resident memory, their sockets, and their pipes as if they were full. */
async function usedBytes(): Promise<number> {
  const own = `sport = :${node.httpPort} or sport = :${node.httpsPort} or dport = :${filesPort}`;
  const sockets = execFileSync('ss', ['-Htnm', own], { encoding: 'utf8', maxBuffer: Infinity });
  let bytes = 16_384 * infoNumber(await node.haproxy.ask('show info'), 'PipesUsed');
  for (const [, received, queued] of sockets.matchAll(/skmem:\(r(\d+),.*?,w(\d+)/g))
    bytes += Number(received) + Number(queued);
  for (const pid of await node.haproxy.workerPids()) bytes += await residentBytesOf(pid);
  return bytes;
}

/** Starts downloads over HTTPS all at once, and reads none of them. Resolves with how many were admitted. */
async function stalledDownloads(count: number): Promise<number> {
  const responses = await Promise.all(
    Array.from({ length: count }, () => node.open('secure.test', { isSecure: true })),
  );
  clients.push(...responses);
  for (const { statusCode } of responses) assert.match(String(statusCode), /200|503/);
  return responses.filter(({ statusCode }) => statusCode === 200).length;
}

const limitOf = async (kind: string) => {
  const limits = await node.haproxy.ask(`show map ${node.runDir}/routes/memory.map`);
  return Number(RegExp(`${kind} (\\d+)`).exec(limits)?.[1]);
};

describeWithEachHaproxy('the memory that visitors cost', (started, isNewer) => {
  beforeEach(async () => {
    node = started();
    page = await node.task('page');
    filesPort = Number(await once(slowDownloads('task'), 'line'));
  });
  afterEach(() => {
    for (const program of programs.splice(0)) program.kill();
    for (const client of clients.splice(0)) client.destroy();
    page.kill();
  });

  // HAProxy 3 keeps a buffer for most downloads.
  const count = isNewer ? 1_000 : 2_000;
  it(`is at most 200 MB for ${count} slow downloads, which all progress while a new visitor is answered`, async () => {
    await serveWith(970 * MiB);
    let progressed = 0;
    slowDownloads('visitors', String(node.httpPort), String(count)).on('line', (line) => {
      progressed = Number(line);
    });
    await until(
      () => progressed === count,
      () => `${progressed} progress; ${JSON.stringify(node.report)}`,
      boundMs,
    );
    const bytes = await usedBytes();
    assert.ok(bytes <= 200e6, `${bytes} bytes`);
    assert.equal((await node.request('page.test')).task, 'page');
    assert.deepEqual(node.report.problems, []);
  }).timeout(2 * boundMs);

  it('is bounded in a burst and across a reload, with 503 and a problem, while pages are still served', async () => {
    await serveWith(160 * MiB);
    await until(async () => (await node.haproxy.workerPids()).length === 1);
    await until(async () => (await limitOf('files')) > 30_000);
    const idleBytes = await usedBytes();
    assert.equal(await stalledDownloads(50), 50);
    // How many of a burst get in depends on whether shoald measures during their handshakes.
    const admitted = await stalledDownloads(120);
    assert.ok(admitted < 100, `${admitted} downloads of the burst`);
    await until(() => /more than the 40 MiB .* get 503/.test(node.report.problems?.[0]?.message ?? ''));
    const { requests } = await node.server.readLog({ tail: 10, after: 0 });
    assert.ok(requests.some(({ Status, Reason }) => Status === 503 && Reason.includes('memory')));

    await node.follow(...services(), service('other', 'other.test=80'));
    const admittedLater = await stalledDownloads(100);
    assert.ok(admittedLater < 70, `${admittedLater} more downloads`);
    // The refused visitors' buffers stay resident for a while, and are not part of the bound.
    const bytes = (await usedBytes()) - 2 * idleBytes;
    assert.ok(bytes <= 50 * MiB, `${bytes} bytes`);
    assert.equal((await node.request('page.test')).task, 'page');

    for (const client of clients.splice(0)) client.destroy();
    await until(async () => (await limitOf('files')) > 30_000);
    assert.equal(await stalledDownloads(20), 20);
    node.skippedMs += 10 * 60_000;
    await until(() => node.report.problems?.length === 0);
  }).timeout(boundMs);

  it('includes the kernel’s default buffers once a task is known to be distant', async () => {
    await serveWith(970 * MiB);
    const folder = join(node.runDir, 'routes');
    const hasSmallBuffers = () => readFileSync(join(folder, 'haproxy.cfg'), 'utf8').includes('rcvbuf');
    assert.equal(hasSmallBuffers(), true);
    writeFileSync(join(folder, 'distant-tasks'), '');
    await node.apply();
    assert.equal(hasSmallBuffers(), false);
    assert.equal(await stalledDownloads(2), 2);
    rmSync(join(folder, 'distant-tasks'));
  }).timeout(boundMs);

  it('refuses all requests while uploads fill the memory', async () => {
    await serveWith(80 * MiB);
    page.server.prependListener('request', (request) => setImmediate(() => request.pause()));
    const body = Buffer.alloc(2 * MiB);
    for (let turn = 0; turn < 60; turn++) {
      const client = connect(node.httpPort, '127.0.0.1').on('error', () => {});
      clients.push(client);
      client.write('PUT / HTTP/1.1\r\nHost: page.test\r\nContent-Length: 100000000\r\n\r\n');
      client.write(body);
    }
    await until(async () => (await limitOf('connections')) > 0);
    const refused = (await node.open('page.test')).resume();
    assert.deepEqual([refused.statusCode, refused.headers['retry-after']], [503, '10']);
    page.server.closeAllConnections();
    await until(async () => Number.isNaN(await limitOf('connections')));
    assert.equal((await node.open('page.test', { path: '/refuse' })).resume().statusCode, 413);
  }).timeout(boundMs);
});

describe('the bound of visitors', () => {
  const mib = 2 ** 20;
  const cases = [
    ['a quarter of a node with room', 0, 600, 256],
    ['what is free on a node with large tasks', 0, 196, 100],
    ['the same while visitors fill it', 80, 116, 100],
    ['an eighth of that quarter beside a leak', 10, 20, 32],
  ] as const;
  for (const [name, used, available, expected] of cases)
    it(`is ${name}`, () => assert.equal(boundNow(256 * mib, used * mib, available * mib), expected * mib));
});

describe('the sockets of HAProxy', () => {
  const row = (local: string, peer: string, details: string) =>
    `ESTAB 0      0      ${local}   ${peer} skmem:(r1000,rb24576,t0,tb87040,f200,w30,o0,bl0,d0) cubic rto:204 ${details} snd_wnd:64256\n`;
  const toTask = (details: string) => row('10.57.0.2:40000', '10.57.0.9:80', details);
  const useOf = (...rows: string[]) => parseSocketUse(rows.join(''), [443], new Set(['10.57.0.9:80']));

  it('are those at its ports and to its tasks', () => {
    const visitor = row('[2001:db8::1]:443', '[2001:db8::2]:50000', 'bytes_received:9000000 minrtt:80');
    const other = row('192.0.2.1:22', '192.0.2.2:443', '');
    assert.deepEqual(useOf(visitor, other, toTask('')), { count: 2, bytes: 2_460, hasDistantTask: false });
  });

  it('show a distant task only if it sends much, and no connection to it is quick', () => {
    const far = toTask('bytes_received:9000000 minrtt:20.5');
    assert.equal(useOf(far).hasDistantTask, true);
    assert.equal(useOf(far, toTask('bytes_received:10 minrtt:0.2')).hasDistantTask, false);
    assert.equal(useOf(toTask('bytes_received:10 minrtt:20.5')).hasDistantTask, false);
  });
});
