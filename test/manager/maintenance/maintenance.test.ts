import assert from 'node:assert/strict';
import { realRandom } from '../../../cli/runtime.ts';
import { createRoot } from '../../../manager/ca/root.ts';
import { Maintenance } from '../../../manager/maintenance/maintenance.ts';
import { imageMatcher } from '../../../manager/maintenance/needed-images.ts';
import { portPaths } from '../../../manager/maintenance/port-paths.ts';
import { TestBed, TestSink } from '../dispatcher/cluster.ts';
import { makeCluster, makeNode, makeTask } from '../orchestrator/world/objects.ts';

describe('maintenance on the leader', () => {
  async function clusterOf(count: number) {
    const bed = new TestBed();
    const root = await createRoot({ now: bed.clock.now(), random: realRandom });
    bed.commit({
      op: 'create',
      kind: 'cluster',
      object: makeCluster({ DataPathPort: 4790, TLSInfo: { TrustRoot: root.certificatePem } }),
    });
    const Labels = {
      'shoal.engine.id': 'e',
      'shoal.dataplane': 'vxlan',
      'shoal.agent.abilities': 'maintenance',
    };
    const nodes = Array.from({ length: count }, (_, at) =>
      makeNode(`n${at}`, { Description: { Engine: { Labels } } }),
    );
    for (const object of nodes) bed.commit({ op: 'create', kind: 'node', object });
    return { bed, nodes, maintenance: new Maintenance(bed.store, bed.clock) };
  }

  it('recognizes that an image is in use, however a spec spells its name', () => {
    const digest = `sha256:${'ab'.repeat(32)}`;
    const cases: [spec: string, engine: string, isSame: boolean][] = [
      ['nginx', 'nginx:latest', true],
      ['index.docker.io/library/nginx:1', 'nginx:1', true],
      ['host:5000/app', 'host:5000/app:latest', true],
      [`app:1@${digest}`, `mirror/app@${digest}`, true],
      [`app:1@${digest}`, 'app:1', true],
      [digest, digest, true],
      ['abababababab', digest, true],
      [`host:5000/app@${digest}`, 'host:5000/app:latest', false],
      [`shoal.internal/app:1@${digest}`, `shoal.internal/app:${'ab'.repeat(16)}`, true],
      [`shoal.internal/app:1@${digest}`, `shoal.internal/app:${'cd'.repeat(16)}`, false],
      ['nginx', 'nginx:1', false],
      ['nginx', 'other/nginx:latest', false],
    ];
    for (const [spec, engine, isSame] of cases)
      assert.equal(imageMatcher([spec])(engine), isSame, `${spec} ${engine}`);
  });

  it('keeps the containers of tasks that have not ended', async () => {
    const { bed, maintenance } = await clusterOf(0);
    for (const State of ['ready', 'failed'] as const)
      bed.commit({ op: 'create', kind: 'task', object: makeTask(State, 's', { Status: { State } }) });
    assert.deepEqual(maintenance.needed({ task_ids: ['ready', 'failed', 'removed'] }).task_ids, ['ready']);
  });

  it('tests each node’s data path port from 16 other nodes in a large cluster', async () => {
    const { bed, nodes } = await clusterOf(100);
    const paths = portPaths(bed.store, nodes);
    assert.ok(paths.every(({ From, To, Port }) => From !== To && Port === 4790));
    for (const { ID } of nodes) assert.equal(paths.filter(({ To }) => To === ID).length, 16);
  });

  it('repeats the request to remove images when the node opens a new session before it responds', async () => {
    const { bed, nodes, maintenance } = await clusterOf(1);
    const { ID } = nodes[0]!;
    const first = maintenance.watch(ID, new TestSink());
    const pruning = maintenance.pruneImages(ID);
    first.close();
    bed.clock.after(100, () => {
      const second = maintenance.watch(ID, {
        send: async ({ id }) => void (id && second.report({ id, removed_images: 3 })),
        end: () => {},
      });
    });
    assert.equal(await bed.clock.runFor(pruning, 20_000), 3);
  });

  it('reports nodes that don’t answer, without counting their ports as blocked', async () => {
    const { bed, nodes, maintenance } = await clusterOf(3);
    const answering = maintenance.watch(nodes[0]!.ID, {
      send: async ({ id }) => void (id && answering.report({ id })),
      end: () => {},
    });
    maintenance.watch(nodes[1]!.ID, new TestSink());
    const checks = await bed.clock.runFor(maintenance.measureHosts('requested'), 20_000);
    assert.deepEqual(
      checks.Hosts.map((host) => host.Error),
      [undefined, 'the node did not answer within 15 s', 'the node is not connected to the leader'],
    );
    assert.deepEqual(checks.BlockedPorts, []);
  });
});
