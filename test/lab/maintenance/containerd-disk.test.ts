/** Tests an engine whose containerd image store is on a different disk than the engine's directory. */
import assert from 'node:assert/strict';
import type { HostChecks } from '../../../proto/objects/host-checks.ts';
import { engineDiskLabel } from '../../../proto/objects/node-labels.ts';
import { clientOf, formCluster, nodesSeenBy } from '../cluster.ts';
import { Lab, labMissing, newestEngineFolders, waitFor } from '../lab.ts';
import { containerdDirectory, fillDisk, useSmallDisk } from './host-faults.ts';

describe('lab: a separate disk for containerd’s images', function () {
  this.timeout(300_000);
  let lab: Lab;

  after(() => lab?.down());

  it('the node’s disk label, the host checks and the cleanup policy all measure the separate disk', async function () {
    if (labMissing() || newestEngineFolders === undefined) return this.skip();
    lab = await Lab.up(1, 'shoal-containerd', {
      LAB_IMAGE_STORE: 'containerd',
      LAB_ENGINE_BIN: newestEngineFolders,
    });
    const host = lab.host(1);
    const directory = containerdDirectory(host);
    await useSmallDisk(lab, host, directory);
    await formCluster(lab, 1);
    const labelBecomes = (text: string | undefined) =>
      waitFor('the label', 15_000, async () => {
        assert.equal((await nodesSeenBy(host))[0]?.Description.Engine.Labels[engineDiskLabel], text);
        return true;
      });
    const free = await fillDisk(host, directory);
    await labelBecomes(`the disk of ${directory} is more than 95 % full`);
    const { Hosts } = await clientOf(host).get<HostChecks>('/swarm/checks');
    const withImages = Hosts[0]?.Disks?.filter(({ HasImages }) => HasImages);
    assert.deepEqual(
      withImages?.map(({ Path, UsedShare }) => [Path, UsedShare > 0.95]),
      [[directory, true]],
    );
    const { stdout } = await host.shoal('swarm', 'update', '--dry-run', '--cleanup-min-free', '10%');
    assert.match(stdout, /image busybox:lab: would be removed in 10m.*unless enough space is free/);
    await free();
    await labelBecomes(undefined);
  });
});
