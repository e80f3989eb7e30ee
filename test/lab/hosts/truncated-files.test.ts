/** Truncates each of the agent's files in turn, with a real engine and the kernel's data plane. The agent can rebuild every file. */
import assert from 'node:assert/strict';
import { cpSync, existsSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { truncationsOf } from '../../cli/daemon/directory/truncations.ts';
import { containerFingerprint, formCluster } from '../cluster.ts';
import { Lab, labMissing, waitFor } from '../lab.ts';
import { create, waitForRunning, webServer } from '../requests.ts';

const patienceMs = 60_000;

describe('lab: a truncated file of the agent', () => {
  let lab: Lab;

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(1, 'shoal-truncated');
    await formCluster(lab, 1);
  });

  after(() => lab?.down());

  it('is named in the log, and the node keeps its container and programs its networks', async () => {
    const host = lab.host(1);
    const folder = join(host.dataDir, 'agent');
    const answers = () =>
      waitFor('an answer at the published port', patienceMs, async () => {
        const { stdout } = await host.exec('curl', '-s', '-m', '2', `http://${host.address}:8000/`);
        return stdout.includes('hello');
      });
    await create(host, 'web', '--publish', '8000:80', ...webServer('hello'));
    await host.shoal('swarm', 'update', '--cleanup-after', '24h');
    await waitForRunning(host, 'web', 1);
    await answers();
    const containers = await containerFingerprint(host);
    await host.killShoald('SIGTERM');
    // Creates these files by hand. The daemon writes them only after an engine was killed or after it has seen an unused image.
    writeFileSync(join(folder, 'engine-remnants.json'), '["shoal4097"]');
    writeFileSync(join(folder, 'unused-images.json'), '{"format":1,"since":{}}');
    assert.ok(existsSync(join(folder, 'settings-before.json')));
    const copy = `${host.dataDir}-agent`;
    cpSync(folder, copy, { recursive: true });
    // The self-test of the disk only writes this file.
    rmSync(join(copy, 'write-test'), { force: true });

    for (const { file, bytes } of truncationsOf(copy)) {
      cpSync(join(copy, file), join(folder, file));
      truncateSync(join(folder, file), bytes);
      const logStart = readFileSync(host.logPath, 'utf8').length;
      // Deletes the previous daemon's rules, which would otherwise keep forwarding traffic.
      await host.exec('nft', 'delete', 'table', 'inet', 'shoal');
      await host.startShoald();
      await waitFor(`the log to name ${file} with ${bytes} bytes`, patienceMs, async () =>
        readFileSync(host.logPath, 'utf8').includes(`${file} is damaged`, logStart),
      );
      await answers();
      await waitForRunning(host, 'web', 1);
      assert.deepEqual(await containerFingerprint(host), containers, `${file} with ${bytes} bytes`);
      await host.killShoald('SIGTERM');
    }
  });
});
