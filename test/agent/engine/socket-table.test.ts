import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdir, mkdtemp, rm, symlink, writeFile } from 'node:fs/promises';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseContainerState } from '../../../agent/engine/docker/container-state.ts';
import { readListening } from '../../../agent/engine/docker/docker-sockets.ts';
import { mayHaveClients, parseListening } from '../../../agent/engine/socket-table.ts';

const row = (local: string, state = '0A') => `   0: ${local} 00000000:0000 ${state} 00000000:00000000 00:0`;
const any6 = '0'.repeat(32);
const mapped = '0000000000000000FFFF0000';

describe('the clients of a container', () => {
  const server = row('00000000:0050');
  const cases: [string, files: Record<string, string[]>, mayHave: boolean][] = [
    ['an idle server', { tcp: [server, row('0200000A:0050', '06')] }, false],
    ['a request', { tcp: [server, row('0200000A:0050', '01')] }, true],
    ['a half-closed request', { tcp6: [row(`${any6}:0050`), row(`${mapped}0200000A:0050`, '08')] }, true],
    ['its own health check', { tcp: [server, row('0100007F:0050', '01')] }, false],
    ['a connection that it has opened', { tcp: [server, row('0200000A:C350', '01')] }, false],
    ['a UDP port', { udp: [row('00000000:0035', '07')] }, true],
    ['the engine’s resolver', { udp: [row('0B00007F:9C41', '07')] }, false],
  ];
  for (const [name, files, mayHave] of cases)
    it(`are ${mayHave ? 'awaited' : 'not awaited'} for ${name}`, () => {
      const texts = new Map(Object.entries(files).map(([file, rows]) => [file, rows.join('\n')]));
      assert.equal(mayHaveClients(texts), mayHave);
    });
});

describe('the listening ports of a container', () => {
  const cases: [string, tcp: string[], tcp6: string[], ports: number[], loopbackPorts: number[]][] = [
    ['a heading and garbage', ['  sl  local_address rem_address   st', '0: x'], [], [], []],
    ['numeric order', [row('00000000:03E8'), row('0200000A:0050')], [], [80, 1000], []],
    ['both families', [row('00000000:0050')], [row(`${any6}:0050`), row(`${any6}:0051`)], [80, 81], []],
    ['connections', [row('0200000A:0050', '01'), row('0200000A:0051', '06')], [], [], []],
    ['127.0.0.0/8', [row('0100007F:0050'), row('0302017F:0051'), row('7F00000A:0052')], [], [82], [80, 81]],
    ['::1', [], [row(`${'0'.repeat(24)}01000000:0050`)], [], [80]],
    ['mapped addresses', [], [row(`${mapped}0100007F:0050`), row(`${mapped}0200000A:0051`)], [81], [80]],
    ['loopback and another address', [row('0100007F:0050')], [row(`${any6}:0050`)], [80], []],
    ['the engine’s resolver', [row('0B00007F:9C41')], [], [], []],
  ];
  for (const [name, tcp, tcp6, ports, loopbackPorts] of cases) {
    it(`are parsed: ${name}`, () => {
      const files = new Map(Object.entries({ tcp: tcp.join('\n'), tcp6: tcp6.join('\n') }));
      assert.deepEqual(parseListening(files), { ports, loopbackPorts });
    });
  }

  it('are read from the kernel, but only for a process of the container', async () => {
    await using server = createServer().listen(0, '127.0.0.1');
    await once(server, 'listening');
    const proc = await mkdtemp(join(tmpdir(), 'shoal-proc-'));
    await using _ = { [Symbol.asyncDispose]: () => rm(proc, { recursive: true }) };
    const container = { id: 'c'.repeat(64), pid: 7 };
    await mkdir(join(proc, '7'));
    await symlink(`/proc/${process.pid}/net`, join(proc, '7/net'));
    await writeFile(join(proc, '7/cgroup'), `0::/system.slice/docker-${container.id}.scope\n`);
    const found = await readListening(container, proc);
    assert.ok(found?.loopbackPorts.includes((server.address() as AddressInfo).port));
    for (const other of [{ id: 'd'.repeat(64) }, { pid: 8 }, { hidesSockets: true } as const])
      assert.equal(await readListening({ ...container, ...other }, proc), undefined);
  });

  it('are hidden by the host’s network and by sandboxes', () => {
    const State = { Status: 'running', Pid: 7, ExitCode: 0 };
    const hides = (HostConfig: object) =>
      parseContainerState({ Id: 'c', Name: 'c', Config: {}, State, HostConfig }).hidesSockets === true;
    const hiding = [{ NetworkMode: 'host' }, { Runtime: 'runsc' }, { Runtime: 'io.containerd.kata.v2' }];
    const plain = [{}, { Runtime: 'runc' }, { Runtime: 'nvidia' }, { Runtime: 'io.containerd.runc.v2' }];
    assert.deepEqual([...hiding, ...plain].filter(hides), hiding);
  });
});
