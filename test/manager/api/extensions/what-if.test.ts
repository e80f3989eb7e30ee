/** Tests GET /swarm/what-if: what users see, what it asks nodes and registries, and that it lets a manager go on. */
import assert from 'node:assert/strict';
import type { ManagedCluster } from '../../../../manager/api/api-host.ts';
import { newVolume } from '../../../../manager/model/volumes/records.ts';
import type { AffectedService, Obstacle, WhatIf } from '../../../../proto/api/what-if.ts';
import { newId } from '../../../../proto/objects/ids.ts';
import { stackLabel, type Task } from '../../../../proto/objects/objects.ts';
import { directoryName, projectServiceLabel } from '../../../../proto/syntax/host-directory.ts';
import { largeCluster, markDown } from '../../../cli/dashboard/large-cluster.ts';
import { serviceSpec, succeeds, TwoStacks } from '../access/two-stacks.ts';
import { FakeEngine } from '../fake-engine.ts';
import { TestApi, testNode, testTask } from '../host.ts';
import { TestVolumes } from './volumes/test-volumes.ts';

const digest = `@sha256:${'a'.repeat(64)}`;
const jobLogin = Buffer.from('{"username":"ann","password":"ghs_made-up"}').toString('base64');

describe('api: what-if', () => {
  it('shows a limited user only the services of their stacks', async () => {
    const cluster = await TwoStacks.start();
    try {
      const user = await cluster.user({ Role: 'view', Stacks: ['shop'] });
      const { json, text } = await succeeds(user.get('/swarm/what-if'));
      assert.equal((json as WhatIf).Losses[0]!.Services[0]!.Name, 'shop_web');
      assert.doesNotMatch(text, /bank/);
      assert.equal((await user.get('/swarm/what-if?stack=bank')).status, 404);
      assert.match((await cluster.local.get('/swarm/what-if')).text, /bank_web/);
    } finally {
      await cluster.close();
    }
  });

  it('answers for the moment of the question, and serves other requests meanwhile', async function () {
    this.timeout(120_000);
    const api = await largeCluster(100);
    try {
      const { store } = api.host;
      let [isAnswered, pings] = [false, 0];
      const asked = api.get('/swarm/what-if').finally(() => {
        isAnswered = true;
      });
      for (; !isAnswered; pings += 1) {
        await succeeds(api.get('/swarm/problems'));
        if (pings === 3) for (const node of store.list('node').slice(1)) markDown(api.host, node);
      }
      assert.ok(pings > 3, `only ${pings} requests were served meanwhile`);
      const workers = ((await asked).json as WhatIf).Losses.filter(({ NoQuorum }) => !NoQuorum);
      assert.equal(workers.length, 99);
      for (const { Services } of workers)
        assert.deepEqual(
          Services.map(({ Outcome }) => Outcome),
          Array(10).fill('moves'),
        );
    } finally {
      await api.close();
    }
  });

  it('gives services with many paths to a database the remedies of that database', async () => {
    const cluster = new TestVolumes(await TestApi.start());
    const { api, host } = cluster;
    // Each service depends on the ten before it, so there are more than 2^40 paths from the last to the database.
    const names = Array.from({ length: 45 }, (_, at) => `s${at}`);
    try {
      for (const [at, name] of names.entries()) {
        const Labels = { 'shoal.depends-on': names.slice(Math.max(0, at - 10), at).join(',') };
        const { json } = await cluster.create(name, at === 0 ? ['data'] : [], at === 0 ? {} : { Labels });
        const object = testTask(host, json.ID, { NodeID: cluster.node('h1').ID });
        host.apply([{ op: 'create', kind: 'task', object }]);
      }
      cluster.record('data', 'h1');
      const { Losses } = (await succeeds(api.get('/swarm/what-if?nodes=h1'))).json as WhatIf;
      const [database, ...dependents] = Losses[0]!.Services;
      assert.equal(dependents.length, names.length - 1);
      for (const { Obstacles } of dependents)
        assert.deepEqual(
          Obstacles.map(({ Cause, Advice }) => [Cause, Advice]),
          [['dependency', database!.Obstacles[0]!.Advice]],
        );
    } finally {
      await api.close();
    }
  });

  for (const stage of ['no record', 'no reported data', 'data'] as const) {
    it(`gives the same answer for a new volume that has ${stage}`, async () => {
      const cluster = new TestVolumes(await TestApi.start());
      const { api, host } = cluster;
      const obstacle = async (): Promise<Obstacle> =>
        (await succeeds(api.get('/swarm/what-if?nodes=h1'))).json.Losses[0].Services[0].Obstacles[0];
      try {
        const { json } = await cluster.create('db', ['data'], { Labels: { 'shoal.volume.copies': '2' } });
        const h1 = cluster.node('h1');
        host.apply([{ op: 'create', kind: 'task', object: testTask(host, json.ID, { NodeID: h1.ID }) }]);
        if (stage === 'data') cluster.record('data', 'h1');
        if (stage === 'no reported data')
          host.apply([
            { op: 'create', kind: 'volume', object: newVolume(newId(host.random), 'data', undefined, h1) },
          ]);
        assert.match((await obstacle()).Advice[0]!.Text, /^node h1 needs "apt-get install drbd-utils/);
        cluster.installDrbd('h1');
        assert.match((await obstacle()).Advice[0]!.Text, /^no other node can have the second copy/);
        cluster.installDrbd('h2');
        assert.equal((await obstacle()).Cause, 'unfinished-copy');
      } finally {
        await api.close();
      }
    });
  }

  describe('for a service on a worker, which only the manager could take over', () => {
    let api: TestApi;
    let engine: FakeEngine;
    /** Whether the manager's engine has the image, or undefined if it doesn't answer. */
    let isPresent: boolean | undefined;
    let status: number;
    let lookUps: { path: string; auth: unknown }[];
    let login: string;
    /** Whether the registry refuses a request with this login. */
    let refuses: (auth: unknown) => boolean;

    beforeEach(async () => {
      [isPresent, status, lookUps] = [false, 200, []];
      login = 'e30=';
      refuses = () => false;
      engine = await FakeEngine.http(({ url = '', headers }, response) => {
        if (url.includes('/distribution/'))
          lookUps.push({ path: decodeURIComponent(url), auth: headers['x-registry-auth'] });
        if (refuses(headers['x-registry-auth'])) response.writeHead(403).end('{"message":"denied"}');
        else response.writeHead(status).end('{"message":"the registry says no"}');
      });
      api = await TestApi.start();
      const { host } = api;
      host.engineSocket = engine.socketPath;
      host.apply([{ op: 'create', kind: 'node', object: testNode(newId(host.random), 'w1', 'worker') }]);
      Object.assign((host.membership() as { cluster: ManagedCluster }).cluster.volumeHosts, {
        request: async () =>
          isPresent === undefined ? assert.fail() : { paths: isPresent ? [] : undefined },
      });
    });
    afterEach(async () => {
      await api.close();
      await engine.close();
    });

    async function outcomeOf(
      container: object,
      labels = {},
      Constraints: string[] = [],
    ): Promise<AffectedService> {
      const { host } = api;
      const plain = serviceSpec('web', undefined, container);
      const spec = {
        ...plain,
        Labels: labels,
        TaskTemplate: { ...plain.TaskTemplate, Placement: { Constraints } },
      };
      await api.send('DELETE', '/services/web');
      const { json } = await succeeds(api.post('/services/create', spec, { 'X-Registry-Auth': login }));
      const NodeID = host.store.find('node', 'name', 'w1')[0]!.ID;
      host.apply([{ op: 'create', kind: 'task', object: testTask(host, json.ID, { NodeID }) }]);
      return (await succeeds(api.get('/swarm/what-if?nodes=w1'))).json.Losses[0].Services[0];
    }

    it('asks the registry once, with the login, and only if the new node lacks the image', async () => {
      const container = { Image: 'registry.example.com/web:1' };
      status = 404;
      const { Outcome, Obstacles } = await outcomeOf(container);
      assert.deepEqual([Outcome, Obstacles[0]!.Cause], ['down', 'image']);
      assert.match(Obstacles[0]!.Reason, /the registry says no/);
      isPresent = true;
      assert.equal((await outcomeOf(container)).Outcome, 'moves');
      assert.deepEqual(lookUps, [{ path: '/distribution/registry.example.com/web:1/json', auth: 'e30=' }]);
    });

    it('says when it can’t tell whether the image arrives', async () => {
      const noteOf = async (Image: string) => {
        const { Outcome, Notes } = await outcomeOf({ Image });
        assert.equal(Outcome, 'moves');
        return Notes.join();
      };
      assert.equal(await noteOf('registry.example.com/web:1'), '');
      assert.match(await noteOf('w1:5000/web:1'), /the registry may be on the lost node/);
      status = 429;
      assert.match(await noteOf('registry.example.com/web:1'), /may fail: the registry says no/);
      [status, isPresent] = [404, undefined];
      assert.match(await noteOf('registry.example.com/web:1'), /its new node can't be asked/);
    });

    it('notes a login that will expire, unless the image is public or the new node has it', async () => {
      const container = { Image: 'ghcr.io/ann/web:1' };
      login = jobLogin;
      assert.deepEqual((await outcomeOf(container)).Notes, []);
      refuses = (auth) => !auth;
      assert.match((await outcomeOf(container)).Notes.join(), /login for ghcr.io expires with its CI job/);
      assert.match((await outcomeOf({ Image: `ann/web:1${digest}` })).Notes.join(), /expires with/);
      isPresent = true;
      assert.deepEqual((await outcomeOf(container)).Notes, []);
    });

    it('asks again without a refused login, as the node would, and advises a new login', async () => {
      const container = { Image: 'ghcr.io/ann/web:1' };
      login = Buffer.from('{"username":"ann","password":"revoked"}').toString('base64');
      refuses = (auth) => Boolean(auth);
      assert.equal((await outcomeOf(container)).Outcome, 'moves');
      refuses = () => true;
      const { Outcome, Obstacles } = await outcomeOf(container);
      assert.equal(Outcome, 'down');
      assert.equal(Obstacles[0]!.Advice[0]!.Command, 'shoal service update --with-registry-auth web');
    });

    it('does not use up the pulls that Docker Hub allows', async () => {
      assert.match((await outcomeOf({ Image: `web:1${digest}` })).Notes[0]!, /Docker Hub was not asked/);
      for (const _ of [1, 2]) await outcomeOf({ Image: 'web:1' });
      assert.equal(lookUps.length, 1);
    });

    it('names the commands that get a project’s directory into a volume', async () => {
      const { host } = api;
      const node = host.store.find('node', 'name', 'w1')[0]!;
      const name = directoryName('misc', '/srv/media');
      const object = { ...newVolume(newId(host.random), name, 'misc', node), Path: '/srv/media' };
      host.apply([{ op: 'create', kind: 'volume', object }]);
      const Mounts = [
        { Type: 'volume', Source: 'misc_conf', Target: '/conf' },
        { Type: 'bind', Source: '/srv/media', Target: '/media' },
      ];
      const labels = { [stackLabel]: 'misc', [projectServiceLabel]: 'web', 'shoal.volume.copies': '2' };
      const { Outcome, Obstacles } = await outcomeOf({ Mounts }, labels);
      assert.deepEqual([Outcome, ...Obstacles.map(({ Cause }) => Cause)], ['down', 'directory']);
      assert.match(
        Obstacles[0]!.Advice[0]!.Command!,
        /volume copy --node \S+ misc_srv-media\.at-\w+ misc_srv-media/,
      );
    });

    it('names the path that keeps a single replica on its node, and the way to let it move', async () => {
      const Mounts = [{ Type: 'bind', Source: '/srv/media', Target: '/media' }];
      const { Outcome, Obstacles } = await outcomeOf({ Mounts }, {});
      assert.deepEqual(
        [Outcome, Obstacles[0]?.Reason],
        ['down', 'it has its data in /srv/media of that node'],
      );
      assert.match(Obstacles[0]!.Advice[0]!.Command!, /--volume-sticky false/);
    });

    it('does not advise to separate a proxy from its services', async () => {
      const labels = { [stackLabel]: 'shop', [projectServiceLabel]: 'web' };
      const Constraints = [`node.id==${api.host.store.find('node', 'name', 'w1')[0]!.ID}`];
      const Mounts = [{ Type: 'bind', Source: '/var/run/docker.sock', Target: '/var/run/docker.sock' }];
      const proxy = serviceSpec('shop_proxy', 'shop', { Mounts }, { Placement: { Constraints } });
      await succeeds(api.post('/services/create', { ...proxy, Labels: labels }));
      const [obstacle] = (await outcomeOf({}, labels, Constraints)).Obstacles;
      assert.match(obstacle!.Reason, /whose Docker socket shop_proxy reads/);
      assert.deepEqual(
        obstacle!.Advice.map(({ Command }) => Command),
        ['shoal compose up --dry-run'],
      );
    });

    it('removes a constraint before it asks for a second copy', async () => {
      const { host } = api;
      const object = newVolume(
        newId(host.random),
        'data',
        undefined,
        host.store.find('node', 'name', 'w1')[0]!,
      );
      host.apply([{ op: 'create', kind: 'volume', object }]);
      const Mounts = [{ Type: 'volume', Source: 'data', Target: '/data' }];
      const { Obstacles } = await outcomeOf({ Mounts }, { [stackLabel]: 'shop' }, ['node.hostname==w1']);
      assert.match(
        Obstacles[0]!.Advice[0]!.Text,
        /the constraint node.hostname==w1, remove that from its compose file/,
      );
      assert.deepEqual(
        Obstacles.flatMap(({ Advice }) => Advice.map(({ Command }) => Command)),
        ['shoal service update --constraint-rm node.hostname==w1 web && shoal volume update data --copies 2'],
      );
    });

    it('counts a starting task only once its container runs, and until then says to wait', async () => {
      const { host } = api;
      const { json } = await succeeds(api.post('/services/create', serviceSpec('web', undefined, {})));
      const task = testTask(host, json.ID);
      host.apply([
        { op: 'create', kind: 'task', object: { ...task, Status: { ...task.Status, State: 'new' } } },
      ]);
      const answerFor = async (fields: Partial<Task['Status']>): Promise<WhatIf> => {
        host.apply([
          { op: 'merge', kind: 'task', id: task.ID, fields: { Status: { ...task.Status, ...fields } } },
        ]);
        return (await succeeds(api.get('/swarm/what-if'))).json;
      };
      const starting = (PID: number) =>
        ({ State: 'starting', ContainerStatus: { ContainerID: 'c1', PID, ExitCode: 0 } }) as const;
      for (const status of [{ State: 'assigned' } as const, starting(0)]) {
        const { Services, AlreadyDown } = await answerFor(status);
        assert.deepEqual(Services, [], status.State);
        const { Reason, Advice } = AlreadyDown[0]!.Obstacles[0]!;
        assert.match(Reason, /^it is starting on m1: /);
        assert.match(Advice[0]!.Text, /^wait and ask again/);
      }
      const { Services, AlreadyDown } = await answerFor(starting(42));
      assert.deepEqual([Services, AlreadyDown], [['web'], []]);
    });

    it('says how long the managers wait, and which data stays behind', async () => {
      isPresent = true;
      const Mounts = [
        { Type: 'bind', Source: '/srv/media', Target: '/media' },
        { Type: 'volume', Source: 'cache', Target: '/cache' },
      ];
      const labels = { 'shoal.partition': 'wait:10m', 'shoal.volume.sticky': 'false' };
      const { To, DelayMs, Notes } = await outcomeOf({ Mounts }, labels);
      assert.deepEqual([To, DelayMs], [['m1'], 600_000]);
      assert.match(Notes.join(), /volume cache does not move.*must have \/srv\/media/);
    });
  });
});
