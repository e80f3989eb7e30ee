/** Tests that a service which begins to write to a host path goes to the node that has files there. */
import assert from 'node:assert/strict';
import { clientHeader } from '../../../../proto/api/client-header.ts';
import type { NodeId } from '../../../../proto/objects/ids.ts';
import { packageVersion } from '../../../../proto/runtime/version.ts';
import type { HostPathsRequest, PathState } from '../../../../proto/volumes/host-paths.ts';
import { labelsOf, succeeds, TwoStacks } from '../access/two-stacks.ts';
import { mountingSpec, TestVolumes, volumeMount } from '../extensions/volumes/test-volumes.ts';

describe('API: the search for the node that has a new service’s path', () => {
  let stacks: TwoStacks;
  let cluster: TestVolumes;
  const fromShoal = { [clientHeader]: packageVersion() };
  const bind = { Type: 'bind', Source: '/srv/ledger', Target: '/ledger' };
  const files: PathState = { Kind: 'directory' };
  type Found = Record<string, PathState | 'down'>;

  beforeEach(async () => {
    stacks = await TwoStacks.start();
    cluster = new TestVolumes(stacks.local);
  });
  afterEach(() => stacks.close());

  /** The path is an empty directory on the other workers. */
  function nodesHave(found: Found): void {
    for (const [node, state] of Object.entries(found)) if (state === 'down') cluster.markDown(node);
    const membership = cluster.host.membership();
    assert(membership.kind === 'manager');
    const request = async (id: NodeId, _kind: 'paths', { Paths }: HostPathsRequest) => {
      const state = found[cluster.host.store.get('node', id)!.Description.Hostname] ?? { Kind: 'empty' };
      return { Paths: Object.fromEntries(Paths.map((path) => [path, state])) };
    };
    Object.assign(membership.cluster.volumeHosts, { request });
  }

  function specOf({ mounts = [bind] as object[], Replicas = 1, Placement = {} } = {}) {
    const fields = { Labels: labelsOf('shop'), Mode: { Replicated: { Replicas } } };
    const spec = mountingSpec('shop_books', mounts, fields);
    Object.assign(spec.TaskTemplate.Placement, { Constraints: ['node.role==worker'], ...Placement });
    return spec;
  }

  const stackOf = (spec: object) => ({
    Source: '',
    Compiled: { Services: [spec], Networks: [], Secrets: [], Configs: [] },
  });
  const pins = () =>
    cluster.host.store
      .list('volume')
      .filter(({ Spec }) => Spec.Name.startsWith('slot:'))
      .map(({ Spec, Hostname }) => `${Spec.Name.at(-1)} on ${Hostname}`)
      .join();

  const spread = { Replicas: 3, Placement: { MaxReplicas: 1 } };
  const share = { ...files, IsShared: true };
  const sameDisk = { ...files, Identity: 'boot:1:2' };
  const cases: [string, Found, Parameters<typeof specOf>[0], RegExp][] = [
    ['one node has files', { h2: files }, {}, /^1 on h2$/],
    ['it has them while another node is down', { h1: 'down', h3: files }, { Replicas: 2 }, /^1 on h3$/],
    ['no node has files', {}, {}, /^$/],
    ['two nodes have files', { h1: files, h3: files }, {}, /\/srv\/ledger holds data on nodes h1.* h3/],
    ['the only candidate is down', { h2: 'down' }, {}, /may hold data on a node: node h2 is down/],
    ['a constraint chooses', { h2: 'down' }, { Placement: { Constraints: ['node.hostname==h1'] } }, /^$/],
    ['the path is a share', { h1: files, h2: share, h3: share }, {}, /^$/],
    ['all nodes are on one machine', { h1: sameDisk, h2: sameDisk, h3: sameDisk }, {}, /^$/],
    ['the path is only read', { h2: files }, { mounts: [{ ...bind, ReadOnly: true }] }, /^$/],
    ['spread replicas', { h2: files, h3: files }, spread, /^1 on h2,2 on h3$/],
  ];
  for (const [title, found, options, expected] of cases)
    for (const command of ['service create', 'stack deploy'])
      it(`${command}: ${title}`, async () => {
        nodesHave(found);
        const spec = specOf(options);
        const { status, json } = await (command === 'stack deploy'
          ? stacks.local.put('/stacks/shop', stackOf(spec))
          : stacks.local.post('/services/create', spec, fromShoal));
        assert.match(status < 300 ? pins() : json.message, expected);
        assert.equal(cluster.host.store.find('service', 'name', 'shop_books').length, Number(status < 300));
      });

  it('works for a user with the grant, and for a path that a later deploy adds', async () => {
    const user = await stacks.user({ Stacks: ['shop'], Grants: ['bind-mounts'] });
    nodesHave({ h2: files });
    await succeeds(user.put('/stacks/shop', stackOf(specOf({ mounts: [] }))));
    await succeeds(user.post('/stacks/shop/plan', stackOf(specOf())));
    await succeeds(user.put('/stacks/shop', stackOf(specOf())));
    assert.equal(pins(), '1 on h2');
  });

  it('refuses if the service’s volume is on another node', async () => {
    cluster.record('shop_index', 'h1', 'shop');
    const spec = specOf({ mounts: [bind, volumeMount('shop_index')] });
    nodesHave({ h2: files });
    const { json } = await stacks.local.put('/stacks/shop', stackOf(spec));
    assert.match(json.message, /holds data on node h2, but the service has other data on node h1/);
    nodesHave({ h1: files, h2: files });
    await succeeds(stacks.local.put('/stacks/shop', stackOf(spec)));
  });

  it('leaves Docker’s API alone', async () => {
    nodesHave({ h1: files, h2: files });
    await succeeds(stacks.local.post('/services/create', specOf()));
    assert.equal(pins(), '');
  });
});
