import assert from 'node:assert/strict';
import { NodeTable } from '../../../manager/scheduler/node-table.ts';
import { schedule } from '../../../manager/scheduler/scheduler.ts';
import type { NetworkId, NodeId, ServiceId } from '../../../proto/objects/ids.ts';
import {
  dataPlaneLabel,
  dataPlaneMissingLabel,
  encryptionLabel,
  engineIdLabel,
} from '../../../proto/objects/node-labels.ts';
import type { NodeProblem } from '../../../proto/objects/objects.ts';
import { makeCluster } from '../orchestrator/world/objects.ts';
import { type NodeOver, newId, now, type SpecOver, World } from './world.ts';

function run(world: World): void {
  const pending = world.store.find('task', 'state', 'pending');
  world.apply(schedule(world.store, pending, NodeTable.build(world.store), now, newId));
}

/** A node that is a stock Docker Engine, with Docker's overlay driver. */
const stock: NodeOver = { Description: { Engine: { Plugins: [{ Type: 'Network', Name: 'overlay' }] } } };

/** Returns the fields of a node that runs Shoal's agent without a data plane. */
function ours(id: string, labels: Record<string, string> = {}): NodeOver {
  const Plugins = [{ Type: 'Network', Name: 'overlay' }];
  return { Description: { Engine: { Labels: { [engineIdLabel]: id, ...labels }, Plugins } } };
}

function vxlan(id: string, labels: Record<string, string> = {}): NodeOver {
  return ours(id, { [dataPlaneLabel]: 'vxlan', ...labels });
}

function on(...networks: string[]): SpecOver {
  return { TaskTemplate: { Networks: networks.map((Target) => ({ Target })) } };
}

function attached(...networks: string[]) {
  return { NetworksAttachments: networks.map((id) => ({ NetworkID: id as NetworkId, Addresses: [] })) };
}

function places(world: World, service: string): string[] {
  return Object.values(world.placements(service)).map((place) => place ?? '');
}

/** Returns a cluster with stock engines (d1, d2), Shoal agents without a data plane (s1, s2), and Shoal agents with a data plane (v1 to v3). */
function mixed(): World {
  return new World()
    .node('d1', stock)
    .node('d2', stock)
    .node('s1', ours('s1'))
    .node('s2', ours('s2'))
    .node('v1', vxlan('v1'))
    .node('v2', vxlan('v2'))
    .node('v3', vxlan('v3'))
    .network('app');
}

