/** Tests a manager that leaves its swarm. Leaving needs --force, because the manager may have the last copy of the state. Leaving can be undone. */
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { existsSync, readdirSync, readFileSync, renameSync, statSync, writeFileSync } from 'node:fs';
import { createServer, type Server } from 'node:net';
import { join } from 'node:path';
import { pack, unpack } from 'msgpackr';
import { TestDaemon, waitFor } from './daemon.ts';

const boundMs = 40_000;

describe('a manager that leaves', function () {
  this.timeout(240_000);
  let manager: TestDaemon;
  let inTheWay: Server | undefined;

  const path = (...names: string[]) => join(manager.dataDir, ...names);
  /** The error of a command that must fail. */
  const refused = async (...args: string[]): Promise<string> => {
    const { status, stderr } = await manager.shoal(...args);
    assert.equal(status, 1, `shoal ${args.join(' ')} was to be refused`);
    return stderr;
  };
  const restartWith = async (change: () => void | Promise<void>): Promise<void> => {
    await manager.end();
    await change();
    await manager.run();
  };
  const occupyPort = () =>
    new Promise<void>((resolve, reject) => {
      inTheWay = createServer().once('error', reject).listen(manager.port, '127.0.0.1', resolve);
    });
  const freePort = () =>
    new Promise<void>((resolve) => {
      if (inTheWay) inTheWay.close(() => resolve());
      else resolve();
      inTheWay = undefined;
    });
  /** Checks that the swarm is complete: its node, its config, and its service with both tasks running. */
  const isWhole = async (): Promise<void> => {
    await waitFor('the service to run', boundMs, async () =>
      (await manager.shoal('service', 'ls')).stdout.includes('2/2'),
    );
    assert.match(await manager.out('config', 'ls'), /\bkept\b/);
    assert.equal(await manager.out('node', 'inspect', 'self', '--format', '{{.ID}}'), nodeId);
  };
  let nodeId: string;

  before(async () => {
    manager = await TestDaemon.start('m1');
    await manager.out('swarm', 'init');
    nodeId = await manager.out('node', 'inspect', 'self', '--format', '{{.ID}}');
    await manager.shoalWith('x', 'config', 'create', 'kept', '-');
    await manager.out('service', 'create', '--name', 'web', '--replicas', '2', 'nginx');
  });

  after(async () => {
    await freePort();
    await manager.destroy();
  });

  it('keeps its log when another process uses its port, unless --force is given', async () => {
    await restartWith(occupyPort);
    const words = await refused('swarm', 'leave');
    assert.match(words, /another process uses this port/);
    assert.match(words, /last copy of the swarm.*`--force`/);
    await freePort();
    await restartWith(() => {});
    await isWhole();
  });

  it('keeps its log when its data keys are damaged, unless --force is given', async () => {
    const file = path('raft', 'data-keys');
    const before = readFileSync(file);
    await restartWith(() => {
      const keys = unpack(before) as { plain: { current: number } };
      writeFileSync(file, pack({ ...keys, plain: { ...keys.plain, current: 9 } }));
    });
    assert.match(await refused('swarm', 'leave'), /last copy of the swarm/);
    await restartWith(() => writeFileSync(file, before));
    await isWhole();
  });

  it('prints working instructions for returning to the swarm when it leaves with --force', async () => {
    for (const isHindered of [false, true]) {
      if (isHindered) await restartWith(occupyPort);
      const { status, stdout, stderr } = await manager.shoal('swarm', 'leave', '--force');
      assert.deepEqual([status, stdout.trim()], [0, 'Node left the swarm.'], stderr);
      assert.deepEqual([existsSync(path('raft')), existsSync(path('node.json'))], [false, false]);
      assert.match(await manager.out('info'), /Swarm: inactive/);
      await freePort();
      const command = /To bring the swarm back, run: shoal (swarm leave --undo \S+)/.exec(stderr)?.[1];
      assert.ok(command, stderr);
      assert.match(
        await refused('swarm', 'leave', '--undo', 'other'),
        /there is no saved state "other" to return to/,
      );
      assert.equal(await manager.out(...command.split(' ')), 'This node is back in its swarm.');
      await isWhole();
    }
    assert.match(await refused('swarm', 'leave', '--undo'), /already part of a swarm/);
    assert.deepEqual(readdirSync(path('left')), []);
  });

  it('carries no containers over to the next swarm when it leaves with --force after a failed start', async () => {
    const containers = () => readFileSync(path('simulated-engine.json'), 'utf8');
    await restartWith(occupyPort);
    await manager.out('swarm', 'leave', '--force');
    await freePort();
    assert.ok(containers().includes(nodeId), 'they run on');
    await manager.out('swarm', 'init');
    await waitFor('them to be removed', boundMs, () => !containers().includes(nodeId));
    await manager.out('swarm', 'leave', '--force');
    const [first] = readdirSync(path('left'));
    await manager.out('swarm', 'leave', '--undo', first!);
    await isWhole();
  });

  it('reports the name, the location and a remedy when one of its files is missing', async () => {
    const cases: [string, RegExp][] = [
      ['raft', /\/data\/raft contains no Raft log.*restore that directory/],
      ['node.json', /\/data\/node\.json is missing: write \{"listenAddress"/],
      [
        'certificates',
        /\/data\/certificates contains no certificate of this node: restore the certificate directory/,
      ],
    ];
    let putBack = (): void => {};
    for (const [part, words] of cases) {
      await restartWith(() => {
        putBack();
        renameSync(path(part), path(`${part}.away`));
        putBack = () => renameSync(path(`${part}.away`), path(part));
      });
      for (const command of ['node ls', 'swarm init', 'swarm leave'])
        assert.match(await refused(...command.split(' ')), words);
      assert.ok(!existsSync(path(part)), `${part} is not made anew`);
    }
    await restartWith(putBack);
    await isWhole();
  });

  it('refuses files that a newer version wrote, and does not change them', async () => {
    const [segment = '', snapshot = ''] = ['log-', 'snapshot-'].map((kind) =>
      join('raft', readdirSync(path('raft')).find((name) => name.startsWith(kind))!),
    );
    const withDigit = (bytes: Buffer) =>
      Buffer.concat([bytes.subarray(0, 7), Buffer.from('9'), bytes.subarray(8)]);
    const withFormat = (bytes: Buffer) =>
      Buffer.from(JSON.stringify({ ...JSON.parse(String(bytes)), format: 9 }));
    const cases: [name: string, latest: number, newer: (bytes: Buffer) => Uint8Array][] = [
      [segment, 1, withDigit],
      [snapshot, 1, withDigit],
      [join('raft', 'data-keys'), 5, (bytes) => pack({ ...unpack(bytes), format: 9 })],
      ['node.json', 1, withFormat],
      [join('agent', 'format.json'), 1, withFormat],
    ];
    let putBack = (): void => {};
    for (const [name, latest, newer] of cases) {
      let before = '';
      await restartWith(() => {
        putBack();
        const older = readFileSync(path(name));
        putBack = () => writeFileSync(path(name), older);
        writeFileSync(path(name), newer(older));
        before = fingerprint(manager.dataDir);
      });
      for (const command of ['node ls', 'swarm leave'])
        assert.match(
          await refused(...command.split(' ')),
          new RegExp(`has format 9, and this shoald reads formats up to ${latest}:`),
        );
      assert.equal(fingerprint(manager.dataDir), before, name);
    }
    await restartWith(putBack);
    await isWhole();
  });

  it('leaves no unencrypted data when autolock is on, and can be unlocked after returning to the swarm', async () => {
    const key = /SWMKEY-1-\S+/.exec(await manager.out('swarm', 'update', '--autolock=true'))?.[0] ?? '';
    const nodeKey = (...names: string[]) =>
      readFileSync(path(...names, 'certificates', 'swarm-node.key'), 'utf8');
    await waitFor('the key to be sealed', boundMs, () => nodeKey().includes('ENCRYPTED'));
    await restartWith(() => {});
    // Autolock replaces the data key in the background, so the file stays the same only once the manager is locked.
    const dataKeys = readFileSync(path('raft', 'data-keys'));
    assert.match(await refused('swarm', 'leave'), /encrypted and locked.*`--force`/);
    const { stderr } = await manager.shoal('swarm', 'leave', '--force');
    const name = /--undo (\S+)/.exec(stderr)?.[1] ?? '';
    assert.match(nodeKey('left', name), /ENCRYPTED/);
    assert.deepEqual(readFileSync(path('left', name, 'raft', 'data-keys')), dataKeys);
    assert.match(await manager.out('swarm', 'leave', '--undo'), /back in its swarm, and locked/);
    assert.equal((await manager.shoalWith(`${key}\n`, 'swarm', 'unlock')).status, 0);
    await isWhole();
  });
});

/** A hash of the names and contents of all files below `folder`, except those of the simulated engine. */
function fingerprint(folder: string): string {
  const hash = createHash('sha256');
  for (const name of (readdirSync(folder, { recursive: true }) as string[]).sort()) {
    const isFile = statSync(join(folder, name)).isFile();
    if (name === 'simulated-engine.json') continue;
    hash.update(`${name}\0`);
    if (isFile) hash.update(readFileSync(join(folder, name)));
  }
  return hash.digest('hex');
}
