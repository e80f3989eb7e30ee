import assert from 'node:assert/strict';
import type { NodeId } from '../../../../proto/objects/ids.ts';
import type { VolumeRequestOf } from '../../../../proto/volumes/requests.ts';
import { TestVolumes } from '../extensions/volumes/test-volumes.ts';
import type { TestApi } from '../host.ts';
import { succeeds, TwoStacks } from './two-stacks.ts';

describe('access: looking up the volumes that an image declares', () => {
  let stacks: TwoStacks;
  let cluster: TestVolumes;
  /** The node and the credentials of each pull. */
  let pulls: string[];

  beforeEach(async () => {
    stacks = await TwoStacks.start();
    cluster = new TestVolumes(stacks.local);
    pulls = [];
    const membership = cluster.host.membership();
    assert(membership.kind === 'manager');
    const request = async (id: NodeId, _: string, { image, pull }: VolumeRequestOf<'image-volumes'>) => {
      if (!pull) return {};
      pulls.push(`${cluster.host.store.get('node', id)!.Description.Hostname} ${pull.registryAuth}`);
      if (image === 'missing') throw new Error('No such image');
      return { paths: ['/data'] };
    };
    Object.assign(membership.cluster.volumeHosts, { request });
  });
  afterEach(() => stacks.close());

  async function ask(client: TestApi, path: '' | '/pull', Image: string, Service = 'shop_new') {
    const Images = [{ Image, Service, Constraints: ['node.hostname==h2'] }];
    return (await succeeds(client.post(`/swarm/volumes/of-images${path}`, { Images }))).json[0];
  }

  it('pulls the image only on request and on a node that may run the service, and needs no grant', async () => {
    const user = await stacks.user({ Stacks: ['shop'] });
    assert.deepEqual([await ask(user, '', 'db'), pulls], [{}, []]);
    assert.deepEqual([await ask(user, '/pull', 'db'), pulls], [{ Volumes: ['/data'] }, ['h2 undefined']]);
  });

  it('uses stored credentials only if they belong to the user’s own service and are for the image’s registry', async () => {
    for (const stack of ['shop', 'bank']) {
      const ContainerSpec = { Image: 'one.example/db', PullOptions: { RegistryAuth: `of-${stack}` } };
      const [service] = cluster.host.store.find('service', 'stack', stack);
      const Spec = { ...service!.Spec, Name: `${stack}_db`, TaskTemplate: { ContainerSpec } };
      cluster.host.apply([{ op: 'merge', kind: 'service', id: service!.ID, fields: { Spec } }]);
    }
    const user = await stacks.user({ Stacks: ['shop'] });
    await ask(user, '/pull', 'one.example/db:2', 'shop_db');
    await ask(user, '/pull', 'two.example/db', 'shop_db');
    await ask(user, '/pull', 'one.example/db:2', 'bank_db');
    assert.deepEqual(pulls, ['h2 of-shop', 'h2 undefined', 'h2 undefined']);
  });

  it('reports the reason when no node can inspect the image', async () => {
    assert.match((await ask(stacks.local, '/pull', 'missing')).Problem, /^node h\d: No such image/);
    assert.equal(pulls.length, 2);
    for (const node of ['h1', 'h2', 'h3']) cluster.markDown(node);
    assert.match((await ask(stacks.local, '', 'db')).Problem, /no available node/);
  });
});
