import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { compareSpecs } from '../../../manager/model/services/dirty-task.ts';
import {
  grants,
  grantsFor,
  privilegesOf,
  readGrants,
  requireGrants,
} from '../../../proto/options/privilege-grants.ts';
import { parseDevice, parseGpus, parseSecurityOption } from '../../../proto/options/privileges.ts';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import { makeCluster, makeSpec } from '../../manager/orchestrator/world/objects.ts';

const clusterThatAllows = (value?: string) =>
  makeCluster({ Spec: { Labels: value === undefined ? {} : { 'shoal.allow-privileges': value } } }).Spec;

describe('privileges', () => {
  it('are read from labels', () => {
    assert.equal(privilegesOf({ 'com.example': 'x', 'shoal.privileged': 'false' }), undefined);
    const labels = {
      'shoal.privileged': 'true',
      'shoal.devices': '/dev/fuse, /dev/snd:/dev/sound:rw',
      'shoal.security-opt': 'seccomp:unconfined,no-new-privileges:true',
      'shoal.ipc': 'host',
      'shoal.pid': 'host',
      'shoal.shm-size': '64m',
      'shoal.gpu': 'gpu',
    };
    assert.deepEqual(privilegesOf(labels), {
      privileged: true,
      devices: [
        { host: '/dev/fuse', container: '/dev/fuse', permissions: 'rwm' },
        { host: '/dev/snd', container: '/dev/sound', permissions: 'rw' },
      ],
      securityOpt: ['seccomp=unconfined', 'no-new-privileges'],
      ipc: 'host',
      pid: 'host',
      shmBytes: 64 * 1024 * 1024,
      gpu: 'gpu',
    });
    assert.deepEqual(grantsFor(privilegesOf(labels)!), [...grants]);
  });

  for (const [labels, needs] of [
    [{ 'shoal.privileged': 'true' }, ['privileged']],
    [{ 'shoal.devices': '/dev/fuse' }, ['devices']],
    [{ 'shoal.gpu': 'gpu' }, ['devices']],
    [{ 'shoal.gpus': 'all' }, ['devices']],
    [{ 'shoal.runtime': 'nvidia' }, ['devices']],
    [{ 'shoal.devices': 'example.com/gpu=0' }, ['devices']],
    [{ 'shoal.security-opt': 'no-new-privileges' }, []],
    [{ 'shoal.security-opt': 'apparmor=unconfined' }, ['security-opt']],
    [{ 'shoal.ipc': 'private' }, []],
    [{ 'shoal.ipc': 'host' }, ['ipc']],
    [{ 'shoal.pid': 'host' }, ['pid']],
    [{ 'shoal.shm-size': '1g' }, []],
  ] as const) {
    it(`the labels ${JSON.stringify(labels)} require a grant for ${needs.join() || 'nothing'}, and nothing is granted by default`, () => {
      assert.deepEqual(grantsFor(privilegesOf(labels)!), needs);
      const ask = (allowed?: string) => requireGrants(clusterThatAllows(allowed), labels);
      ask('all');
      ask(needs.join());
      for (const allowed of [undefined, '', 'none', 'nonsense']) {
        if (needs.length === 0) ask(allowed);
        else {
          assert.throws(
            () => ask(allowed),
            (error) =>
              isShoalError(error, 'permission-denied') &&
              error.message.includes(`shoal swarm update --allow-privileges ${needs.join()}`),
          );
        }
      }
    });
  }

  it('the cluster setting allows all, none or a list of privileges', () => {
    assert.deepEqual(readGrants('pid, devices'), ['devices', 'pid']);
    assert.throws(() => readGrants('devices,root'), /must be all, none, or some of privileged,/);
  });

  it('shared GPUs are written as for docker run, but without a count', () => {
    assert.deepEqual(parseGpus('all'), { Count: -1, Capabilities: [['gpu']] });
    assert.deepEqual(parseGpus('"device=0,GPU-a1",driver=nvidia,"capabilities=compute,video"'), {
      Driver: 'nvidia',
      DeviceIDs: ['0', 'GPU-a1'],
      Capabilities: [['compute', 'video', 'gpu']],
    });
    for (const bad of ['', '2', 'count=2', 'all,', 'device=', 'device=0,all', 'all,driver=cdi', 'all,x=y'])
      assert.equal(parseGpus(bad), undefined, bad);
  });

  it('devices must be below /dev', async () => {
    for (const bad of [
      '',
      'fuse',
      '/etc/passwd',
      '/dev/../etc',
      '/dev',
      '/dev/a:b',
      '/dev/a:/x:q',
      '/dev/a:/x:rr',
      '/dev/a:/b:r:w',
    ]) {
      assert.equal(parseDevice(bad), undefined, bad);
    }
    assert.deepEqual(parseDevice('/dev/a:r'), { host: '/dev/a', container: '/dev/a', permissions: 'r' });
    await fc.assert(
      fc.property(fc.string(), (text) => {
        const device = parseDevice(text);
        assert.ok(device === undefined || device.host.startsWith('/dev/'));
      }),
    );
    for (const bad of ['seccomp=/etc/profile.json', 'seccomp=', 'label=', 'x', 'apparmor=']) {
      assert.equal(parseSecurityOption(bad), undefined, bad);
    }
  });

  it('changing a privilege replaces the tasks, but changing another label does not', () => {
    const spec = (labels: Record<string, string>) => makeSpec({ Labels: labels });
    assert.equal(compareSpecs(spec({}), spec({ 'shoal.shm-size': '64m' })), 'container');
    assert.equal(compareSpecs(spec({}), spec({ 'shoal.rotate': 'none' })), 'none');
  });
});
