/** Tests the histories and rollbacks of services and stacks. */
import assert from 'node:assert/strict';
import type { HistoryEntry, RemovalPlan } from '../../../../proto/api/services.ts';
import { stackLabel } from '../../../../proto/objects/objects.ts';
import { TestApi, testTask } from '../host.ts';

interface Entry {
  Number: number;
  By: string;
  What: string;
  IsKept: boolean;
}

describe('api: histories', () => {
  let api: TestApi;
  beforeEach(async () => {
    api = await TestApi.start();
  });
  afterEach(() => api.close());

  const spec = (Image: string, more: object = {}) => ({
    Name: 'web',
    TaskTemplate: { ContainerSpec: { Image, PullOptions: undefined } },
    ...more,
  });
  const update = async (body: object, headers: Record<string, string> = {}) => {
    const { Version } = (await api.get('/services/web')).json;
    const path = `/services/web/update?version=${Version.Index}`;
    const answer = await api.send('POST', path, JSON.stringify(body), {
      'content-type': 'application/json',
      ...headers,
    });
    assert.equal(answer.status, 200, answer.text);
  };
  const back = async (to: string) => {
    const { Version } = (await api.get('/services/web')).json;
    return api.post(`/services/web/rollback?version=${Version.Index}&to=${to}`, {});
  };
  const history = async (path: string): Promise<Entry[]> => (await api.get(`${path}/history`)).json;

  it('a service’s history shows the author and changes of each revision, and any stored revision can be restored', async () => {
    await api.post('/services/create', spec('web:1'));
    await update(spec('web:2', { Mode: { Replicated: { Replicas: 3 } } }));
    await update(spec('web:3'));
    const entries = await history('/services/web');
    assert.deepEqual(
      entries.map((one) => [one.Number, one.What, one.IsKept]),
      [
        [3, 'ContainerSpec.Image: web:2 → web:3; Mode.Replicas: 3 → 1', true],
        [2, 'ContainerSpec.Image: web:1 → web:2; Mode.Replicas: 1 → 3', true],
        [1, 'created', true],
      ],
    );
    assert.ok(entries.every(({ By }) => By === 'local socket of node m1'));
    assert.equal((await back('1')).status, 200);
    const now = (await api.get('/services/web')).json;
    assert.equal(now.Spec.TaskTemplate.ContainerSpec.Image, 'web:1');
    assert.equal(now.UpdateStatus.State, 'rollback_started');
    const [last] = await history('/services/web');
    assert.deepEqual([last!.Number, last!.What], [1, 'rollback to 1: ContainerSpec.Image: web:3 → web:1']);
    const refused = await back('9');
    assert.deepEqual(
      [refused.status, refused.json.message],
      [404, 'service web has no revision 9; available revisions: 1, 2, 3'],
    );
    assert.equal((await back('x')).status, 400);
    assert.equal('History' in now, false);
  });

  describe('plans of rollbacks and removals', () => {
    const deploy = async (images: Record<string, string>) => {
      const Mounts = [{ Type: 'volume', Source: 'app_data.{{.Task.Slot}}', Target: '/data' }];
      const Services = Object.entries(images).map(([Name, Image]) => ({
        Name,
        Labels: { [stackLabel]: 'app' },
        TaskTemplate: { ContainerSpec: { Image, ...(Name === 'db' && { Mounts }) } },
      }));
      const answer = await api.put('/stacks/app', {
        Source: Object.values(images).join(),
        Compiled: { Services },
      });
      assert.equal(answer.status, 200, answer.text);
    };
    const images = () =>
      api.host.store.list('service').map(({ Spec }) => Spec.TaskTemplate.ContainerSpec.Image);
    const cases = [
      ['/services/db/remove/plan', 'DELETE', '/services/db?', ['remove db'], ['web:2']],
      ['/stacks/app/remove/plan', 'DELETE', '/stacks/app?', ['remove web', 'remove db'], []],
      [
        '/stacks/app/rollback/plan?to=1',
        'POST',
        '/stacks/app/rollback?to=1&',
        ['update web', 'remove db'],
        ['web:1'],
      ],
    ] as const;
    for (const [planPath, method, path, actions, left] of cases) {
      it(`the plan from ${planPath} becomes outdated when a service changes, but not when only its tasks change`, async () => {
        await deploy({ web: 'web:1' });
        await deploy({ web: 'web:2', db: 'db:1' });
        const first: RemovalPlan = (await api.post(planPath)).json;
        assert.deepEqual(
          first.Services.map(({ Action, Name }) => `${Action} ${Name}`),
          actions,
        );
        assert.deepEqual(first.KeptVolumes, [{ Name: 'app_data.1' }]);
        await deploy({ web: 'web:2', db: 'db:2' });
        const refused = await api.send(method, `${path}planVersion=${first.Version}`);
        assert.match(refused.json.message, /is out of date/);
        assert.deepEqual(images().sort(), ['db:2', 'web:2']);
        const { Version } = (await api.post(planPath)).json;
        for (const { ID } of api.host.store.list('service'))
          api.host.apply([{ op: 'create', kind: 'task', object: testTask(api.host, ID, { Slot: 1 }) }]);
        assert.equal((await api.send(method, `${path}planVersion=${Version}`)).status, 200);
        assert.deepEqual(images(), left);
      });
    }
  });

  it('do not contain credentials', async () => {
    await api.post('/services/create', spec('web:1'));
    await update(spec('web:1'), { 'X-Registry-Auth': Buffer.from('{"password":"hush"}').toString('base64') });
    assert.equal(JSON.stringify(await history('/services/web')).includes('aHVzaC'), false);
    const [last] = await history('/services/web');
    assert.equal(last!.What, 'new registry credentials');
  });

  const own = { [stackLabel]: 'app' };
  const service = (name: string, Image: string) => ({
    Name: `app_${name}`,
    Labels: own,
    TaskTemplate: { ContainerSpec: { Image } },
  });
  const deploy = async (Source: string, ...Services: object[]) => {
    const answer = await api.put('/stacks/app', { Source, Prune: true, Compiled: { Services } });
    assert.equal(answer.status, 200, answer.text);
  };

  it('a stack’s history lists each deploy, and a rollback restores the whole stack, including removed services', async () => {
    await deploy('one', service('web', 'web:1'), service('old', 'old:1'));
    await deploy('two', service('web', 'web:2'), service('new', 'new:1'));
    const entries = await history('/stacks/app');
    assert.deepEqual(
      entries.map((one) => [one.Number, one.What, one.IsKept]),
      [
        [2, 'created app_new; updated app_web; removed app_old', true],
        [1, 'created app_web, app_old', true],
      ],
    );
    const answer = await api.post('/stacks/app/rollback?to=1', {});
    assert.equal(answer.status, 200, answer.text);
    const images = (await api.get('/services')).json.map(
      (one: { Spec: { Name: string; TaskTemplate: { ContainerSpec: { Image: string } } } }) =>
        `${one.Spec.Name} ${one.Spec.TaskTemplate.ContainerSpec.Image}`,
    );
    assert.deepEqual(images.sort(), ['app_old old:1', 'app_web web:1']);
    const [last] = await history('/stacks/app');
    assert.deepEqual([last!.Number, last!.What], [3, 'stack rollback to 1']);
    assert.equal((await api.get('/stacks/app')).json.Source, 'one');
    const refused = await api.post('/stacks/app/rollback?to=7', {});
    assert.deepEqual(
      [refused.status, refused.json.message],
      [404, 'stack app has no deployment 7; available deployments: 3, 2, 1'],
    );
    const again = await api.post('/stacks/app/rollback?to=3', {});
    assert.deepEqual([again.json.Updated, again.json.Warnings.length], [[], 1]);
    assert.equal((await history('/stacks/app')).length, 3);
  });

  it('the history of a stack deployed by the docker CLI is inferred from its services, and nearly simultaneous changes form one entry', async () => {
    const labels = { 'com.docker.stack.namespace': 'old' };
    const spec = (name: string, image: string) => ({
      Name: `old_${name}`,
      Labels: labels,
      TaskTemplate: { ContainerSpec: { Image: image } },
    });
    await api.post('/services/create', spec('web', 'a'));
    api.host.clock.advance(2_000);
    await api.post('/services/create', spec('db', 'b'));
    api.host.clock.advance(60_000);
    const version = (await api.get('/services/old_web')).json.Version.Index;
    await api.post(`/services/old_web/update?version=${version}`, spec('web', 'c'));
    const { json } = await api.get('/stacks/old/history');
    assert.deepEqual(
      json.map((one: { Number: number; What: string }) => [one.Number, one.What]),
      [
        [0, 'old_web: ContainerSpec.Image: a → c'],
        [0, 'old_web: created; old_db: created'],
      ],
    );
    assert.deepEqual(
      json.map(({ Updates }: HistoryEntry) => Updates),
      [
        [{ Summary: 'old_web', Changes: [{ Field: 'ContainerSpec.Image', From: 'a', To: 'c' }] }],
        [
          { Summary: 'old_web: created', Changes: [] },
          { Summary: 'old_db: created', Changes: [] },
        ],
      ],
    );
    const refused = await api.post('/stacks/old/rollback?to=1');
    assert.deepEqual([refused.status, /was not deployed by shoal/.test(refused.json.message)], [404, true]);
    assert.equal((await api.get('/stacks/none/history')).status, 404);
  });
});
