/**
 * Runs the daemon and the client of the arm64 package under qemu-user, with a simulated engine. qemu is named on the command line,
 * because registering it with binfmt_misc would change the whole machine.
 */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, relative } from 'node:path';
import { promisify } from 'node:util';
import { describePackage, makeOwnPackage } from '../../../cli/setup/package/debian-package.ts';
import { TestDaemon } from '../../cli/clusters/daemon.ts';
import { waitFor } from '../lab.ts';

const run = promisify(execFile);
const qemu = '/usr/bin/qemu-aarch64';
const libraries = '/usr/aarch64-linux-gnu';
/** The value of e_machine in the header of an ELF file for arm64. */
const elfArm64 = 183;

describe('lab: the arm64 package', function () {
  this.timeout(300_000);
  const daemons: TestDaemon[] = [];
  let folder: string;
  let tree: string;
  before(async function () {
    const needed = ['libstdc++.so.6', 'libatomic.so.1'].map((name) => join(libraries, 'lib', name));
    if (![qemu, ...needed].every(existsSync)) return this.skip();
    folder = mkdtempSync(join(tmpdir(), 'shoal-arm64-'));
    tree = join(folder, 'tree');
    const path = await makeOwnPackage('arm64', folder);
    assert.equal((await describePackage(path)).architecture, 'arm64');
    await run('dpkg-deb', ['--raw-extract', path, tree]);
  });
  after(async () => {
    for (const daemon of daemons) await daemon.destroy();
    if (folder) rmSync(folder, { recursive: true });
  });

  it('has the files of its checksums, and no native code except Node for arm64', async () => {
    await run('md5sum', ['--check', '--strict', '--quiet', 'DEBIAN/md5sums'], { cwd: tree });
    const native = readdirSync(tree, { recursive: true, withFileTypes: true })
      .filter((entry) => entry.isFile())
      .map((entry) => join(entry.parentPath, entry.name))
      .flatMap((path) => {
        const data = readFileSync(path);
        return data.toString('latin1', 0, 4) === '\x7fELF'
          ? [[relative(tree, path), data.readUInt16LE(18)]]
          : [];
      });
    assert.deepEqual(native, [['usr/lib/shoal/bin/node', elfArm64]]);
  });

  it('joins a cluster and runs a task', async () => {
    const installation = join(tree, 'usr/lib/shoal');
    const node = join(folder, 'node');
    // The Cortex-A72 of a Raspberry Pi 4 lacks pointer authentication, which qemu emulates very slowly.
    const script = `#!/bin/sh\nexec ${qemu} -cpu cortex-a72 -L ${libraries} ${installation}/bin/node "$@"\n`;
    writeFileSync(node, script, { mode: 0o755 });
    const manager = await TestDaemon.start('manager');
    const arm = await TestDaemon.create('arm', { SHOAL_NODE: node }, join(installation, 'deploy/run-daemon'));
    daemons.push(manager, arm);
    arm.programs = join(installation, 'dist/cli');
    await arm.run();
    await manager.out('swarm', 'init');
    const token = await manager.out('swarm', 'join-token', '-q', 'worker');
    const client = [join(arm.programs, 'shoal.js'), '-H', `unix://${arm.socket}`];
    // On a busy machine, the emulated daemon can use up the first request's 10 s for loading its .proto files.
    await waitFor('the join', 120_000, () =>
      run(node, [...client, 'swarm', 'join', '--token', token, manager.address]),
    );
    await manager.out(
      'service',
      'create',
      '-d',
      '--name',
      'web',
      '--constraint',
      'node.hostname==arm',
      'web:1',
    );
    await waitFor('a task on the arm64 node', 120_000, async () =>
      (await manager.out('service', 'ps', 'web', '--format', '{{.Node}} {{.CurrentState}}')).startsWith(
        'arm Running',
      ),
    );
  });
});
