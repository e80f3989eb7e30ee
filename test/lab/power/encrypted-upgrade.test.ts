/** Upgrades an unencrypted cluster of the previous release under requests, on kernels with WireGuard. It ends with the step of `shoal setup --upgrade`. */
import assert from 'node:assert/strict';
import { realClock } from '../../../cli/runtime.ts';
import { encryptIfPossible } from '../../../cli/setup/encryption.ts';
import { daemonVersionLabel, encryptionLabel } from '../../../proto/objects/node-labels.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import { type Load, startLoad } from '../clients/http-load.ts';
import { clientOf, containerFingerprint, formCluster } from '../cluster.ts';
import { type Lab, type LabHost, repositoryRoot, waitFor } from '../lab.ts';
import { captureDuring } from '../networks/capture.ts';
import { create, nodeNamed, waitForRunning, webServer } from '../requests.ts';
import { safety } from '../safety.ts';
import { buildRelease, previousVersion } from '../upgrade/previous-release.ts';
import { labWithOwnKernels, ownKernelsMissing } from './own-kernels.ts';
import { stopShoald } from './shutdown.ts';

const rows = 'private-rows';
const patienceMs = 180_000;
const requestsPerSecond = 5;

describe('lab: an upgrade that turns encryption on', function () {
  this.timeout(900_000);
  let lab: Lab;
  let manager: LabHost;
  let worker: LabHost;
  let load: Load | undefined;

  /** The task runs on the manager, so each request to the worker passes between the hosts. */
  const request = () =>
    waitFor('an answer through the worker', patienceMs, () =>
      lab.script('exec', 'sw', 'curl', '-fsm5', '--noproxy', '*', `http://${worker.address}:8080/`),
    );
  const isReadable = async () => (await captureDuring(lab, request)).includes(rows);

  async function upgrade(host: LabHost): Promise<void> {
    await host.exec('sh', '-c', stopShoald);
    host.release = repositoryRoot;
    await host.startShoald();
    await waitFor(`${host.name} to run the new release`, patienceMs, async () => {
      const { Labels } = (await nodeNamed(manager, host.name)).Description.Engine;
      return Labels[daemonVersionLabel] === packageVersion() && Labels[encryptionLabel] === 'wireguard';
    });
  }

  before(async function () {
    if (ownKernelsMissing()) return this.skip();
    const previous = await buildRelease(previousVersion);
    lab = await labWithOwnKernels(2, 'shoal-encrypted-upgrade');
    [manager, worker] = [lab.host(1), lab.host(2)];
    for (const host of lab.hosts) host.release = previous;
    await formCluster(lab, 1);
    await manager.shoal('swarm', 'update', '--dispatcher-heartbeat', '20s');
    await create(manager, 'db', '--publish=8080:80', '--constraint=node.hostname==h1', ...webServer(rows));
    await waitForRunning(manager, 'db', 1);
    await request();
  });

  after(async () => {
    await load?.finish();
    await lab?.down();
  });

  it('fails no request, restarts no container, and leaves nothing readable', async () => {
    const containers = await containerFingerprint(manager);
    load = startLoad(
      [lab.scriptPath, 'exec', 'sw'],
      lab.environment,
      worker.address,
      8080,
      requestsPerSecond,
    );
    for (const host of [worker, manager]) await upgrade(host);
    assert.ok(await isReadable());
    await encryptIfPossible(clientOf(manager), realClock);
    for (const host of lab.hosts)
      await waitFor(`a handshake on ${host.name}`, patienceMs, async () => {
        return /\t[1-9]\d*$/m.test((await host.exec('wg', 'show', 'all', 'latest-handshakes')).stdout);
      });
    await request();
    safety.ok(!(await isReadable()));
    const { failures, succeeded, latencyMs } = await load.finish();
    console.log(`      ${succeeded} requests, the slowest in ${Math.round(latencyMs.most)} ms`);
    assert.deepEqual(failures, []);
    assert.deepEqual(await containerFingerprint(manager), containers);
  });
});
