/** Tests which addresses on the ingress network the nodes are told to confine. */
import assert from 'node:assert/strict';
import { asId } from '../../../../proto/objects/ids.ts';
import type { Network, NetworkSpec, PortConfig, Task } from '../../../../proto/objects/objects.ts';
import { makeRevision, makeTask } from '../cluster.ts';
import { networkId, overlayNetwork, overlayService } from '../endpoint-objects.ts';
import { gatheredMs, Harness } from './harness.ts';

const [ipv4, ipv6] = ['10.9.0.5', 'fd09::5'];

/** Assigns a task that has the ingress network and `own`, and that doesn't run yet. */
async function assigned(own: readonly Partial<NetworkSpec>[], Ports: PortConfig[] = []) {
  const bed = new Harness();
  const { sink } = await bed.watcher('n1');
  const base = overlayNetwork();
  const networks = [{ Ingress: true }, ...own].map(
    (fields, at): Network => ({
      ...base,
      ID: asId(`other${at}`),
      Spec: { ...base.Spec, Name: `other${at}`, ...fields },
      DriverState: { Name: 'overlay', Options: {} },
      IPAMOptions: { ...base.IPAMOptions, Configs: [] },
    }),
  );
  const service = overlayService();
  const Networks = networks.slice(1).map(({ ID }) => ({ Target: ID }));
  const Spec = { ...service.Spec, TaskTemplate: { ...service.Spec.TaskTemplate, Networks } };
  const task: Task = {
    ...makeTask('new', 'n1', 'assigned'),
    RevisionID: asId('revision2'),
    NetworksAttachments: [
      { NetworkID: asId('other0'), Addresses: [`${ipv4}/24`, `${ipv6}/64`] },
      { NetworkID: asId(networkId), Addresses: ['10.1.0.99/24'] },
    ],
  };
  bed.commit(
    ...networks.map((object) => ({ op: 'create', kind: 'network', object }) as const),
    { op: 'create', kind: 'revision', object: { ...makeRevision('revision2'), Spec } },
    {
      op: 'merge',
      kind: 'service',
      id: service.ID,
      fields: { Spec: { ...service.Spec, EndpointSpec: { Ports } } },
    },
    { op: 'create', kind: 'task', object: task },
  );
  await bed.pass(gatheredMs);
  const confined = () =>
    sink.messages.flatMap(({ services = [] }) => services).at(-1)?.confined_addresses ?? [];
  return { bed, task, confined };
}

describe('dispatcher: the ingress network', () => {
  const internal = { Internal: true, IPv6Enabled: true };
  for (const [what, own, expected] of [
    ['only internal networks', [internal], [ipv4, ipv6]],
    ['IPv6 only on an internal network', [internal, {}], [ipv6]],
    ['an open network with IPv6', [internal, { IPv6Enabled: true }], []],
    ['no other network', [], []],
    ['a network of the engine', [internal, { Scope: 'local' }], []],
  ] as const) {
    it(`confines ${expected.join(' and ') || 'nothing'} for a task with ${what}`, async () => {
      assert.deepEqual((await assigned(own)).confined(), expected);
    });
  }

  it('lets a task with a published port out by IPv4, as Docker Swarm does', async () => {
    assert.deepEqual((await assigned([internal], [{ TargetPort: 80 }])).confined(), [ipv6]);
  });

  it('frees the addresses of a task that fails before it runs', async () => {
    const { bed, task, confined } = await assigned([internal]);
    bed.commit({
      op: 'merge',
      kind: 'task',
      id: task.ID,
      fields: { Status: { ...task.Status, State: 'failed' } },
    });
    await bed.pass(gatheredMs);
    assert.deepEqual(confined(), []);
  });
});
