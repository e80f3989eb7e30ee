/** Tests the cluster's setting that encrypts all traffic. */
import assert from 'node:assert/strict';
import { asId, type NodeId } from '../../../../proto/objects/ids.ts';
import {
  dataPlaneLabel,
  dataPlaneMissingLabel,
  encryptionCauseLabel,
  encryptionLabel,
  encryptionMissingLabel,
} from '../../../../proto/objects/node-labels.ts';
import { shoaldLabels } from '../../../shoald-labels.ts';
import { TestApi, testNode } from '../host.ts';

const current = { ...shoaldLabels, [dataPlaneLabel]: 'vxlan' };

describe('api: encrypting all traffic', () => {
  let api: TestApi;
  beforeEach(async () => {
    api = await TestApi.start();
  });
  afterEach(() => api.close());

  function addNode(name: string, Labels: Record<string, string>): void {
    const object = testNode(asId<NodeId>(name.padEnd(25, '0')), name, 'worker');
    object.Description.Engine = {
      EngineVersion: '28.0.0',
      Labels,
      Plugins: [{ Type: 'Network', Name: 'overlay' }],
    };
    api.host.apply([{ op: 'create', kind: 'node', object }]);
  }

  async function set(value: string) {
    const { Version, Spec } = (await api.get('/swarm')).json;
    return api.post(`/swarm/update?version=${Version.Index}`, {
      ...Spec,
      Labels: { 'shoal.encrypt': value },
    });
  }

  it('is refused with the reason of each node that can’t encrypt', async () => {
    addNode('able', { ...current, [encryptionLabel]: 'wireguard' });
    addNode('bare', {
      ...current,
      [encryptionMissingLabel]: 'the program wg is not installed',
      [encryptionCauseLabel]: 'wireguard-tools',
    });
    addNode('proxy', { ...current, [dataPlaneLabel]: 'proxy', [dataPlaneMissingLabel]: 'no vxlan' });
    addNode('stock', {});
    assert.deepEqual((await set('true')).json.message.split('\n').slice(1), [
      '  bare: the program wg is not installed; run "apt-get install wireguard-tools && systemctl restart shoald" there',
      '  proxy: it has no overlay networks (no vxlan); correct that, and restart shoald',
      '  stock: it is a stock Docker Engine; install Shoal on it',
    ]);
    assert.deepEqual((await api.get('/swarm')).json.Spec.Labels, {});
  });

  it('can be kept or turned off after such a node has joined', async () => {
    assert.equal((await set('true')).status, 200);
    addNode('stock', {});
    for (const value of ['true', 'false']) assert.equal((await set(value)).status, 200);
  });

  it('stays on when a client replaces the cluster’s labels', async () => {
    await set('true');
    const { Version, Spec } = (await api.get('/swarm')).json;
    await api.post(`/swarm/update?version=${Version.Index}`, { ...Spec, Labels: { team: 'ops' } });
    assert.deepEqual((await api.get('/swarm')).json.Spec.Labels, { 'shoal.encrypt': 'true', team: 'ops' });
  });

  it('rejects a value other than true or false', async () => {
    const init = await api.post('/swarm/init', { Spec: { Labels: { 'shoal.encrypt': 'yes' } } });
    assert.match(init.json.message, /shoal.encrypt must be true or false/);
    assert.match((await set('yes')).json.message, /shoal.encrypt must be true or false/);
  });
});
