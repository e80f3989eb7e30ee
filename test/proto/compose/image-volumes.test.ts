import assert from 'node:assert/strict';
import { withImageVolumes } from '../../../proto/compose/project/image-volumes.ts';
import { projectServiceLabel } from '../../../proto/compose/project/project.ts';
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
