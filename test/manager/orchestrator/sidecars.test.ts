/** Tests that a guest and its sidecar stay on one node, and what the managers refuse. */

import assert from 'node:assert/strict';
import { namesPlacedWith } from '../../../manager/model/volumes/users.ts';
import { refusalOfPlacement } from '../../../manager/volumes/operations/move-targets.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import { daemonVersionLabel } from '../../../proto/objects/node-labels.ts';
import { type ServiceSpec, stackLabel } from '../../../proto/objects/objects.ts';
import { checkSharedNetwork } from '../../../proto/options/shared-network.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import { makeNode, makeSpec } from './world/objects.ts';
import { World } from './world/world.ts';

type Template = Partial<ServiceSpec['TaskTemplate']>;

const vpnSpec = (TaskTemplate: Template = {}) =>
  makeSpec({
    Name: 'shop_vpn',
    Labels: { [stackLabel]: 'shop', 'shoal.network.shared': 'true' },
    TaskTemplate,
  });
const appSpec = (template: Template = {}) =>
  makeSpec({
    Name: 'shop_app',
    Labels: { [stackLabel]: 'shop', 'shoal.network.of': 'vpn', 'shoal.depends-on': 'vpn' },
    TaskTemplate: { Networks: [{ Target: 'none' }], ...template },
  });
const on = (id: string): Template => ({ Placement: { Constraints: [`node.id == ${id}`] } });
const mounting = (Source: string): Template => ({
  ContainerSpec: { Image: 'web:1', Mounts: [{ Type: 'volume', Source, Target: '/data' }] },
});

function worldOf(app: Template = {}, vpn: Template = {}, releases = Array(3).fill(packageVersion())): World {
  const nodes = releases.map((release, at) =>
    makeNode(`n${at + 1}`, { Description: { Engine: { Labels: { [daemonVersionLabel]: release } } } }),
  );
  return new World(nodes, { hasRealScheduler: true })
    .createService('vpn', vpnSpec(vpn))
    .createService('app', appSpec(app));
}

/** Returns the node on which both run after a while. */
function nodeOfBoth(world: World): string {
  world.runFor(120_000, 5_000);
  const [vpn, app] = ['vpn', 'app'].map((id) => world.running(id).map(({ NodeID }) => NodeID));
  assert.equal(vpn!.length, 1);
  assert.deepEqual(app, vpn);
  return vpn![0]!;
}

describe('a guest and its sidecar', () => {
  const events = { loss: { Status: { State: 'down' } }, drain: { Spec: { Availability: 'drain' } } } as const;
  for (const [title, event] of Object.entries(events)) {
    it(`move together after a ${title}`, () => {
      const world = worldOf();
      const first = nodeOfBoth(world);
      assert.notEqual(nodeOfBoth(world.setNode(first, event)), first);
    });
  }

  it('follow the constraints of either, also after a change', () => {
    const world = worldOf(on('n2'));
    assert.equal(nodeOfBoth(world), 'n2');
    assert.equal(nodeOfBoth(world.updateService('app', () => appSpec(on('n3')))), 'n3');
    nodeOfBoth(world.updateService('app', () => appSpec()));
    assert.equal(nodeOfBoth(world.updateService('vpn', () => vpnSpec(on('n1')))), 'n1');
  });

  it('keep running if a change leaves no node for both', () => {
    const world = worldOf({}, on('n2'));
    nodeOfBoth(world);
    const [sidecar] = world.running('vpn');
    world.updateService('app', () => appSpec(on('n3'))).runFor(120_000, 5_000);
    assert.deepEqual(world.running('vpn'), [sidecar]);
    assert.match(
      world.active('app').at(-1)?.Status.Err ?? '',
      /network of service shop_vpn, which is on node/,
    );
  });

  it('stay on their node in an update of the sidecar', () => {
    const world = worldOf();
    const first = nodeOfBoth(world);
    assert.equal(nodeOfBoth(world.updateService('vpn', () => vpnSpec({ ForceUpdate: 1 }))), first);
  });

  for (const [title, app, vpn] of [
    ['guest', mounting('data'), {}],
    ['sidecar', {}, mounting('data')],
  ] as const) {
    it(`wait for the node with the volume of the ${title}`, () => {
      const world = worldOf(app, vpn);
      const first = nodeOfBoth(world);
      world.setNode(first, events.loss).runFor(120_000, 5_000);
      const elsewhere = ['app', 'vpn']
        .flatMap((id) => world.tasks(id))
        .filter(({ NodeID }) => NodeID && NodeID !== first);
      assert.deepEqual(elsewhere, []);
      assert.equal(nodeOfBoth(world.setNode(first, { Status: { State: 'ready' } })), first);
    });
  }

  it('have volumes that move together', () => {
    const world = worldOf(mounting('data'), mounting('keys'));
    nodeOfBoth(world);
    assert.deepEqual(namesPlacedWith(world.store, 'data').sort(), ['data', 'keys']);
  });

  it('let a volume move to any node on which both can run', () => {
    const world = worldOf(mounting('data'), { Placement: { Constraints: ['node.id != n3'] } });
    const other = nodeOfBoth(world) === 'n1' ? 'n2' : 'n1';
    const refusalOf = (id: string) =>
      refusalOfPlacement(world.store, world.store.list('volume'), id as NodeId);
    assert.equal(refusalOf(other), undefined);
    assert.match(refusalOf('n3') ?? '', /can't run service shop_vpn/);
  });

  it('avoid stock engines and older agents', () => {
    assert.equal(nodeOfBoth(worldOf({}, {}, [undefined, '0.6.0', packageVersion()])), 'n3');
  });

  it('are refused with more replicas, without a stack, or with a way around the sidecar', () => {
    const refused: [ServiceSpec, RegExp][] = [
      [{ ...vpnSpec(), Mode: { Replicated: { Replicas: 2 } } }, /only one replica/],
      [{ ...appSpec(), Mode: { Global: {} } }, /only one replica/],
      [{ ...appSpec(), Labels: { 'shoal.network.of': 'vpn' } }, /must belong to a stack/],
      [appSpec({ Networks: [] }), /no network of its own/],
      [vpnSpec({ Networks: [{ Target: 'host' }] }), /network host/],
    ];
    for (const [spec, message] of refused) assert.throws(() => checkSharedNetwork(spec), message);
  });
});
