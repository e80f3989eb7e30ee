/** Tests, with the real scheduler and allocator, that the ingress network grows while its tasks keep running. */
import assert from 'node:assert/strict';
import { emptyDataPlane, withUpdate } from '../../../agent/network/desired-state.ts';
import { proxiedPortsOfMesh } from '../../../agent/network/proxy/proxied-ports.ts';
import { routeTableOf } from '../../../agent/routes/route-table.ts';
import { planGrowth } from '../../../manager/allocator/ingress-growth.ts';
import { vxlanIdsOf } from '../../../manager/allocator/ipam.ts';
import { successorSpec } from '../../../manager/api/extensions/network-growth.ts';
import {
  buildNetworkState,
  buildServiceState,
  ingressAddressesOf,
  networkIdsOf,
} from '../../../manager/dispatcher/endpoints/endpoint-state.ts';
import { previousFeatureVersion } from '../../../manager/model/feature-version.ts';
import { ingressNetwork } from '../../../manager/model/networks/network-attachment.ts';
import { problemsOf } from '../../../manager/problems/problems.ts';
import type { NetworkGrowRequest } from '../../../proto/api/networks.ts';
import { ingressVxlanId } from '../../../proto/objects/host-networks.ts';
import type { NetworkId, NodeId, ServiceId } from '../../../proto/objects/ids.ts';
import { daemonVersionLabel, dataPlaneLabel, engineIdLabel } from '../../../proto/objects/node-labels.ts';
import type { Cluster, ClusterNode, Network, NetworkSpec } from '../../../proto/objects/objects.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import { makeNetwork, makeNode, makeSpec } from '../orchestrator/world/objects.ts';
import { World } from '../orchestrator/world/world.ts';

function shoalNode(id: string, release = packageVersion()): ClusterNode {
  const Labels = { [engineIdLabel]: id, [dataPlaneLabel]: 'vxlan', [daemonVersionLabel]: release };
  return makeNode(id, { Description: { Engine: { Labels } }, Status: { Addr: '192.0.2.1' } });
}

/** Returns two nodes and an ingress network with 13 addresses. */
function cluster(over: Partial<NetworkSpec> = {}): World {
  const world = new World([shoalNode('n1'), shoalNode('n2')], { hasRealScheduler: true });
  const IPAMOptions = { Configs: [{ Subnet: '10.9.0.0/28' }] };
  const object = makeNetwork('ingress', { Ingress: true, IPAMOptions, ...over });
  world.apply([{ op: 'create', kind: 'network', object }]);
  return world;
}

/** Runs the service `web`, which has a route and a port that the nodes' proxies serve. */
function serve(world: World, Replicas: number): World {
  const spec = makeSpec({
    Labels: { 'shoal.route': 'web.test=80', 'shoal.ingress': 'proxy-protocol' },
    EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 8080 }] },
    Mode: { Replicated: { Replicas } },
  });
  return world.createService('web', spec).run();
}

function grow(
  world: World,
  request: NetworkGrowRequest = {},
  present = ingressNetwork(world.store)!,
): Network {
  const spec = successorSpec(present, request);
  const { retired, successor } = planGrowth(world.store, present, world.newId<NetworkId>(), spec, world.now);
  world.apply([
    { op: 'update', kind: 'network', object: retired },
    { op: 'create', kind: 'network', object: successor },
  ]);
  return successor;
}

function setCluster(world: World, fields: Partial<Cluster>): void {
  world.apply([{ op: 'merge', kind: 'cluster', id: world.store.cluster()!.ID, fields }]);
}

function addNode(world: World, object: ClusterNode): World {
  world.apply([{ op: 'create', kind: 'node', object }]);
  return world;
}

/** Returns the tasks that the node's route and its published port lead to. */
function targetsOn({ store }: World, id: string): string[][] {
  const node = store.get('node', id as NodeId)!;
  const desired = withUpdate(emptyDataPlane, {
    networks: networkIdsOf(node).map((network) => buildNetworkState(store, node, network, () => '')!),
    services: [buildServiceState(store, 'web' as ServiceId)!],
  });
  const { targets } = proxiedPortsOfMesh(desired, id).get('tcp/8080')!;
  const routed = [...routeTableOf(desired).backends[0]!.servers.keys()];
  return [routed.sort(), targets.map(({ address, port }) => `${address}:${port}`).sort()];
}

const names = ({ store }: World) => store.list('network').map(({ Spec }) => Spec.Name);
const subnets = ({ IPAMOptions }: Network) => IPAMOptions.Configs.map(({ Subnet }) => Subnet);
const warnings = (world: World) =>
  problemsOf(world.store, world.now).filter((problem) => problem.Object.Type === 'network');

