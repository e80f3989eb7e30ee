import assert from 'node:assert/strict';
import { portAddresses } from '../../../manager/scheduler/network-filters.ts';
import { NodeTable } from '../../../manager/scheduler/node-table.ts';
import { schedule } from '../../../manager/scheduler/scheduler.ts';
import { portAddressesLabel } from '../../../proto/networks/port-addresses.ts';
import { asId, type NetworkId, type NodeId } from '../../../proto/objects/ids.ts';
import { dataPlaneLabel, engineIdLabel } from '../../../proto/objects/node-labels.ts';
import { type NodeOver, newId, now, World } from './world.ts';

function agent(EngineVersion: string, plane: string): NodeOver {
  const Labels = { [engineIdLabel]: 'engine', [dataPlaneLabel]: plane };
  return { Description: { Engine: { EngineVersion, Labels } } };
}

const withRules: NodeOver = {
  ...agent('20.10.24', 'vxlan'),
  Attachments: [{ NetworkID: asId<NetworkId>('mesh'), Addresses: [] }],
  HostNetworks: [
    { Kind: 'address', Address: '192.0.2.1/24' },
    { Kind: 'route', Address: '172.17.0.0/16', Device: 'docker0' },
  ],
};

describe('scheduler: a task whose host-mode port is bound to one address', () => {
  const rows: [what: string, node: NodeOver, address: string, obstacle?: RegExp][] = [
    ['a stock engine', {}, '127.0.0.1', /only on 127\.0\.0\.1, and 1 node has Docker's own agent/],
    ['an old engine without our rules', agent('26.1.5', 'proxy'), '127.0.0.1', /older than 28/],
    ['an old engine with our rules', withRules, '127.0.0.1'],
    ['a new engine without our rules', agent('28.5.2', 'proxy'), '127.0.0.1'],
    ['a node with the address', withRules, '192.0.2.1'],
    ['a node whose engine has the address', withRules, '172.17.0.1'],
    ['a node without the address', withRules, '192.0.2.2', /1 node has no address 192\.0\.2\.2/],
    ['a node that does not report its addresses', agent('28.5.2', 'proxy'), '192.0.2.2'],
  ];
  for (const [what, node, address, obstacle] of rows) {
    it(`is ${obstacle ? 'not ' : ''}placed on ${what}`, () => {
      const world = new World().node('n1', node).service('db', {
        Labels: { [portAddressesLabel]: `${address}:81:80` },
        EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 81, PublishMode: 'host' }] },
      });
      world.waiting('db', 1);
      world.apply(schedule(world.store, world.store.list('task'), NodeTable.build(world.store), now, newId));
      const [task] = world.store.list('task');
      assert.equal(task?.NodeID, obstacle ? undefined : 'n1');
      if (obstacle) assert.match(task?.Status.Err ?? '', obstacle);
    });
  }

  it('searches the nodes for the address only once, and repeats the search when a node has changed', () => {
    const world = new World().node('n1', agent('28.5.2', 'proxy')).service('db', {
      Labels: { [portAddressesLabel]: '192.0.2.1:81:80' },
      EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 81, PublishMode: 'host' }] },
    });
    world.waiting('db', 1);
    const { store: view } = world;
    const table = NodeTable.build(view);
    const request = { view, table, task: view.list('task')[0]!, spec: view.list('service')[0]!.Spec };
    const passes = () => portAddresses(request)!.passes(table.nodes.get(asId<NodeId>('n1'))!);
    let searches = 0;
    const values = table.nodes.values.bind(table.nodes);
    table.nodes.values = () => {
      searches += 1;
      return values();
    };
    assert.deepEqual([passes(), passes(), searches], [true, true, 1]);
    world.node('n2', withRules);
    table.apply({ kind: 'node', op: 'create', object: view.get('node', asId<NodeId>('n2'))! }, view);
    assert.equal(passes(), false);
  });
});
