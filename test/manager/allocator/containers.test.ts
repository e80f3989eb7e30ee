/** Tests address allocation for standalone containers and for the nodes on which they run. */
import assert from 'node:assert/strict';
import { allocate, networkReconciler } from '../../../manager/allocator/allocator.ts';
import type { Change } from '../../../manager/model/change.ts';
import { isFull } from '../../../manager/model/networks/address-supply.ts';
import { asId, type NetworkId, type NodeId } from '../../../proto/objects/ids.ts';
import type { ContainerAddress, IPAMConfig, Network } from '../../../proto/objects/objects.ts';
import { makeCluster } from '../orchestrator/world/objects.ts';
import { noIds, now, World } from '../scheduler/world.ts';

const networkId = asId<NetworkId>('net');
const nodeId = asId<NodeId>('node1');

function begin(configs: IPAMConfig[]): World {
  const world = new World();
  world.apply([{ op: 'create', kind: 'cluster', object: makeCluster() }]);
  world.node('node1');
  const network: Network = {
    ID: networkId,
    Version: { Index: 0 },
    CreatedAt: '',
    UpdatedAt: '',
    Spec: {
      Name: 'net',
      Labels: {},
      DriverConfiguration: { Name: 'overlay' },
      Attachable: true,
      IPAMOptions: { Configs: configs },
    },
    IPAMOptions: { Driver: { Name: 'default' }, Configs: [] },
  };
  propose(world, [{ op: 'create', kind: 'network', object: network }]);
  return world;
}

function propose(world: World, changes: readonly Change[]): void {
  world.apply(allocate(world.store, changes, now), now);
}

function addresses(world: World): readonly ContainerAddress[] {
  return world.store.get('node', nodeId)?.ContainerAddresses ?? [];
}

/** Stores the node's requests and runs the allocator. An id such as `a=10.9.0.5` has a chosen address. */
function ask(world: World, ...ids: string[]): void {
  const previous = world.store.get('node', nodeId)!;
  const ContainerAttachments = ids.map((ID) => ({
    ID,
    NetworkID: networkId,
    Names: [],
    ...(ID.includes('=') && { Chosen: ID.split('=').slice(1) }),
  }));
  propose(world, [{ op: 'merge', kind: 'node', id: nodeId, fields: { ContainerAttachments } }]);
  const object = world.store.get('node', nodeId)!;
  const event = { op: 'update', kind: 'node', object, previous } as const;
  const allocator = networkReconciler();
  for (const key of allocator.keysFor(event, world.store)) {
    world.apply(allocator.reconcile(world.store, key, now, noIds).changes, now);
  }
}

describe('allocator: standalone containers', () => {
  it('a container and its node each get an address, and both addresses are claimed and stay the same', () => {
    const world = begin([{ Subnet: '10.9.0.0/28' }]);
    ask(world, 'a', 'b');
    const before = addresses(world);
    ask(world, 'a', 'b', 'c');
    assert.deepEqual(addresses(world).slice(0, 2), before);
    const own = world.store.get('node', nodeId)?.Attachments ?? [];
    assert.equal(own.length, 1);
    const all = [...addresses(world), ...own].flatMap(({ Addresses }) => Addresses);
    assert.equal(new Set(all).size, 4, all.join());
    for (const address of all) {
      const holder = world.store.claims.holderOfAddress(networkId, address.replace(/\/.*/, ''));
      assert.deepEqual(holder, { kind: 'node', id: nodeId });
    }
  });

  it('a container gets the address that was chosen, also from its predecessor, unless that is impossible', () => {
    const world = begin([{ Subnet: '10.9.0.0/28' }]);
    const answers = () => addresses(world).map(({ Addresses, Err }) => Err ?? Addresses.join());
    ask(world, 'a=10.9.0.2');
    ask(world, 'b=10.9.0.2');
    assert.deepEqual(answers(), ['10.9.0.2/28']);
    const own = world.store.get('node', nodeId)!.Attachments![0]!.Addresses[0]!.replace('/28', '');
    for (const [chosen, reason] of [
      ['10.9.0.2', /already in use.*one of its containers/],
      ['10.9.0.1', /already in use.*gateway/],
      [own, /already in use/],
      ['10.9.0.15', /choose one from 10.9.0.1 to 10.9.0.14$/],
      ['fd00::5', /no such subnet/],
    ] as const) {
      ask(world, 'b=10.9.0.2', `c=${chosen}`);
      assert.match(answers()[1]!, reason, chosen);
    }
  });

  it('chosen addresses outside of the range for tasks don’t fill that range', () => {
    const world = begin([{ Subnet: '10.9.0.0/24', IPRange: '10.9.0.0/30' }]);
    ask(world, 'a=10.9.0.100', 'b=10.9.0.101');
    assert.deepEqual(
      addresses(world).flatMap(({ Addresses }) => Addresses),
      ['10.9.0.100/24', '10.9.0.101/24'],
    );
    assert.equal(isFull(world.store, networkId), false);
    ask(world, 'a=10.9.0.100', 'b=10.9.0.101', 'c');
    assert.equal(isFull(world.store, networkId), true);
  });

  it('a container that gets no address shows the reason', () => {
    const world = begin([{ Subnet: '10.9.0.0/29' }]);
    ask(world, 'a', 'b', 'c', 'd', 'e', 'f', 'g');
    const without = addresses(world).filter(({ Addresses }) => Addresses.length === 0);
    assert.ok(without.length > 0 && without.length < 7);
    for (const { Err } of without) assert.match(Err ?? '', /address/);
  });

  it('a removed container releases its address, and the last container on a node also releases the node’s address', () => {
    const world = begin([{ Subnet: '10.9.0.0/28' }]);
    ask(world, 'a', 'b');
    ask(world, 'b');
    assert.deepEqual(
      addresses(world).map(({ ID }) => ID),
      ['b'],
    );
    assert.equal(world.store.get('node', nodeId)?.Attachments?.length, 1);
    ask(world);
    const { Attachments, ContainerAddresses } = world.store.get('node', nodeId)!;
    assert.deepEqual([Attachments, ContainerAddresses], [[], []]);
    assert.equal(world.store.claims.countAddresses(networkId), 0);
  });
});
