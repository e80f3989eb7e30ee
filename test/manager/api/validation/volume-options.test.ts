import assert from 'node:assert/strict';
import { optionProblems } from '../../../../manager/problems/option-problems.ts';
import { problemFor } from '../../../../proto/api/problems.ts';
import { type Labels, stackLabel, type VolumeCopy } from '../../../../proto/objects/objects.ts';
import { hashOfOptions } from '../../../../proto/volumes/volume-options.ts';
import { succeeds } from '../access/two-stacks.ts';
import { mountingSpec, TestVolumes, volumeMount } from '../extensions/volumes/test-volumes.ts';
import { TestApi } from '../host.ts';

describe('API: the options of existing volumes', () => {
  let cluster: TestVolumes;
  beforeEach(async () => {
    cluster = new TestVolumes(await TestApi.start());
  });
  afterEach(() => cluster.api.close());

  const nfs = { type: 'nfs', o: 'addr=192.0.2.9', device: ':/files' };
  const otherNfs = { ...nfs, device: ':/other' };
  const ofStack = { [stackLabel]: 'shop' };
  type Declaration = Labels | 'plain' | 'external';
  type Copy = Omit<VolumeCopy, 'Name'>;

  function specWith(declared: Declaration) {
    const DriverConfig = typeof declared === 'object' ? { Options: declared } : undefined;
    const VolumeOptions = declared === 'external' ? {} : { Labels: ofStack, DriverConfig };
    return mountingSpec('shop_app', [volumeMount('shop_files', { VolumeOptions })], { Labels: ofStack });
  }
  const create = (declared: Declaration) => cluster.api.post('/services/create', specWith(declared));
  function update(declared: Declaration) {
    const { ID, Version } = cluster.host.store.list('service')[0]!;
    return cluster.api.post(`/services/${ID}/update?version=${Version.Index}`, specWith(declared));
  }
  const handMade: Copy = { IsExternal: true, Options: hashOfOptions('local', nfs)! };
  const share: Copy = { ...handMade, Stack: 'shop' };
  const unused = { Marker: { ID: 'volume1', Generation: 0 } } as Copy;
  const used = { Marker: { ID: 'volume1', Generation: 1 } } as Copy;
  const templated = { ...nfs, device: ':/{{.Node.Hostname}}' };

  const cases: [string, deployed: Declaration | undefined, Copy, Declaration, 'accepted' | 'refused'][] = [
    ['options for a volume with data', 'plain', {}, nfs, 'refused'],
    ['the same after the service was removed', undefined, {}, nfs, 'refused'],
    ['the same for a stack’s volume with a marker', undefined, { ...used, Stack: 'shop' }, nfs, 'refused'],
    [
      'dropped options of a stack that was down in the upgrade',
      undefined,
      { Stack: 'shop' },
      nfs,
      'accepted',
    ],
    ['options for a volume that no task has used', 'plain', unused, nfs, 'accepted'],
    ['the options that 0.6.0 has dropped', nfs, {}, nfs, 'accepted'],
    ['the removal of dropped options', nfs, {}, 'plain', 'accepted'],
    ['other options than the dropped ones', nfs, {}, otherNfs, 'refused'],
    ['the options that the volume has', undefined, share, nfs, 'accepted'],
    ['other options than the volume has', undefined, share, otherNfs, 'refused'],
    ['other options on an agent of 0.6.0', nfs, { IsExternal: true }, otherNfs, 'refused'],
    ['options that an agent of 0.6.0 may have', undefined, { IsExternal: true }, nfs, 'accepted'],
    ['options with a template', undefined, share, templated, 'accepted'],
    ['the removal of options', undefined, share, 'plain', 'refused'],
    ['a volume that becomes external', nfs, share, 'external', 'accepted'],
    ['a volume that was created by hand', undefined, handMade, 'plain', 'accepted'],
    ['a new quota', 'plain', {}, { size: '1g' }, 'refused'],
    ['a quota that a move has dropped', undefined, {}, { size: '1g' }, 'accepted'],
  ];
  for (const [title, deployed, copy, declared, outcome] of cases)
    it(`${title}: ${outcome}`, async () => {
      if (deployed) await succeeds(create(deployed));
      cluster.report('h1', 'shop_files', copy);
      const { status, json } = await (deployed ? update : create)(declared);
      assert.equal(status < 300 ? 'accepted' : 'refused', outcome, JSON.stringify(json));
      if (status >= 300) assert.match(JSON.stringify(json), /can't change the options of an existing volume/);
    });

  it('lists dropped options as a problem, whose commands contain no password', async () => {
    await succeeds(create({ type: 'cifs', o: 'username=me,password=hush', device: '//192.0.2.9/files' }));
    cluster.record('shop_files', 'h1');
    const [problem] = optionProblems(cluster.host.store, 0);
    assert.match(problem!.Cause, /has its data on the disk of node h1/);
    assert.match(problem!.AdminAdvice!.Advice[0]!.Command!, /volume-opt=o='"\$\{VOLUME_O:\?\}"/);
    assert.doesNotMatch(JSON.stringify(problem), /hush/);
    assert.doesNotMatch(JSON.stringify(problemFor('others', problem!)), /192\.0\.2\.9/);
  });
});