describe('scheduler: data planes', () => {
  it('a new network uses the data plane that the most nodes have, and does not switch later', () => {
    const world = mixed().service('web', on('app'));
    world.waiting('web', 6, attached('app'));
    run(world);
    assert.deepEqual(places(world, 'web').sort(), ['v1', 'v1', 'v2', 'v2', 'v3', 'v3']);
    world.service('db', on('app')).waiting('db', 3, attached('app'));
    run(world);
    assert.deepEqual(places(world, 'db').sort(), ['v1', 'v2', 'v3']);
  });

  it('a task’s constraint decides which data plane the network uses, and later tasks that can’t use it wait and show a reason', () => {
    const on2 = on('app');
    const world = mixed().service('first', {
      TaskTemplate: { ...on2.TaskTemplate, Placement: { Constraints: ['node.hostname==d1'] } },
    });
    world.waiting('first', 1, attached('app'));
    run(world);
    world.service('web', on('app')).waiting('web', 4, attached('app'));
    run(world);
    assert.deepEqual(places(world, 'web').sort(), ['d1', 'd1', 'd2', 'd2']);
    world.service('far', {
      TaskTemplate: {
        ...on2.TaskTemplate,
        Placement: { Constraints: ['node.hostname!=d1', 'node.hostname!=d2'] },
      },
    });
    world.waiting('far', 1, attached('app'));
    run(world);
    const reason = world.task('far.1').Status.Err ?? '';
    const home = 'network app is on the overlay of Docker engines, which is not reachable from';
    assert.ok(reason.includes(`${home} 2 nodes (local networks only)`), reason);
    assert.ok(reason.includes(`${home} 3 nodes (on the overlay of Shoal agents)`), reason);
  });

  it('a task with an ingress port needs a node with a routing mesh, and otherwise waits with a reason', () => {
    const publish: SpecOver = { EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 8080 }] } };
    const world = new World().node('s1', ours('s1')).node('s2', ours('s2')).service('web', publish);
    world.waiting('web', 1, attached('ingress'));
    run(world);
    assert.equal(
      world.task('web.1').Status.Err,
      'no suitable node (port 8080 is published in ingress mode, and the cluster has no ingress network: create one with "docker network create --ingress --driver overlay NAME")',
    );
    world.network('ingress', 'overlay', { Ingress: true });
    run(world);
    assert.equal(
      world.task('web.1').Status.Err,
      'no suitable node (port 8080 is published in ingress mode, and 2 nodes have no routing mesh: publish it in mode=host)',
    );
    const words = 'nftables can’t be used';
    const silent = new World().node('s1', ours('s1', { [dataPlaneMissingLabel]: words }));
    silent.network('ingress', 'overlay', { Ingress: true }).service('web', publish);
    silent.waiting('web', 1, attached('ingress'));
    run(silent);
    assert.equal(
      silent.task('web.1').Status.Err,
      `no suitable node (port 8080 is published in ingress mode, and 1 node has no routing mesh (${words}): publish it in mode=host)`,
    );
    world
      .node('d1', stock)
      .waiting('web', 1, { NetworksAttachments: [{ NetworkID: 'ingress' as NetworkId, Addresses: ['x'] }] });
    run(world);
    assert.deepEqual(places(world, 'web'), ['d1', 'd1']);
  });

  it('tasks of a service with routes run only where HAProxy can reach them, and otherwise wait with a reason', () => {
    const proxy = vxlan('p1', { [dataPlaneLabel]: 'proxy', [dataPlaneMissingLabel]: 'no vxlan' });
    const world = new World()
      .node('d1', stock)
      .node('p1', proxy)
      .network('ingress', 'overlay', { Ingress: true });
    world
      .service('web', { Labels: { 'shoal.route': 'a.example.com=80' } })
      .waiting('web', 2, attached('ingress'));
    run(world);
    const reason = world.task('web.1').Status.Err ?? '';
    assert.match(reason, /has routes \(label shoal\.route\), and 1 node has no shoald/);
    assert.match(reason, /and 1 node has no overlay networks \(no vxlan\)/);
    run(world.node('v1', vxlan('v1')));
    assert.deepEqual(places(world, 'web'), ['v1', 'v1']);
  });

  it('a node with a proxy runs services with published ports when no node has a mesh or when ingress=local is set, except for UDP ports', () => {
    const published = (PublishedPort: number) => [{ TargetPort: 80, PublishedPort }];
    const words = 'shoald runs with --data-plane proxy';
    const proxy = (id: string) => vxlan(id, { [dataPlaneLabel]: 'proxy', [dataPlaneMissingLabel]: words });
    const world = new World().node('p1', proxy('p1')).node('p2', proxy('p2'));
    world.network('ingress', 'overlay', { Ingress: true });
    world.service('web', { EndpointSpec: { Ports: published(8080) } }).waiting('web', 4, attached('ingress'));
    const UdpPorts = [...published(8081), { TargetPort: 53, PublishedPort: 53, Protocol: 'udp' as const }];
    world.service('dns', { EndpointSpec: { Ports: UdpPorts } }).waiting('dns', 1, attached('ingress'));
    run(world);
    assert.deepEqual(places(world, 'web').sort(), ['p1', 'p1', 'p2', 'p2']);
    assert.equal(
      world.task('dns.1').Status.Err,
      `no suitable node (port 53/udp is published in ingress mode, and 2 nodes have a TCP proxy in place of a routing mesh (${words}): publish it in mode=host)`,
    );
    world.node('v1', vxlan('v1'));
    world.service('api', { EndpointSpec: { Ports: published(8082) } }).waiting('api', 2, attached('ingress'));
    world.service('own', { EndpointSpec: { Ports: published(8083) }, Labels: { 'shoal.ingress': 'local' } });
    world.waiting('own', 3, attached('ingress'));
    const header = { 'shoal.ingress': 'proxy-protocol' };
    world.service('told', { EndpointSpec: { Ports: published(8085) }, Labels: header });
    world.waiting('told', 3, attached('ingress'));
    const onProxies: SpecOver = {
      EndpointSpec: { Ports: published(8084) },
      TaskTemplate: { Placement: { Constraints: ['node.hostname!=v1'] } },
    };
    world.service('far', onProxies).waiting('far', 1, attached('ingress'));
    run(world);
    assert.deepEqual(places(world, 'api'), ['v1', 'v1']);
    assert.deepEqual(places(world, 'own').sort(), ['p1', 'p2', 'v1']);
    assert.deepEqual(places(world, 'told').sort(), ['p1', 'p2', 'v1']);
    assert.ok(
      world
        .task('far.1')
        .Status.Err?.includes(
          `2 nodes have a TCP proxy in place of a routing mesh (${words}), whose tasks the nodes with a mesh can't reach: publish it in mode=host, or label the service shoal.ingress=local`,
        ),
      world.task('far.1').Status.Err,
    );
  });

  it('tasks with the PROXY protocol need an agent that supports it', () => {
    const world = new World().node('d1', stock);
    world.network('ingress', 'overlay', { Ingress: true });
    const EndpointSpec = { Ports: [{ TargetPort: 80, PublishedPort: 8080 }] };
    world.service('web', { EndpointSpec, Labels: { 'shoal.ingress': 'proxy-protocol' } });
    world.waiting('web', 1, attached('ingress'));
    run(world);
    const rule =
      'port 8080 is published in ingress mode with a PROXY protocol header (label shoal.ingress=proxy-protocol)';
    assert.equal(
      world.task('web.1').Status.Err,
      `no suitable node (${rule}, and 1 node has Docker's own agent)`,
    );
    world.node('v1', vxlan('v1'));
    run(world);
    assert.deepEqual(places(world, 'web'), ['v1']);
  });

  it('tasks with dnsrr and a published port stay off stock engines, whose routing mesh needs a virtual address', () => {
    const world = new World().node('d1', stock);
    world.network('ingress', 'overlay', { Ingress: true });
    world.service('web', {
      EndpointSpec: { Mode: 'dnsrr', Ports: [{ TargetPort: 80, PublishedPort: 8080 }] },
    });
    world.waiting('web', 1, attached('ingress'));
    run(world);
    assert.match(world.task('web.1').Status.Err ?? '', /mode dnsrr, and 1 node has Docker's own agent/);
    world.node('v1', vxlan('v1'));
    run(world);
    assert.deepEqual(places(world, 'web'), ['v1']);
  });

  it('a task that publishes an SCTP port needs a stock Docker Engine in ingress mode, but runs on any engine in host mode', () => {
    const world = new World().node('v1', vxlan('v1')).network('ingress', 'overlay', { Ingress: true });
    const port = { TargetPort: 80, PublishedPort: 8080, Protocol: 'sctp' as const };
    world.service('web', { EndpointSpec: { Ports: [port] } }).waiting('web', 1, attached('ingress'));
    world.service('near', { EndpointSpec: { Ports: [{ ...port, PublishMode: 'host' as const }] } });
    world.waiting('near');
    run(world);
    assert.equal(
      world.task('web.1').Status.Err,
      'no suitable node (port 8080/sctp is published in ingress mode, and 1 node has a routing mesh for TCP and UDP only: publish it in mode=host)',
    );
    assert.deepEqual(places(world, 'near'), ['v1']);
    world.node('d1', stock);
    run(world);
    assert.deepEqual(places(world, 'web'), ['d1']);
  });

  it('tasks of a global service use the data plane of the network’s first task', () => {
    const world = new World().node('s1', ours('s1')).node('s2', ours('s2')).network('app');
    world.service('web', { ...on('app'), Mode: { Global: {} } });
    world.waiting('web', 1, { ...attached('app'), NodeID: 's1' as NodeId });
    world.waiting('web', 1, { ...attached('app'), NodeID: 's2' as NodeId });
    run(world);
    const tasks = world.store.list('task');
    assert.deepEqual(tasks.map(({ Status }) => Status.State).sort(), ['assigned', 'pending']);
    const reason = tasks.find(({ Status }) => Status.State === 'pending')?.Status.Err ?? '';
    assert.match(reason, /network app is on the engine of node s\d, which is not reachable/);
  });

  it('host-mode ports and an engine’s predefined networks work on any node', () => {
    const Ports = [{ TargetPort: 80, PublishedPort: 80, PublishMode: 'host' as const }];
    const world = new World().node('s1', ours('s1')).node('d1', stock).node('v1', vxlan('v1'));
    world.service('web', { EndpointSpec: { Ports }, ...on('host') }).waiting('web', 3);
    run(world);
    assert.deepEqual(places(world, 'web').sort(), ['d1', 's1', 'v1']);
  });

  it('tasks of an encrypted network are placed only on nodes that can encrypt it', () => {
    const options = { DriverConfiguration: { Name: 'overlay', Options: { encrypted: '' } } };
    const world = new World()
      .node('v1', vxlan('v1'))
      .network('app', 'overlay', options)
      .service('web', on('app'));
    world.waiting('web', 1, attached('app'));
    run(world);
    assert.equal(
      world.task('web.1').Status.Err,
      'no suitable node (network app must be encrypted, which is not possible from node v1 (on the overlay of Shoal agents))',
    );
    world.node('v2', vxlan('v2', { [encryptionLabel]: 'wireguard' }));
    run(world);
    assert.deepEqual(places(world, 'web'), ['v2']);
  });

  it('a cluster that encrypts all traffic places tasks with networks only on nodes that follow that setting', () => {
    const world = new World()
      .node('d1', stock)
      .node('v1', vxlan('v1'))
      .node('v2', vxlan('v2'))
      .network('app', 'overlay')
      .service('web', on('app'));
    const object = makeCluster({ Spec: { Labels: { 'shoal.encrypt': 'true' } } });
    world.apply([{ op: 'create', kind: 'cluster', object }]);
    world.waiting('web', 1, attached('app'));
    run(world);
    assert.match(
      world.task('web.1').Status.Err!,
      /the cluster encrypts all traffic, which is not possible from node d1: it is a stock .*--encrypt=false/,
    );
    world.node('v3', vxlan('v3', { [encryptionLabel]: 'wireguard' }));
    run(world);
    assert.deepEqual(places(world, 'web'), ['v3']);
  });

  it('a node without WireGuard runs the tasks of an encrypted cluster while it is alone', () => {
    const world = new World().node('v1', vxlan('v1')).network('app', 'overlay').service('web', on('app'));
    const object = makeCluster({ Spec: { Labels: { 'shoal.encrypt': 'true' } } });
    world.apply([{ op: 'create', kind: 'cluster', object }]);
    world.waiting('web', 1, attached('app'));
    run(world);
    assert.deepEqual(places(world, 'web'), ['v1']);
  });
});

