/** A real engine mounts a mirror's directory, while its count of mounts is right and while it is wrong. A tmpfs stands in for DRBD's device. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import type { UnreplicatedData } from '../../../proto/objects/pair.ts';
import { Lab, labMissing, repositoryRoot, waitFor } from '../lab.ts';
import { safety } from '../safety.ts';

describe('lab: the engine’s mount of a replicated volume', function () {
  this.timeout(120_000);
  let lab: Lab;
  let root: string;
  let volumes = 0;
  let name: string;
  let folder: string;
  let mountPoint: string;
  let deviceNumber: string;

  const sh = async (script: string) => (await lab.host(1).exec('sh', '-ec', script)).stdout.trim();
  const docker = async (...args: string[]) => (await lab.host(1).engine(...args)).stdout.trim();
  const countMounts = async () => Number(await sh(`findmnt -rn --mountpoint ${mountPoint} | wc -l`));
  const filesIn = (id: string) => docker('exec', id, 'ls', '/data');
  const create = (program = 'sleep', ...flags: string[]) =>
    docker('create', '--network=none', '-v', `${name}:/data`, ...flags, 'busybox:lab', program, '1000');

  async function agent(operation: string, containerId = ''): Promise<UnreplicatedData | null> {
    const program = join(import.meta.dirname, 'pointer-program.js');
    const printed = await sh(
      `${process.execPath} ${program} ${operation} ${folder} ${deviceNumber} ${containerId}`,
    );
    return JSON.parse(printed || 'null');
  }

  /** Afterwards the engine counts a mount that doesn't exist. Returns the container for which it counts that mount. */
  async function loseMount(): Promise<string> {
    const holder = await docker('start', await create());
    await sh(`umount ${mountPoint}`);
    return holder;
  }

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(1);
    root = await docker('info', '--format', '{{.DockerRootDir}}');
  });

  beforeEach(async () => {
    name = `data${++volumes}`;
    folder = `${root}/shoal-mirrors/${name}`;
    mountPoint = `${root}/volumes/${name}/_data`;
    deviceNumber = await sh(`mkdir -p ${folder}/mount; cd ${folder}; mount -t tmpfs --make-shared tmpfs mount
      mkdir mount/_data; touch mount/_data/rows; mountpoint -d mount`);
    await agent('ensure');
  });

  after(() => lab?.down());

  it('leaves only the engine’s own mount, also after a failed start', async () => {
    await assert.rejects(agent('start', await create('no-such-program')), /no-such-program/);
    assert.equal(await countMounts(), 0);
    const id = await create();
    await agent('start', id);
    safety.equal(await filesIn(id), 'rows');
    assert.equal(await countMounts(), 1);
    await docker('kill', id);
    await waitFor('the engine to unmount', 30_000, async () => (await countMounts()) === 0);
    assert.match(await sh(`ls ${mountPoint}`), /NOT-MOUNTED/);
  });

  it('gives a container the data although the engine mounts nothing, and loses none with the engine’s volume', async () => {
    const holder = await loseMount();
    await sh(`rm -r ${mountPoint}`);
    await assert.rejects(
      create('sleep', '--name=plain').then((id) => docker('start', id)),
      /no such file/,
    );
    await agent('ensure');
    const id = await create();
    await agent('start', id);
    safety.equal(await filesIn(id), 'rows');
    safety.equal(await sh(`ls ${mountPoint}`), 'rows');
    assert.equal(await agent('check'), null);
    await docker('rm', '-f', holder, id, 'plain');
    await docker('volume', 'rm', name);
    safety.equal(await sh(`ls ${folder}/mount/_data`), 'rows');
  });

  it('removes the engine’s volume after a forced unmount has removed its mount point', async () => {
    const holder = await loseMount();
    await sh(`rm -r ${mountPoint}`);
    await docker('rm', '-f', holder);
    await agent('remove');
    await assert.rejects(docker('volume', 'inspect', name), /no such volume/i);
    safety.equal(await sh(`ls ${folder}/mount/_data`), 'rows');
  });

  it('removes the second mount of an interrupted start', async () => {
    await agent('exit-in-start', await create());
    assert.equal(await countMounts(), 2);
    await agent('check');
    assert.equal(await countMounts(), 1);
  });

  it('starts no container on anything but the volume’s device', async () => {
    const id = await create();
    await sh(`mount -t tmpfs tmpfs ${mountPoint}`);
    await safety.rejects(agent('start', id), /something else is mounted/);
    await sh(`umount ${mountPoint}; cd ${folder}/mount; mv _data other; ln -s other _data`);
    await safety.rejects(agent('start', id), /is a symbolic link/);
    await sh(`umount ${folder}/mount; mkdir ${folder}/mount/_data`);
    await safety.rejects(agent('start', id), /is not on the volume's device/);
    assert.equal(await docker('inspect', '-f', '{{.State.Status}}', id), 'created');
  });

  it('names a container on the bare directory, and keeps its files although a mount covers them', async () => {
    await loseMount();
    await docker('start', await create('sleep', '--name=misled'));
    await docker('exec', 'misled', 'sh', '-c', 'touch /data/new /data/.hidden; chown 7:8 /data');
    const id = await create();
    await safety.rejects(agent('start', id), /container misled runs without the data/);
    assert.deepEqual(await agent('check'), { Containers: ['misled'], Directories: [] });
    assert.match(await filesIn('misled'), /new/);
    await docker('rm', '-f', 'misled');
    await agent('start', id);
    const [kept] = (await agent('check'))!.Directories;
    assert.equal(await sh(`LC_ALL=C ls -A ${kept}; stat -c %u:%g ${kept}`), '.hidden\nnew\n7:8');
    safety.equal(await filesIn(id), 'rows');
    await sh(`rm -r ${kept}`);
    assert.equal(await agent('check'), null);
  });

  for (const step of ['terminate', 'kill']) {
    it(`step ${step} ends the volume’s containers, but not one that mounts the engine’s whole directory`, async () => {
      const user = await create('sleep', '--init');
      await agent('start', user);
      const monitor = await docker(
        'run',
        '-d',
        '--init',
        '--network=none',
        '-v',
        `${root}:/engine:ro`,
        'busybox:lab',
        'sleep',
        '1000',
      );
      assert.equal(await docker('exec', monitor, 'ls', `/engine/volumes/${name}/_data`), 'rows');
      const [major, minor] = deviceNumber.split(':');
      const variables = `NAME=${name} RESOURCE=${name} MAJOR=${major} MINOR=${minor} LOCKS=/run/locks GRACE_SECONDS=10`;
      await sh(`${variables} sh ${repositoryRoot}/agent/volumes/mirrors/drbd.sh ${step}`);
      assert.equal(await docker('wait', user), step === 'kill' ? '137' : '143');
      assert.equal(await docker('exec', monitor, 'echo', 'alive'), 'alive');
      await docker('rm', '-f', monitor);
    });
  }

  it('the guard cuts the volume’s containers off while the device is frozen, and stops those in the host’s network', async () => {
    await docker('network', 'create', '--internal', name);
    const startUser = async (network: string) => {
      const id = await docker(
        'create',
        '--network',
        network,
        '-v',
        `${name}:/data`,
        'busybox:lab',
        'sleep',
        '1000',
      );
      await agent('start', id);
      return id;
    };
    const [user, inHostNetwork] = [await startUser(name), await startUser('host')];
    const neighbour = await docker('run', '-d', '--network', name, 'busybox:lab', 'sleep', '1000');
    const address = await docker(
      'inspect',
      '-f',
      `{{.NetworkSettings.Networks.${name}.IPAddress}}`,
      neighbour,
    );
    const reaches = (id: string, target: string) =>
      docker('exec', id, 'ping', '-c', '1', '-W', '1', target).then(
        () => true,
        () => false,
      );
    const [major, minor] = deviceNumber.split(':');
    const setState = (flags: string, event: string) =>
      sh(
        `echo '${minor}: cs:StandAlone ro:Primary/Unknown ds:UpToDate/DUnknown C ${flags}' >${folder}/drbd; echo '${event}' >>${folder}/events`,
      );
    // A file stands in for DRBD's events.
    await sh(
      `cd ${folder}; printf '#!/bin/sh\\nexec tail -f ${folder}/events' >drbdsetup; chmod +x drbdsetup`,
    );
    const variables = `PATH=${folder}:$PATH NAME=${name} RESOURCE=${name} MAJOR=${major} MINOR=${minor} LOCKS=/run/locks PROC_DRBD=${folder}/drbd FROZEN_SECONDS=0`;
    const startGuard = () =>
      sh(
        `${variables} setsid sh ${repositoryRoot}/agent/volumes/mirrors/drbd.sh guard </dev/null >/dev/null 2>&1 & echo $!`,
      );
    const becomes = (isConnected: boolean) =>
      waitFor(
        `the container to be ${isConnected ? 'connected' : 'cut off'}`,
        30_000,
        async () => (await reaches(user, address)) === isConnected,
      );
    const freeze = () =>
      setState('s---F-', 'change resource name:r suspended:fencing').then(() => becomes(false));
    const pidInHostNetwork = await docker('inspect', '-f', '{{.State.Pid}}', inHostNetwork);
    const becomesStopped = (isStopped: boolean) =>
      waitFor(
        `the program in the host's network to ${isStopped ? 'stop' : 'continue'}`,
        30_000,
        async () => (await sh(`ps -o stat= -p ${pidInHostNetwork}`)).startsWith('T') === isStopped,
      );
    const resume = () => setState('r-----', 'change resource name:r suspended:no');

    await resume();
    const guard = await startGuard();
    await freeze();
    assert.ok(await reaches(user, '127.0.0.1'));
    await becomesStopped(true);
    assert.ok(await reaches(inHostNetwork, address), 'the host is cut off');
    await resume();
    await becomes(true);
    await becomesStopped(false);

    await freeze();
    await becomesStopped(true);
    await sh(`pkill -KILL -g ${guard}`);
    await resume();
    const next = await startGuard();
    await becomes(true);
    await becomesStopped(false);
    await setState('r-----', 'destroy resource name:r');
    await waitFor('the guard to end', 30_000, () => sh(`! pgrep -g ${next} && echo ended`));
    await docker('rm', '-f', user, inHostNetwork, neighbour);
  });

  it('replaces a volume that has lost its options, and keeps its files', async () => {
    await agent('remove');
    await docker('volume', 'create', '--label', `shoal.volume.mirror=${name}`, name);
    await sh(`touch ${mountPoint}/new`);
    const [kept] = (await agent('ensure'))!.Directories;
    safety.equal(await sh(`ls ${kept}`), 'new');
    safety.equal(await filesIn(await docker('start', await create())), 'rows');
  });
});
