/** Tests which probes a trace sends, for which users, and how their results affect the trace. */
import assert from 'node:assert/strict';
import { probeFromOutside, probeFromTask } from '../../../../manager/api/extensions/trace/trace-probes.ts';
import type { NetworkTrace } from '../../../../proto/api/network-trace.ts';
import type { NetworkProbe } from '../../../../proto/generated/shoal/v1/NetworkProbe.ts';
import type { NetworkProbeResult } from '../../../../proto/generated/shoal/v1/NetworkProbeResult.ts';
import type { Caller } from '../../../../proto/objects/access.ts';
import { asId, type NetworkId, type NodeId } from '../../../../proto/objects/ids.ts';
import type { Task } from '../../../../proto/objects/objects.ts';
import { makeNode } from '../../orchestrator/world/objects.ts';
import { TestApi, testTask } from '../host.ts';

describe('api: sending probes in a trace', () => {
  const admin: Caller = { Name: 'ada', Role: 'admin', Stacks: [], Grants: [] };
  const web = { name: 'web', port: 80, protocol: 'tcp', isIpv6: false } as const;
  const end = (Address: string) => ({
    Task: 'web',
    Node: 'n2',
    Address,
    Steps: [],
    Reached: true,
    Probed: false,
  });
  const byState: NetworkTrace = {
    ...{ From: 'client.1', To: 'web:80/tcp', Steps: [], Outcome: 'reached' },
    Ways: [{ Address: '10.0.1.2', Steps: [], Ends: [end('10.0.1.6'), end('10.0.1.7')] }],
  };
  const resolved = { dns_server: '10.0.1.1', lookup: 'answered', addresses: ['10.0.1.2'] };
  let api: TestApi;
  let task: Task;
  let sent: [string, NetworkProbe][];

  beforeEach(async () => {
    api = await TestApi.start();
    sent = [];
    for (const id of ['n1', 'n2', 'old']) {
      const Labels = id === 'old' ? {} : { 'shoal.engine.id': id, 'shoal.dataplane': 'vxlan' };
      const object = makeNode(id, {
        Description: { Hostname: id, Engine: { Labels } },
        Status: { Addr: '192.0.2.1' },
      });
      api.host.apply([{ op: 'create', kind: 'node', object }]);
    }
    const ContainerSpec = { Image: 'a', CapabilityAdd: ['CAP_NET_ADMIN'] };
    const { json } = await api.post('/services/create', { Name: 'client', TaskTemplate: { ContainerSpec } });
    const base = testTask(api.host, json.ID);
    task = {
      ...base,
      NodeID: asId('n1'),
      NetworksAttachments: [{ NetworkID: asId<NetworkId>('front'), Addresses: ['10.0.1.5/24'] }],
      Status: { ...base.Status, ContainerStatus: { ContainerID: 'c', PID: 11, ExitCode: 0 } },
    };
  });
  afterEach(() => api.close());

  function contextOf(result: NetworkProbeResult, caller = admin) {
    const dataPlanes = {
      programmed: () => assert.fail(),
      ask: async (nodeId: NodeId, { probe }: { probe?: NetworkProbe | null }) => {
        sent.push([nodeId, probe ?? {}]);
        return { probe: result };
      },
    };
    return { view: api.host.store, dataPlanes, caller };
  }
  /** Returns a trace's outcome, and the mark that the client prints for each task. */
  const verdictOf = ({ Outcome, Ways }: NetworkTrace) =>
    `${Outcome} ${Ways[0]?.Ends.map(({ Reached, Probed }) => (Reached ? (Probed ? '✔' : '?') : '✘')).join('')}`;
  const lastNote = ({ Steps }: NetworkTrace) => Steps.at(-1)?.Text ?? '';

  it('reports a path as working only when the DNS query, the virtual address and the task have all answered', async () => {
    const all = ['accepted', 'accepted', 'accepted'];
    const cases: [NetworkProbeResult, string][] = [
      [{ ...resolved, connections: all }, 'reached ✔✔'],
      [{ ...resolved, connections: ['accepted', 'accepted', 'timeout'] }, 'partly ✔✘'],
      [{ ...resolved, connections: ['timeout', 'accepted', 'refused'] }, 'partly ?✘'],
      [{ ...resolved, connections: ['timeout', 'accepted', 'accepted'] }, 'broken ✘✘'],
      [{ ...resolved, lookup: 'timeout', connections: all }, 'broken ✘✘'],
      [{ ...resolved, addresses: ['192.0.2.9'], connections: all }, 'broken ✘✘'],
      [{ error: 'nsenter: the program is not installed' }, 'reached ??'],
    ];
    for (const [result, verdict] of cases) {
      assert.equal(verdictOf(await probeFromTask(contextOf(result), byState, task, web)), verdict);
    }
    const targets = ['10.0.1.2', '10.0.1.6', '10.0.1.7'].map((address) => ({ address, port: 80 }));
    const probe = { pid: 11, own_address: '10.0.1.5', name: 'web', ipv6: false, targets, timeout_ms: 4000 };
    assert.deepEqual(sent[0], ['n1', probe]);
  });

  it('sends only the DNS query when the port is UDP, and reports that limitation', async () => {
    const trace = await probeFromTask(contextOf(resolved), byState, task, { ...web, protocol: 'udp' });
    assert.deepEqual([verdictOf(trace), sent[0]?.[1].targets], ['reached ??', []]);
    assert.match(lastNote(trace), /^no datagram was sent/);
  });

  it('sends no probe from a stock engine, or to a name outside the cluster', async () => {
    const trace = await probeFromTask(contextOf(resolved), byState, { ...task, NodeID: asId('old') }, web);
    assert.equal(verdictOf(trace), 'reached ??');
    assert.match(lastNote(trace), /^nothing was sent: node old is a stock Docker Engine/);
    await probeFromTask(contextOf(resolved), { ...byState, Ways: [], Outcome: 'broken' }, task, web);
    assert.deepEqual(sent, []);
  });

  it('sends no probe for a user who may not run commands in the task', async () => {
    const traceFor = (caller: Partial<Caller>) =>
      probeFromTask(contextOf(resolved, { ...admin, ...caller }), byState, task, web);
    assert.match(lastNote(await traceFor({ Role: 'view' })), /^nothing was sent: .* needs the role deploy/);
    assert.match(lastNote(await traceFor({ Role: 'deploy' })), /^nothing was sent: .*privileges/);
    assert.equal(sent.length, 0);
    await traceFor({ Role: 'deploy', Grants: ['privileges'] });
    assert.equal(sent.length, 1);
  });

  it('probes a published port from another node, and only when the user is an admin', async () => {
    const node = api.host.store.get('node', asId<NodeId>('n1'))!;
    const result = { connections: ['accepted', 'accepted'] };
    const refused = await probeFromOutside(
      contextOf(result, { ...admin, Role: 'deploy' }),
      byState,
      node,
      web,
    );
    assert.match(lastNote(refused), /^nothing was sent: .* needs the role admin/);
    assert.equal(sent.length, 0);
    assert.equal(verdictOf(await probeFromOutside(contextOf(result), byState, node, web)), 'reached ✔✔');
    assert.deepEqual(
      sent.map(([from, { targets = [] }]) => `${from}: ${targets.map(({ address }) => address)}`),
      ['n1: 10.0.1.6,10.0.1.7', 'n2: 192.0.2.1'],
    );
  });
});