describe('scheduler: problems of nodes', () => {
  const problem = (fields: Partial<NodeProblem>): NodeProblem => ({
    Message: 'it fails',
    Since: '',
    ...fields,
  });
  const blocking = (network?: string) =>
    problem({ BlocksTasks: true, ...(network && { NetworkID: network as NetworkId }) });
  const withProblems = (...byNode: NodeProblem[][]) =>
    byNode
      .reduce(
        (world, Problems, at) => world.node(`v${at + 1}`, { ...vxlan(`v${at + 1}`), Problems }),
        new World(),
      )
      .network('app')
      .network('ingress', 'overlay', { Ingress: true });

  const ofNetworks: [string, NodeProblem, string[], string[]][] = [
    ['avoids a node that can’t program the network', blocking('app'), ['app'], ['v2', 'v2']],
    ['avoids a node that can’t program any network', blocking(), ['app'], ['v2', 'v2']],
    ['uses such a node for tasks without networks', blocking(), [], ['v1', 'v2']],
    ['uses a node whose problem is with another network', blocking('ingress'), ['app'], ['v1', 'v2']],
    ['uses a node whose problem does not block tasks', problem({}), ['app'], ['v1', 'v2']],
  ];
  for (const [title, ofV1, networks, expected] of ofNetworks) {
    it(title, () => {
      const world = withProblems([ofV1], []).service('web', on(...networks));
      world.waiting('web', 2, attached(...networks));
      run(world);
      assert.deepEqual(places(world, 'web').sort(), expected);
    });
  }

  const held = problem({ ServiceID: 'web' as ServiceId, Port: 'tcp/8080' });
  const unpublished = /^no suitable node .*no node can publish a port of the service: on node v1, it fails/;
  const ofPorts: [string, NodeProblem[], boolean, RegExp][] = [
    ['holds tasks while no node can publish a new port', [held], false, unpublished],
    ['holds them when the other nodes have no ingress network', [blocking('ingress')], false, unpublished],
    ['places them when one node can publish the port', [], false, /^v\d$/],
    ['places them when the nodes lack different ports', [{ ...held, Port: 'tcp/9090' }], false, /^v\d$/],
    ['places them when a task has run with the port', [held], true, /^v\d$/],
  ];
  for (const [title, ofV2, hasRun, expected] of ofPorts) {
    it(title, () => {
      const Ports = [{ TargetPort: 80, PublishedPort: 8080 }];
      const world = withProblems([held], ofV2).service('web', { EndpointSpec: { Ports } });
      if (hasRun) world.running('web', 'v1', attached('ingress'));
      const [task] = world.waiting('web', 1, attached('ingress'));
      run(world);
      assert.match(world.placements('web')[task!.ID] ?? '', expected);
    });
  }
});
