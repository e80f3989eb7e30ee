/** Tests what a node's DNS server answers while the containers of its tasks start, fail and stop. */
import assert from 'node:assert/strict';
import { setImmediate as settled } from 'node:timers/promises';
import type { ContainerPhase, ContainerState } from '../../../../agent/engine/engine.ts';
import type { WireTask } from '../../../../agent/message-conversion.ts';
import type { Endpoint } from '../../../../agent/network/desired-state.ts';
import type { DnsResponder } from '../../../../agent/network/dns/dns-server.ts';
import { DnsZone, type QuestionType } from '../../../../agent/network/dns/dns-zone.ts';
import { HostResolver } from '../../../../agent/network/dns/host-resolver.ts';
import { TaskResolvers } from '../../../../agent/network/dns/task-resolvers.ts';
import type { ContainerNamespaces } from '../../../../agent/network/kernel/container-namespaces.ts';
import { VirtualClock } from '../../../simulation/effects/clock.ts';
import { nodeId, wireTask } from '../../node.ts';
import { desired, endpoint, network, service } from '../desired-objects.ts';

const networkId = 'net4097';
const virtualAddress = '10.60.1.2';
const visitor = '10.60.1.200';
const ofProject = { 'com.docker.compose.service': 'db' };

function taskAt(address: string, over: Partial<WireTask> = {}): WireTask {
  return wireTask(`task-${address}`, 'db:1', {
    service_id: 'db',
    service_annotations: { name: 'shop_db', labels: ofProject },
    networks: [{ network: { id: networkId }, addresses: [`${address}/24`] }],
    ...over,
  });
}

/** `endpoints` are the tasks of the service `db` that the managers report. */
function startResolvers(endpoints: readonly Endpoint[] = []) {
  const zone = new DnsZone();
  const networks = [{ networkId, virtualAddresses: [virtualAddress], aliases: ['db'] }];
  zone.follow(desired([network(4097)], [service('shop_db', { id: 'db', networks, endpoints })]));
  const dns: Pick<DnsResponder, 'setContainers'> = {
    setContainers: async (kind, containers) => zone.setContainers(kind, containers),
  };
  const configuredPids: number[] = [];
  const namespaces: Pick<ContainerNamespaces, 'run'> = { run: async (pid) => void configuredPids.push(pid) };
  const host = new HostResolver(new VirtualClock());
  const resolvers = new TaskResolvers(dns as DnsResponder, host, namespaces as ContainerNamespaces);
  return {
    configuredPids,
    prepare(task: WireTask): Promise<void> {
      const addresses = task.networks![0]!.addresses!;
      const attached = {
        name: 'shop',
        addresses,
        aliases: [],
        driverOptions: {},
        nameservers: ['10.60.1.254'],
      };
      return resolvers.prepare(task, [attached]);
    },
    async inspect(task: WireTask, phase: ContainerPhase, pid = 0): Promise<void> {
      const network = { hostname: 'postgres', count: 1, isAdmin: false };
      resolvers.onContainer(task, {
        id: '0123456789ab',
        name: 'db.1',
        phase,
        pid,
        network,
      } as ContainerState);
      await settled();
    },
    /** Returns the records in the order of the answer. */
    ask(address: string, name: string, type: QuestionType = 'A'): string[] {
      const answer = zone.answer({ name, type }, { networkId, address });
      if (answer.kind !== 'records') return [];
      return answer.records.map((record) => ('address' in record ? record.address : record.target));
    },
  };
}

describe('the names of a node’s tasks', () => {
  it('lead a Compose task from its service’s name to itself and then to the other replicas, but not to the task that it replaces', async () => {
    const { prepare, ask } = startResolvers([
      endpoint(networkId, '10.60.1.11', { name: 'shop_db.1' }),
      endpoint(networkId, '10.60.1.12', { name: 'shop_db.2' }),
    ]);
    await prepare(taskAt('10.60.1.13', { slot: '2' }));
    assert.deepEqual(ask('10.60.1.13', 'db'), ['10.60.1.13', '10.60.1.11']);
    assert.deepEqual(ask(visitor, 'db'), [virtualAddress]);
  });

  it('don’t lead a global Compose task to the task that it replaces either', async () => {
    const { prepare, ask } = startResolvers([
      endpoint(networkId, '10.60.1.11', { name: `shop_db.${nodeId}` }),
    ]);
    await prepare(taskAt('10.60.1.13', { slot: '0' }));
    assert.deepEqual(ask('10.60.1.13', 'db'), ['10.60.1.13']);
  });

  it('lead a stack’s task, and a task of another service, to the virtual address', async () => {
    const { prepare, ask } = startResolvers();
    await prepare(taskAt('10.60.1.13', { service_annotations: { name: 'shop_db' } }));
    await prepare(taskAt('10.60.1.14', { service_id: 'proxy' }));
    assert.deepEqual(ask('10.60.1.13', 'db'), [virtualAddress]);
    assert.deepEqual(ask('10.60.1.14', 'db'), [virtualAddress]);
  });

  it('don’t include a container whose start has failed', async () => {
    const { prepare, inspect, ask } = startResolvers();
    const failed = taskAt('10.60.1.11');
    await prepare(failed);
    await inspect(failed, 'created');
    await inspect(taskAt('10.60.1.12'), 'running', 100);
    assert.deepEqual(ask(visitor, 'postgres'), ['10.60.1.12']);
    assert.deepEqual(ask(visitor, '11.1.60.10.in-addr.arpa', 'PTR'), []);
  });

  it('leave with a container’s exit and return with its next start, for whose first query the answer is ready', async () => {
    const { prepare, inspect, ask, configuredPids } = startResolvers();
    const task = taskAt('10.60.1.11');
    await prepare(task);
    await inspect(task, 'running', 100);
    await inspect(task, 'running', 100);
    await inspect(task, 'exited');
    assert.deepEqual(ask(visitor, 'postgres'), []);
    assert.deepEqual(ask('10.60.1.11', 'db'), ['10.60.1.11']);
    await inspect(task, 'running', 200);
    assert.deepEqual(ask(visitor, 'postgres'), ['10.60.1.11']);
    assert.deepEqual(configuredPids, [100, 200]);
  });

  it('don’t mistake the new holder of an address for the ended task, in whichever order a restarted agent finds them', async () => {
    const { prepare, inspect, ask } = startResolvers();
    const holder = taskAt('10.60.1.11', { id: 'holder', service_id: 'proxy' });
    await inspect(holder, 'running', 100);
    await inspect(taskAt('10.60.1.11'), 'exited');
    assert.deepEqual(ask('10.60.1.11', 'db'), [virtualAddress]);
    await inspect(holder, 'exited');
    await prepare(holder);
    assert.deepEqual(ask('10.60.1.11', 'db'), [virtualAddress]);
  });
});