describe('a growing ingress network', () => {
  it('is a problem above 75% of its addresses, and a task without an address names the command', () => {
    // The nodes and the service have three addresses.
    const world = serve(cluster(), 6);
    assert.deepEqual(warnings(world), []);
    const [warning] = warnings(world.scale('web', 7).run());
    assert.match(warning!.Cause, /^more than 75% of its 13 addresses are in use/);
    assert.match(JSON.stringify(warning!.Advice), /network grow ingress"/);
    const waiting = world
      .scale('web', 11)
      .run()
      .tasks('web')
      .find(({ Status }) => Status.State === 'pending');
    assert.match(waiting!.Status.Err!, /13 in use\): an admin can enlarge it with ".* network grow ingress"/);
  });

  it('starts the waiting tasks, leaves the others alone, and lets every node reach all of them', () => {
    const world = serve(cluster(), 14);
    const before = world.running('web');
    assert.equal(before.length, 10);
    const successor = grow(world);
    assert.deepEqual([successor.Spec.Name, subnets(successor)], ['ingress', ['10.57.0.0/20']]);
    addNode(world.runFor(60_000), shoalNode('n3')).run();
    assert.deepEqual([world.unsettled(), warnings(world)], [[], []]);
    assert.deepEqual(
      before.map(({ ID }) => world.store.get('task', ID)),
      before,
    );
    const all = world.running('web').map((task) => `${ingressAddressesOf(world.store, task)}:80`);
    assert.equal(new Set(all).size, 14);
    for (const node of ['n1', 'n2', 'n3']) assert.deepEqual(targetsOn(world, node), [all.sort(), all]);
    const { VirtualIPs } = world.service('web').Endpoint;
    assert.deepEqual(
      VirtualIPs?.map(({ NetworkID }) => NetworkID),
      [successor.ID],
    );
  });

  it('keeps a service without tasks on the nodes that are not on the successor yet', () => {
    const world = serve(cluster(), 0);
    const successor = grow(world);
    const { networks } = buildServiceState(world.store, 'web' as ServiceId)!;
    assert.deepEqual(
      networks?.map(({ network_id }) => network_id),
      [successor.ID, 'ingress'],
    );
  });

  it('removes each retired network with its last task, and never reuses a vxlan id', () => {
    const world = serve(cluster(), 2);
    const second = grow(world);
    world.run().scale('web', 3).run();
    const third = grow(world);
    assert.deepEqual(subnets(third), ['10.57.64.0/18']);
    assert.equal(names(world.run()).length, 3);
    for (const task of world.running('web')) world.report(task.ID, 'failed');
    assert.equal(world.runFor(60_000).running('web').length, 3);
    assert.equal(names(world).length, 3, 'the ended tasks still have containers on them');
    assert.deepEqual(names(world.removeService('web').runFor(60_000)), ['ingress']);
    assert.deepEqual(world.unsettled(), []);
    assert.ok(world.store.list('node').every((node) => networkIdsOf(node).join() === third.ID));
    assert.deepEqual(
      [second, third, grow(world)].flatMap(vxlanIdsOf),
      [1, 2, 3].map((step) => ingressVxlanId + step),
    );
    assert.deepEqual(names(world.run()), ['ingress']);
  });

  it('keeps its options, and takes a chosen subnet and IPv6', () => {
    const DriverConfiguration = { Name: 'overlay', Options: { encrypted: '' } };
    const successor = grow(cluster({ DriverConfiguration }), { Subnets: ['10.8.0.0/24'], EnableIPv6: true });
    assert.deepEqual(successor.Spec.DriverConfiguration, DriverConfiguration);
    assert.match(subnets(successor).join(' '), /^10\.8\.0\.0\/24 fd.*\/64$/);
  });

  it('takes the largest subnet that a small pool has', () => {
    const world = cluster();
    setCluster(world, { DefaultAddrPool: ['10.9.0.0/22'] });
    assert.deepEqual(subnets(grow(world)), ['10.9.2.0/23']);
    assert.throws(() => grow(world), /pool has no larger subnet left\. Choose a free one with --subnet/);
  });

  it('refuses a subnet that is smaller, taken, or used by any host', () => {
    const HostNetworks = [{ Kind: 'address', Address: '10.7.0.5/24' } as const];
    const world = addNode(cluster(), { ...shoalNode('n3'), HostNetworks });
    const growTo = (subnet: string) => () => grow(world, { Subnets: [subnet] });
    assert.throws(growTo('10.8.0.0/29'), /new subnet has 5 addresses, and the present one has 13/);
    assert.throws(growTo('10.9.0.0/20'), /overlaps 10\.9\.0\.0\/28/);
    assert.throws(growTo('10.7.0.0/20'), /on node n3, subnet 10\.7\.0\.0\/20/);
  });

  it('refuses other networks, stock engines and the previous release', () => {
    const world = serve(cluster(), 1);
    grow(world);
    assert.throws(
      () => grow(world, {}, world.store.get('network', 'ingress' as NetworkId)),
      /has a successor/,
    );
    assert.throws(() => grow(world, {}, makeNetwork('app')), /only the ingress network can/);
    setCluster(world, { FeatureVersion: previousFeatureVersion });
    assert.throws(() => grow(world), /Upgrade the managers/);
    assert.throws(() => grow(addNode(cluster(), shoalNode('old', '0.6.0'))), /Upgrade old /);
    const Engine = { Plugins: [{ Type: 'Network', Name: 'overlay' }] };
    const stock = makeNode('stock', { Description: { Engine } });
    assert.throws(() => grow(addNode(cluster(), stock)), /Install shoald on stock,/);
  });
});
