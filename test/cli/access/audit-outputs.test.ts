/** Tests the parts of the audit log that depend on the host: the uid of local clients, and syslog servers. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { chmodSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { openAuditOutput } from '../../../cli/daemon/audit/audit-output.ts';
import { localClientNames } from '../../../cli/daemon/audit/local-client.ts';
import { openRouteLogOutput } from '../../../cli/daemon/log-targets/route-log-output.ts';
import { realClock } from '../../../cli/runtime.ts';
import { freePort, waitFor } from '../../../deploy/demo/local-daemon.ts';
import type { NodeRouteRequest } from '../../../proto/api/routes.ts';
import type { AuditRecord } from '../../../proto/objects/access.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';

describe('audit log: the uid of a local client', () => {
  const own = `uid ${process.getuid!()}`;
  let folder: string;
  let server: Server;
  let names: Promise<string>[];
  let earlier: string[];
  const children = () => readFileSync(`/proc/self/task/${process.pid}/children`, 'utf8').match(/\d+/g) ?? [];
  const started = () => children().filter((pid) => !earlier.includes(pid));

  beforeEach(async () => {
    folder = mkdtempSync(join(tmpdir(), 'shoal-uid-'));
    [names, earlier] = [[], children()];
    const nameOf = localClientNames(realClock);
    server = createServer((connection) => {
      names.push(nameOf(connection));
      connection.destroy();
    });
    await once(server.listen(join(folder, 'socket')), 'listening');
  });
  afterEach(() => {
    for (const pid of started()) process.kill(Number(pid));
    server.close();
    rmSync(folder, { recursive: true });
  });

  const visit = () => once(connect(join(folder, 'socket')).resume(), 'close');

  it('is looked up with only one helper process when 100 clients disconnect before the response', async () => {
    await Promise.all(Array.from({ length: 100 }, visit));
    assert.deepEqual(await Promise.all(names), Array(100).fill(own));
    assert.equal(started().length, 1);
  });

  it('is correct for each client when different users connect alternately', async function () {
    if (process.getuid!() !== 0) this.skip();
    chmodSync(folder, 0o711);
    chmodSync(join(folder, 'socket'), 0o666);
    for (const uid of [4321, 0, 2_000_000_000]) {
      const options = { uid, cwd: folder, env: { PATH: '/usr/bin' } };
      await once(execFile('curl', ['-q', '--unix-socket', 'socket', 'http://localhost/'], options), 'close');
    }
    assert.deepEqual(await Promise.all(names), ['uid 4321', 'uid 0', 'uid 2000000000']);
  });

  it('is still found after the lookup process was killed', async () => {
    await visit();
    await names[0];
    process.kill(Number(started()[0]));
    await waitFor('the process to exit', 10_000, () => started().length === 0);
    await visit();
    assert.equal(await names[1], own);
  });

  it('is unknown on a host without perl', async () => {
    const { PATH } = process.env;
    process.env.PATH = folder;
    await visit().finally(() => Object.assign(process.env, { PATH }));
    await visit();
    assert.deepEqual(await Promise.all(names), ['uid unknown', 'uid unknown']);
  });
});

describe('audit log: output to a syslog server', () => {
  let port: number;
  let received: string;
  let logged: string[];
  let stop: () => Promise<unknown>;

  beforeEach(async () => {
    [port, received, logged, stop] = [await freePort(), '', [], async () => {}];
  });
  afterEach(() => stop());

  function open(protocol: string): (ID: string) => void {
    const error = ({ record }: { record?: AuditRecord }) => void logged.push(record?.ID ?? 'no record');
    const output = openAuditOutput(`syslog+${protocol}://127.0.0.1:${port}`, realClock, {
      ...silentLog,
      error,
    });
    return (ID) => output({ ID } as AuditRecord);
  }

  const receive = (bytes: Buffer): void => {
    received += bytes;
  };
  const servers = {
    async tcp(serve = (connection: Socket): unknown => connection.on('data', receive)) {
      const connections: Socket[] = [];
      const server = createServer((connection) => connections.push(connection) && serve(connection));
      await once(server.listen(port, '127.0.0.1'), 'listening');
      stop = () => {
        for (const connection of connections) connection.destroy();
        return new Promise((resolve) => server.close(resolve));
      };
    },
    async udp() {
      const socket = createSocket('udp4').on('message', receive);
      await once(socket.bind(port, '127.0.0.1'), 'listening');
      stop = () => once(socket.close(), 'close');
    },
  };
  const ids = () => [...received.matchAll(/"ID":"(\w+)"/g)].map(([, id]) => id);
  const arrival = (id: string) => waitFor(`record ${id}`, 10_000, () => ids().includes(id));

  for (const protocol of ['tcp', 'udp'] as const) {
    it(`delivers every record in order over ${protocol}, including the first after the server restarts`, async () => {
      const write = open(protocol);
      await servers[protocol]();
      write('e1');
      await arrival('e1');
      await stop();
      await servers[protocol]();
      for (const id of ['e2', 'e3', 'e4']) write(id);
      await arrival('e4');
      assert.deepEqual([ids(), logged], [['e1', 'e2', 'e3', 'e4'], []]);
      assert.match(received, /^<86>1 \d{4}-\S+Z \S+ shoal-audit - - - \{"ID":"e1"\}/);
    });

    it(`falls back to the daemon's log while the ${protocol} server is down`, async () => {
      const write = open(protocol);
      for (const id of ['e1', 'e2']) write(id);
      await waitFor('the errors', 10_000, () => logged.length >= 2);
      await servers[protocol]();
      write('e3');
      await arrival('e3');
      assert.deepEqual([ids(), logged], [['e3'], ['e1', 'e2']]);
    });
  }

  it('also takes the requests of routes, and logs a failure only once', async () => {
    const log = { ...silentLog, error: (_: object, message: string) => void logged.push(message) };
    const write = openRouteLogOutput(`syslog+tcp://127.0.0.1:${port}`, 'h1', { clock: realClock, log });
    const requests = [{ Path: '/a' }, { Path: '/b' }] as NodeRouteRequest[];
    write(requests);
    await waitFor('the error', 10_000, () => logged.length > 0);
    await servers.tcp();
    write(requests);
    await waitFor('the requests', 10_000, () => received.includes('/b'));
    assert.match(received, /^<134>1 \S+ \S+ shoal-routes - - - \{"Path":"\/a","Node":"h1"\}\n<134>/);
    assert.equal(logged.length, 1);
  });

  it('falls back to the daemon’s log when the server resets the connection', async () => {
    await servers.tcp((connection) => connection.once('data', () => connection.resetAndDestroy()));
    open('tcp')('e1');
    await waitFor('the error', 10_000, () => logged.length > 0);
    assert.deepEqual(logged, ['e1']);
  });
});
