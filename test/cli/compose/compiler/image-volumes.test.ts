import assert from 'node:assert/strict';
import { withImageVolumes } from '../../../../cli/compose/project/image-volumes.ts';
import { isAnonymousVolumeOf, projectServiceLabel } from '../../../../cli/compose/project/project.ts';
import { type Mount, type ServiceSpec, stackLabel } from '../../../../proto/objects/objects.ts';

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
  it('each declared path is mounted once, even below another mount, and no volume is mounted at two paths', () => {
    const spec = specOf('db', [{ Type: 'volume', Source: 'own', Target: '/a/' }]);
    const [own, first, second, ...more] = sourcesOf(
      withImageVolumes({ spec }, { Volumes: ['/a', 'a/b', '/a-b/', '/a/b'] }),
    )!;
    assert.deepEqual([own, first, more], ['own', 'shop_db.a-b.{{.Task.Slot}}', []]);
    assert.match(second!, /^shop_db\.a-b-\w{8}\./);
  });

  it('the deployed volumes are kept, with a warning, when the new image can’t be inspected', () => {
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

  it('a deploy is refused when the image can’t be inspected and the service would start without its earlier volume', () => {
    const change = { spec: specOf('db'), volumes: ['shop_db.data.1', 'shop_web.data.1'] };
    const unknown = { Problem: 'HTTP 429' };
    assert.match(
      withImageVolumes(change, unknown).refusals.join(),
      /without its data in shop_db\.data\.1, because/,
    );
    const listed = specOf('db', [{ Type: 'volume', Source: data, Target: '/data' }]);
    assert.deepEqual(withImageVolumes({ ...change, spec: listed }, unknown).refusals, []);
  });

  it('no volume is added at a path that gets the files of a project directory', () => {
    assert.deepEqual(sourcesOf(withImageVolumes({ spec: specOf('db'), targets: ['/data/'] }, declared)), []);
  });

  it('a running service gets a new volume when its new image declares an additional volume', () => {
    const deployed = { spec: specOf('db:1'), isRunning: true, declared: [] };
    assert.deepEqual(sourcesOf(withImageVolumes({ spec: specOf('db:2'), deployed }, declared)), [data]);
  });

  it('the volumes of a global service are named after the node ids', () => {
    const spec = { ...specOf('db'), Mode: { Global: {} } };
    const { refusals } = withImageVolumes({ spec, deployed: { spec, isRunning: true } }, declared);
    assert.match(refusals.join(), /import shop_db\.data\.NODE_ID /);
    assert.ok(isAnonymousVolumeOf('shop', 'db', `shop_db.data.${'a1b2c'.repeat(5)}`));
  });

  it('replacing a running container that has data in an anonymous volume is refused, unless forced', () => {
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
