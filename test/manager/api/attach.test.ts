/** Tests which stream POST /tasks/{id}/attach and GET /stacks/{name}/top ask of a node, and for whom. */
import assert from 'node:assert/strict';
import { PassThrough } from 'node:stream';
import type { ExecOrder } from '../../../proto/generated/shoal/v1/ExecOrder.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import { daemonVersionLabel, engineIdLabel } from '../../../proto/objects/node-labels.ts';
import { defaultRestartGraceMs } from '../../../proto/options/cluster-settings.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import { succeeds, TwoStacks } from './access/two-stacks.ts';
import { testTask } from './host.ts';

describe('attaching to a task', () => {
  let cluster: TwoStacks;
  let streams: unknown[];
  let output: string;

  function setRelease(release: string): void {
    const { ID, Description } = cluster.host.store.list('node')[0]!;
    const Labels = { [engineIdLabel]: 'engine', [daemonVersionLabel]: release };
    const fields = { Description: { ...Description, Engine: { ...Description.Engine, Labels } } };
    cluster.host.apply([{ op: 'merge', kind: 'node', id: ID, fields }]);
  }

  const pathOf = (service: string) =>
    `/tasks/${cluster.host.store.find('task', 'service', cluster.service(service).ID)[0]!.ID}/attach`;

  async function waitingOneOff(): Promise<string> {
    const { text } = await succeeds(cluster.local.post('/services/run', { Service: 'shop_web' }));
    const task = testTask(cluster.host, JSON.parse(text).ID);
    const Status = { ...task.Status, State: 'ready' } as const;
    cluster.host.apply([{ op: 'create', kind: 'task', object: { ...task, DesiredState: 'ready', Status } }]);
    return `/tasks/${task.ID}/attach`;
  }

  beforeEach(async () => {
    cluster = await TwoStacks.start();
    streams = [];
    setRelease(packageVersion());
    const { dispatched, commands } = cluster.host;
    dispatched.push = ({ nodeId, execId }: { nodeId: NodeId; execId: string }) => {
      const reports = new PassThrough({ objectMode: true });
      const send = async ({ make, start }: ExecOrder) => {
        if (start) {
          reports.write({ report: 'started' });
          reports.write({ report: 'output', output: Buffer.from(output) });
          return void reports.write({ report: 'over' });
        }
        streams.push(make?.stream);
        reports.write({ report: 'made', made: {} });
      };
      reports.write({ report: 'hello', hello: execId });
      void commands.serveAgent(nodeId, reports, { send, end: () => reports.end() });
      return 0;
    };
  });

  afterEach(() => cluster.close());

  it('lists the processes of only those tasks in which the caller may run commands', async () => {
    const { host } = cluster;
    const [shop] = ['shop_web', 'bank_web'].map((name) => {
      const task = host.store.find('task', 'service', cluster.service(name).ID)[0]!;
      const Status = { ...task.Status, ContainerStatus: { ContainerID: name, PID: 1, ExitCode: 0 } };
      host.apply([{ op: 'merge', kind: 'task', id: task.ID, fields: { Status } }]);
      return task.ID;
    });
    const rows = [['root', '7', '1', '0', '10:00', '?', '00:00:00', 'nginx']];
    output = JSON.stringify({ shop_web: rows, bank_web: rows });
    const user = await cluster.user({ Stacks: ['shop'] });
    const viewer = await cluster.user({ Name: 'viewer', Role: 'view', Stacks: ['shop'] });
    assert.deepEqual((await user.get('/stacks/shop/top')).json, { [shop!]: rows });
    assert.deepEqual(streams, ['processes']);
    assert.equal((await user.get('/stacks/bank/top')).status, 403);
    assert.equal((await user.get('/stacks/bank/logs?stdout=1')).status, 403);
    assert.equal((await viewer.get('/stacks/shop/top')).status, 403);
    output = JSON.stringify({ shop_web: 'no rows' });
    assert.deepEqual((await user.get('/stacks/shop/top')).json, {});
    output = JSON.stringify({ shop_web: rows });
    const revision = host.store.get('revision', host.store.get('task', shop)!.RevisionID)!;
    const Spec = structuredClone(revision.Spec);
    Object.assign(Spec.TaskTemplate.ContainerSpec, {
      Mounts: [{ Type: 'bind', Source: '/', Target: '/host' }],
    });
    host.apply([{ op: 'merge', kind: 'revision', id: revision.ID, fields: { Spec } }]);
    assert.deepEqual((await user.get('/stacks/shop/top')).json, {});
  });

  it('needs the rights of a command in the task, and is audited like one', async () => {
    const user = await cluster.user({ Stacks: ['shop'] });
    const viewer = await cluster.user({ Name: 'viewer', Role: 'view', Stacks: ['shop'] });
    assert.equal((await user.post(pathOf('bank_web'))).status, 403);
    assert.equal((await viewer.post(pathOf('shop_web'))).status, 403);
    await succeeds(user.post(pathOf('shop_web')));
    assert.deepEqual(streams, ['running']);
    assert.deepEqual(cluster.written.at(-1)?.Changes, [
      { Action: 'create', Kind: 'exec', Name: 'shop_web.1', Difference: ['program: attach'] },
    ]);
  });

  it('gives a resumable stream only to a client that asks for it', async () => {
    const path = await waitingOneOff();
    const graceOf = async (query: string) =>
      JSON.parse((await cluster.local.post(path + query)).text).GraceMs;
    assert.deepEqual(
      [await graceOf('?resumable=true'), await graceOf('')],
      [defaultRestartGraceMs, undefined],
    );
    assert.deepEqual(streams, ['held', 'attach']);
  });

  it('asks a node of the previous release for no stream that it would mistake for its engine', async () => {
    setRelease('0.6.0');
    const refused = await cluster.local.post(pathOf('shop_web'));
    assert.equal(refused.status, 501);
    assert.match(refused.text, /attach needs a newer shoald on node/);
    const { text } = await succeeds(cluster.local.post(`${await waitingOneOff()}?resumable=true`));
    assert.equal(JSON.parse(text).GraceMs, undefined);
    assert.deepEqual(streams, ['attach']);
  });
});
