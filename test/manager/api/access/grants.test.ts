import assert from 'node:assert/strict';
import { refusalOfExec } from '../../../../manager/model/access/change-rights.ts';
import { inventoryOfWire } from '../../../../manager/volumes/reported-inventory.ts';
import { daemonPortsLabel } from '../../../../proto/objects/node-labels.ts';
import { testTask } from '../host.ts';
import {
  base64,
  file,
  labelsOf,
  passwordOf,
  serviceSpec,
  stackBody,
  succeeds,
  TwoStacks,
} from './two-stacks.ts';

const spec = (container: object, task: object = {}) => serviceSpec('shop_new', 'shop', container, task);
const mount = (Type: string, Source: string, more: object = {}) =>
  spec({ Mounts: [{ Type, Source, Target: '/m', ...more }] });
const labelled = (labels: object) => ({ ...spec({}), Labels: { ...labelsOf('shop'), ...labels } });
const publishing = (...ports: number[]) => ({
  ...spec({}),
  EndpointSpec: {
    Ports: ports.map((PublishedPort) => ({ TargetPort: 80, PublishedPort, PublishMode: 'host' })),
  },
});
const network = (more: object) => ({
  Name: 'shop_new',
  Driver: 'overlay',
  Labels: labelsOf('shop'),
  ...more,
});

