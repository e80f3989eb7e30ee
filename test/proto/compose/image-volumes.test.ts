import assert from 'node:assert/strict';
import { withImageVolumes } from '../../../proto/compose/project/image-volumes.ts';
import { isAnonymousVolumeOf, projectServiceLabel } from '../../../proto/compose/project/project.ts';
import { type Mount, type ServiceSpec, stackLabel } from '../../../proto/objects/objects.ts';

function specOf(Image: string, Mounts: Mount[] = [], ForceUpdate = 0): ServiceSpec {
  const Labels = { [stackLabel]: 'shop', [projectServiceLabel]: 'db' };
  return {
    Name: 'shop_db',
    Labels,
    Mode: {},
    TaskTemplate: { ContainerSpec: { Image, Mounts }, ForceUpdate },
  };
}

const sourcesOf = ({ spec }: { spec: ServiceSpec }) =>
  spec.TaskTemplate.ContainerSpec.Mounts?.map(({ Source }) => Source);
const data = 'shop_db.data.{{.Task.Slot}}';
const declared = { Volumes: ['/data'] };

describe('compose: volumes that an image declares', () => {
  it('mounts each path once, also below another mount, and never one volume at two paths', () => {
    const spec = specOf('db', [{ Type: 'volume', Source: 'own', Target: '/a/' }]);
    const [own, first, second, ...more] = sourcesOf(
      withImageVolumes({ spec }, { Volumes: ['/a', 'a/b', '/a-b/', '/a/b'] }),
    )!;
    assert.deepEqual([own, first, more], ['own', 'shop_db.a-b.{{.Task.Slot}}', []]);
    assert.match(second!, /^shop_db\.a-b-\w{8}\./);
  });

  it('keeps the deployed volumes and warns when the new image is not known', () => {
    const deployed = { ...withImageVolumes({ spec: specOf('db:1') }, declared), isRunning: true };
    const unknown = { Problem: 'node h1: no answer' };
    const changed = withImageVolumes({ spec: specOf('db:2'), deployed }, unknown);
    assert.deepEqual(sourcesOf(changed), [data]);
    assert.match(changed.notes.join(), /db:2 declares are not known \(node h1: no answer\).*list its path/);
    assert.deepEqual(withImageVolumes({ spec: specOf('db:1'), deployed }, unknown), {
      spec: deployed.spec,
      notes: [],
      refusals: [],
    });
  });

  it('refuses to start beside a volume of an earlier deploy when the image is not known', () => {
    const change = { spec: specOf('db'), volumes: ['shop_db.data.1', 'shop_web.data.1'] };
    const unknown = { Problem: 'HTTP 429' };
    assert.match(
      withImageVolumes(change, unknown).refusals.join(),
      /without its data in shop_db\.data\.1, because/,
    );
    const listed = specOf('db', [{ Type: 'volume', Source: data, Target: '/data' }]);
    assert.deepEqual(withImageVolumes({ ...change, spec: listed }, unknown).refusals, []);
  });

  it("adds no volume where a project's directory travels as files", () => {
    assert.deepEqual(sourcesOf(withImageVolumes({ spec: specOf('db'), targets: ['/data/'] }, declared)), []);
  });

  it('adds a volume that only the new image declares to a running service', () => {
    const deployed = { spec: specOf('db:1'), isRunning: true, declared: [] };
    assert.deepEqual(sourcesOf(withImageVolumes({ spec: specOf('db:2'), deployed }, declared)), [data]);
  });

  it('names the volumes of a global service after its nodes', () => {
    const spec = { ...specOf('db'), Mode: { Global: {} } };
    const { refusals } = withImageVolumes({ spec, deployed: { spec, isRunning: true } }, declared);
    assert.match(refusals.join(), /import shop_db\.data\.NODE_ID /);
    assert.ok(isAnonymousVolumeOf('shop', 'db', `shop_db.data.${'a1b2c'.repeat(5)}`));
  });

  it('refuses to replace a running container that has data in a volume without a name, unless that is forced', () => {
    const deployed = { spec: specOf('db:1@sha256:1'), isRunning: true };
    for (const image of ['db:1', 'db:2']) {
      const { refusals } = withImageVolumes({ spec: specOf(image), deployed }, declared);
      assert.match(refusals.join(), /shoal volume import shop_db\.data\.1 -.*--force-recreate db/);
    }
    for (const change of [
      { spec: specOf('db:1', [], 1), deployed },
      { spec: specOf('db:1'), deployed: { ...deployed, isRunning: false } },
    ])
      assert.deepEqual(sourcesOf(withImageVolumes(change, declared)), [data]);
  });
});