describe('access: grants', () => {
  let cluster: TwoStacks;
  beforeEach(async () => {
    cluster = await TwoStacks.start();
    const { ID, Spec } = cluster.host.store.cluster()!;
    const fields = { Spec: { ...Spec, Labels: { 'shoal.allow-privileges': 'all' } } };
    cluster.host.apply([{ op: 'merge', kind: 'cluster', id: ID, fields }]);
    const [node] = cluster.host.store.list('node');
    const { Description, ManagerStatus } = node!;
    const reported = {
      ManagerStatus: { ...ManagerStatus!, Addr: '192.0.2.1:12377' },
      Description: {
        ...Description,
        Engine: {
          ...Description.Engine,
          Labels: { [daemonPortsLabel]: '8443,12376' },
        },
      },
      Volumes: inventoryOfWire({
        volumes: [
          { name: 'shop_nfs1', is_external: true },
          { name: 'shop_eu_data', stack: 'shop_eu' },
        ],
      }),
    };
    cluster.host.apply([{ op: 'merge', kind: 'node', id: node!.ID, fields: reported }]);
  });
  afterEach(() => cluster.close());

  const rows: [what: string, body: object, grant?: string][] = [
    ['an own volume', mount('volume', 'shop_data')],
    ['a volume for each slot', mount('volume', '{{.Service.Name}}-{{.Task.Slot}}')],
    ['a tmpfs', mount('tmpfs', '')],
    ['a default capability', spec({ CapabilityDrop: ['ALL'], CapabilityAdd: ['CAP_CHOWN'] })],
    [
      'fewer privileges',
      spec({ Privileges: { NoNewPrivileges: true, Seccomp: { Mode: 'default' }, SELinuxContext: null } }),
    ],
    ['an encrypted network', network({ Options: { encrypted: '' } })],
    ['a directory of the host', mount('bind', '/etc'), 'bind-mounts'],
    ['such a directory without a type', mount('', '/etc'), 'bind-mounts'],
    ['such a directory with the type in capitals', mount('BIND', '/etc'), 'bind-mounts'],
    [
      'such a directory with the type in two spellings',
      mount('volume', '/etc', { TYPE: 'bind' }),
      'bind-mounts',
    ],
    [
      'a volume that is a directory',
      mount('volume', 'shop_x', { VolumeOptions: { DriverConfig: { Options: { device: '/' } } } }),
      'bind-mounts',
    ],
    ['the Docker socket', mount('bind', '/var/run/docker.sock'), 'docker-socket'],
    ['a capability', spec({ CapabilityAdd: ['CAP_SYS_ADMIN'] }), 'privileges'],
    ['no seccomp profile', spec({ Privileges: { Seccomp: { Mode: 'unconfined' } } }), 'privileges'],
    ['a privileged container', labelled({ 'shoal.privileged': 'true' }), 'privileges'],
    ['shared GPUs', labelled({ 'shoal.gpus': 'all' }), 'privileges'],
    ['a CDI device', labelled({ 'shoal.devices': 'example.com/gpu=0' }), 'privileges'],
    ['a runtime', labelled({ 'shoal.runtime': 'nvidia' }), 'privileges'],
    ["a label of the agent's", spec({ Labels: { 'com.docker.swarm.task.id': 'x' } }), 'privileges'],
    ["the host's network", spec({}, { Networks: [{ Target: 'host' }] }), 'host-network'],
    [
      "the cluster's port",
      {
        ...spec({}),
        EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: 2377, PublishMode: 'host' }] },
      },
      'host-network',
    ],
    ["the dashboard's port", publishing(9443), 'host-network'],
    ["a manager's own cluster port", publishing(12377), 'host-network'],
    ["a daemon's own API port", publishing(12376), 'host-network'],
    ['the port that DRBD connects to', publishing(24377), 'host-network'],
    ['the port on which DRBD listens', publishing(24378), 'host-network'],
    ["the DNS server's port", publishing(61053), 'host-network'],
    ['the port of address probes', publishing(61054), 'host-network'],
    [
      'a range with such a port',
      publishing(...Array.from({ length: 20 }, (_, at) => 24370 + at)),
      'host-network',
    ],
    ['another port', publishing(1237)],
    ["the engines' default network", spec({}, { Networks: [{ Target: 'bridge' }] }), 'network:bridge'],
    ['an existing volume with options', mount('volume', 'shop_nfs1'), 'bind-mounts'],
    ['a template for such a volume', mount('volume', 'shop_nfs{{.Task.Slot}}'), 'bind-mounts'],
    ["a removed stack's volume without a record", mount('volume', 'shop_eu_data'), 'volume:shop_eu_data'],
    ['a chosen subnet', network({ IPAM: { Config: [{ Subnet: '192.0.2.0/24' }] } }), 'host-network'],
    ['a log driver that connects', spec({}, { LogDriver: { Name: 'syslog' } }), 'log-drivers'],
    ["another stack's network", spec({}, { Networks: [{ Target: 'bank_net' }] }), 'network:bank_net'],
    ["another stack's volume", mount('volume', 'bank_data'), 'volume:bank_data'],
    ['a volume with another template', mount('volume', 'shop_{{.Task.Name}}'), 'volume:shop_{{.Task.Name}}'],
  ];
  for (const [what, body, grant] of rows) {
    it(`${what}: the required grant is ${grant ?? 'none'}`, async () => {
      const client = await cluster.user({ Stacks: ['shop'] });
      const path = 'Driver' in body ? '/networks/create' : '/services/create';
      if (grant) {
        const { status, json } = await client.post(path, body);
        assert.equal(status, 403, json.message);
        assert.ok(json.message.endsWith(`shoal user update ci --grant-add ${grant}`), json.message);
        await succeeds(
          cluster.local.post('/users/ci/update', { Role: 'deploy', Stacks: ['shop'], Grants: [grant] }),
        );
      }
      await succeeds(client.post(path, body));
    });
  }

  it('shared GPUs are refused beside reserved ones', async () => {
    const refusal = async (labels: object) =>
      (await cluster.local.post('/services/create', labelled(labels))).json.message;
    assert.match(await refusal({ 'shoal.gpus': 'all', 'shoal.gpu': 'gpu' }), /choose GPUs either/);
    assert.match(await refusal({ 'shoal.gpus': 'capabilities=video' }), /choose GPUs either/);
    await succeeds(cluster.local.post('/services/create', labelled({ 'shoal.devices': '/dev/fuse' })));
  });

  it("a user can't exec into, change or restore a service after an admin has given the service access to the host", async () => {
    const { local, host } = cluster;
    const client = await cluster.user({ Stacks: ['shop'] });
    const { ID } = (await succeeds(local.post('/services/create', mount('bind', '/')))).json;
    host.apply([{ op: 'create', kind: 'task', object: testTask(host, ID) }]);
    const update = () => `/services/shop_new/update?version=${cluster.service('shop_new').Version.Index}`;
    assert.equal((await client.post(update(), mount('bind', '/'))).status, 403);
    assert.match((await client.post(update(), spec({}))).json.message, /mounts \/ of the host/);
    await succeeds(local.post(update(), spec({})));
    assert.equal((await client.post(`${update()}&rollback=previous`, spec({}))).status, 403);
    assert.equal((await client.post('/tasks/shop_new.1/exec', { Cmd: ['sh'] })).status, 403);
    assert.equal(
      (await client.post('/tasks/shop_web.1/exec', { Cmd: ['sh'], Privileged: true })).status,
      403,
    );
  });

  it('a user’s service keeps a port that older releases did not reserve, but can’t add one', async () => {
    const { local, host } = cluster;
    const client = await cluster.user({ Stacks: ['shop'] });
    const { ID } = (await succeeds(local.post('/services/create', publishing(24378)))).json;
    const caller = { Name: 'ci', Role: 'deploy' as const, Stacks: ['shop'], Grants: [] };
    assert.equal(refusalOfExec(host.store, caller, testTask(host, ID), false), undefined);
    const path = () => `/services/shop_new/update?version=${cluster.service('shop_new').Version.Index}`;
    await succeeds(client.post(path(), { ...publishing(24378, 8080), ...spec({ Image: 'web:2' }) }));
    assert.match((await client.post(path(), publishing(24378, 24377))).json.message, /publishes port 24377/);
    await succeeds(client.post(path(), publishing(8080)));
    assert.equal((await client.post(path(), publishing(24378))).status, 403);
    await succeeds(local.post(path(), publishing(2377)));
    assert.equal((await client.post(path(), publishing(2377))).status, 403);
  });

  it('a user can’t send a service’s stored credentials to another registry by changing the image', async () => {
    const client = await cluster.user({ Stacks: ['shop'] });
    const auth = (who: string) => ({ 'X-Registry-Auth': base64(who) });
    await succeeds(
      cluster.local.post('/services/create', spec({ Image: 'one.example/web:1' }), auth('admin')),
    );
    const update = (Image: string, query = '', headers = {}) =>
      client.post(
        `/services/shop_new/update?version=${cluster.service('shop_new').Version.Index}${query}`,
        spec({ Image }),
        headers,
      );
    await succeeds(update('one.example/web:2'));
    assert.match((await update('two.example/web')).json.message, /has credentials for one.example/);
    await succeeds(update('two.example/web', '', auth('own user')));
    assert.equal((await update('two.example/web', '&registryAuthFrom=previous-spec')).status, 403);
    await succeeds(update('two.example/web', '&rollback=previous'));
  });

  it('a user can use a shared secret, but can’t change it', async () => {
    const client = await cluster.user({ Stacks: ['shop'], Grants: ['secret:bank_key'] });
    const SecretID = (await succeeds(client.get('/secrets/bank_key'))).json.ID;
    await succeeds(
      client.post('/services/create', spec({ Secrets: [{ SecretID, SecretName: 'bank_key', File: file }] })),
    );
    for (const data of ['other', passwordOf('bank')]) {
      assert.equal((await client.post('/secrets/bank_key/versions', { Data: base64(data) })).status, 403);
    }
  });

  it("no grant lets a user use another stack's names or the ingress network", async () => {
    const client = await cluster.user({ Stacks: ['shop'], Grants: ['network:bank_net', 'host-network'] });
    for (const body of [
      spec({}, { Networks: [{ Target: 'bank_net', Aliases: ['BANK_web'] }] }),
      spec({ Labels: labelsOf('bank') }),
      labelled({ 'shoal.depends-on': 'bank_web' }),
    ]) {
      assert.match(
        (await client.post('/services/create', body)).json.message,
        /no access to .* \(stack bank\)/,
      );
    }
    assert.match(
      (await client.post('/networks/create', network({ Ingress: true }))).json.message,
      /needs the role admin/,
    );
  });

  it("a user needs the bind-mounts grant to mount a volume when an admin's service binds that volume to a host directory", async () => {
    const client = await cluster.user({ Stacks: ['shop'] });
    const bound = mount('volume', 'shop_host', {
      VolumeOptions: { DriverConfig: { Options: { o: 'bind', device: '/etc' } } },
    });
    await succeeds(cluster.local.post('/services/create', { ...bound, Name: 'shop_admin' }));
    assert.match(
      (await client.post('/services/create', mount('volume', 'shop_host'))).json.message,
      /--grant-add bind-mounts$/,
    );
  });

  const alias = (Target: string, name: string) => spec({}, { Networks: [{ Target, Aliases: [name] }] });
  const hostname = (Hostname: string) => spec({ Hostname }, { Networks: [{ Target: 'bank_net' }] });
  const autoscale = {
    'shoal.autoscale.min': '1',
    'shoal.autoscale.max': '2',
    'shoal.autoscale.metric': 'prometheus:queue',
    'shoal.autoscale.port': '80',
    'shoal.autoscale.target': '0.5',
  };
  const names: [what: string, body: object, refusal?: RegExp][] = [
    ['a short alias on a shared network', alias('bank_net', 'db')],
    [
      "another service's name as an alias there",
      alias('bank_net', 'Exporter'),
      /alias Exporter on the shared network bank_net, because a service/,
    ],
    [
      'the alias of a service without a stack there',
      alias('bank_net', 'auth'),
      /outside of all stacks has this name/,
    ],
    ['an alias with a dot there', alias('bank_net', 'api.example.com'), /a name with a dot/],
    ['a host name with a dot there', hostname('api.example.com'), /the host name api.example.com/],
    ["another stack's alias as a host name there", hostname('db'), /uses this name as an alias/],
    [
      'an autoscaling source that also exists outside of stacks',
      labelled({ ...autoscale, 'shoal.autoscale.source': 'web' }),
      /write shop_web/,
    ],
    ['a host name from a label there', hostname('{{index .Service.Labels "a"}}'), /any name/],
    ['a host name for each slot there', hostname('{{.Service.Name}}.{{.Task.Slot}}')],
    ["another service's name on an own network", alias('shop_net', 'exporter')],
    ['an alias with a dot on an own network', alias('shop_net', 'api.example.com')],
    ['a dependency in the own stack', labelled({ 'shoal.depends-on': 'web' })],
    [
      'a dependency outside of stacks',
      labelled({ 'shoal.depends-on': 'exporter' }),
      /refers to service exporter .* write shop_exporter/,
    ],
    [
      'an autoscaling source outside of stacks',
      labelled({ ...autoscale, 'shoal.autoscale.source': 'exporter' }),
      /refers to service exporter/,
    ],
  ];
  for (const [what, body, refusal] of names) {
    it(`${what} is ${refusal ? 'refused, unless an admin has set it' : 'allowed'}`, async () => {
      const client = await cluster.user({ Stacks: ['shop'], Grants: ['network:bank_net'] });
      for (const name of ['exporter', 'web'])
        await succeeds(cluster.local.post('/services/create', serviceSpec(name, undefined)));
      const db = serviceSpec('bank_db', 'bank', {}, { Networks: [{ Target: 'bank_net', Aliases: ['db'] }] });
      const login = serviceSpec(
        'login',
        undefined,
        {},
        { Networks: [{ Target: 'bank_net', Aliases: ['auth'] }] },
      );
      for (const other of [db, login]) await succeeds(cluster.local.post('/services/create', other));
      const answer = client.post('/services/create', body);
      if (!refusal) return void (await succeeds(answer));
      assert.match((await answer).json.message, refusal);
      await succeeds(cluster.local.post('/services/create', body));
      await succeeds(
        client.post(`/services/shop_new/update?version=${cluster.service('shop_new').Version.Index}`, body),
      );
    });
  }

  it('the refusal to use a secret names the missing label or grant, and does not reveal whether the secret exists', async () => {
    const client = await cluster.user({ Stacks: ['shop'] });
    const created = await client.post('/secrets/create', { Name: 'shop_other', Data: base64('x') });
    assert.match(created.json.message, /--label com.docker.stack.namespace=shop$/);
    for (const SecretName of ['bank_key', 'bank_none']) {
      const body = stackBody('shop');
      body.Compiled.Services = [spec({ Secrets: [{ SecretName, File: file }] })];
      const { json } = await client.put('/stacks/shop', body);
      assert.ok(json.message.includes(`shoal user update ci --grant-add secret:${SecretName}`), json.message);
    }
  });

  it('viewers and the audit log don’t see the options of the default log driver or of network attachments', async () => {
    const { local, host, written } = cluster;
    const viewer = await cluster.user({ Role: 'view' });
    for (const token of ['canary1', 'canary2']) {
      const { Spec, Version } = host.store.cluster()!;
      const TaskDefaults = { LogDriver: { Name: 'splunk', Options: { token } } };
      await succeeds(local.post(`/swarm/update?version=${Version.Index}`, { ...Spec, TaskDefaults }));
      assert.match(JSON.stringify(written.at(-1)), /token.*\(new value\)/);
    }
    const attached = (token: string) =>
      spec({}, { Networks: [{ Target: 'shop_net', DriverOpts: { token } }] });
    const { ID } = (await succeeds(local.post('/services/create', attached('canary3')))).json;
    await succeeds(
      local.post(
        `/services/shop_new/update?version=${cluster.service('shop_new').Version.Index}`,
        attached('canary4'),
      ),
    );
    host.apply([{ op: 'create', kind: 'task', object: testTask(host, ID) }]);
    for (const path of ['/info', '/swarm', '/services/shop_new', '/tasks']) {
      assert.match((await local.get(path)).text, /canary/, path);
      assert.match((await viewer.get(path)).text, /"token":"\(hidden\)"/, path);
    }
    for (const path of [
      '/info',
      '/swarm',
      '/services',
      '/tasks',
      '/services/shop_new/history',
      '/stacks/shop/history',
    ])
      assert.doesNotMatch((await succeeds(viewer.get(path))).text, /canary/, path);
    assert.doesNotMatch(JSON.stringify(written), /canary/);
    // Releases up to 0.3.0 stored each record only as a sentence.
    const { Private } = cluster.service('shop_new');
    const History = Private.History!.map(({ Update: _, ...record }) => record as never);
    host.apply([{ op: 'merge', kind: 'service', id: ID, fields: { Private: { ...Private, History } } }]);
    assert.match((await local.get('/services/shop_new/history')).text, /canary/);
    assert.doesNotMatch((await succeeds(viewer.get('/services/shop_new/history'))).text, /canary/);
  });
});
