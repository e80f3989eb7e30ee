/** Tests numbers in requests. Values that Docker accepts are accepted, and harmful values are refused with the field's name. */
import assert from 'node:assert/strict';
import { TestApi } from '../host.ts';

type Fields = Record<string, unknown>;
/** A test case: the fields of a request, and the expected error if the request is invalid. */
type Row = [what: string, fields: Fields, error?: RegExp];

const year = 365 * 24 * 3600e9;
const container = (fields: Fields): Fields => ({ ContainerSpec: { Image: 'nginx', ...fields } });
const ports = (count: number, PublishedPort?: number): Fields => ({
  Ports: Array.from({ length: count }, (_, at) => ({
    TargetPort: at + 1,
    PublishMode: PublishedPort === undefined ? 'ingress' : 'host',
    ...(PublishedPort === undefined ? {} : { PublishedPort: PublishedPort + at }),
  })),
});
const gpus = (Value?: number): Fields => ({
  Resources: { Reservations: { GenericResources: [{ DiscreteResourceSpec: { Kind: 'gpu', Value } }] } },
});
const tmpfs = (TmpfsOptions: Fields): Fields =>
  container({ Mounts: [{ Type: 'tmpfs', Target: '/x', TmpfsOptions }] });

const tasks: Row[] = [
  ['a restart after a year', { RestartPolicy: { Delay: year, Window: 2 * year } }],
  ['a restart after 300 years', { RestartPolicy: { Delay: 300 * year } }, /Delay: .*at most 292 years/],
  ['half a nanosecond', { RestartPolicy: { Delay: 0.5 } }, /Delay: .*whole number/],
  ['a year to stop', container({ StopGracePeriod: year })],
  ['less than no time to stop', container({ StopGracePeriod: -1 }), /StopGracePeriod cannot be negative/],
  ['a health check a year', container({ Healthcheck: { Interval: year, Retries: 2 ** 31 - 1 } })],
  ['more retries than 32 bits', container({ Healthcheck: { Retries: 2 ** 31 } }), /Retries: /],
  ['generic resources', gpus(2 ** 40)],
  ['no generic resources, as the docker CLI writes 0', gpus()],
  ['generic resources to give back', gpus(-5), /DiscreteResourceSpec\.Value: /],
  ['permissions', tmpfs({ SizeBytes: 2 ** 50, Mode: 0o1777 })],
  ['permissions beyond 32 bits', tmpfs({ Mode: 2 ** 32 }), /TmpfsOptions\.Mode: /],
];

const services: Row[] = [
  ['10,000 ports of each host', { EndpointSpec: ports(10_000, 10_000) }],
  [
    '20,001 ports',
    { EndpointSpec: ports(20_001, 10_000) },
    /20001 published ports; a service can have at most 20000/,
  ],
  [
    'more ports than there are to give out',
    { EndpointSpec: ports(2_769) },
    /2769 ports .* can assign only 2768 \(30000 to 32767\)/,
  ],
  ['an update over a year', { UpdateConfig: { Delay: year, Monitor: year, Parallelism: 2 ** 50 } }],
  ['shared memory', { Labels: { 'shoal.shm-size': '64g' } }],
  [
    'shared memory beyond all hosts',
    { Labels: { 'shoal.shm-size': '999999999999g' } },
    /shoal\.shm-size .*a smaller size/,
  ],
  ['a wait that no date is far enough for', { Labels: { 'shoal.partition': `wait:${'9'.repeat(50)}h` } }],
  [
    'a wait of a million digits',
    { Labels: { 'shoal.partition': `wait:${'9'.repeat(1e6)}h` } },
    /shoal\.partition must be replace, never or wait:<duration>/,
  ],
];

const settings: Row[] = [
  ['certificates for a year', { CAConfig: { NodeCertExpiry: year } }],
  ['a heartbeat a minute', { Dispatcher: { HeartbeatPeriod: 60e9 } }],
  ['a heartbeat a nanosecond', { Dispatcher: { HeartbeatPeriod: 1 } }, /at least 10ms, not 1ns: a node is/],
  ['20 heartbeats a second', { Dispatcher: { HeartbeatPeriod: 50e6 } }],
  ['a heartbeat a year', { Dispatcher: { HeartbeatPeriod: year } }],
  ['no history', { Orchestration: { TaskHistoryRetentionLimit: 0 } }],
  ['all history', { Orchestration: { TaskHistoryRetentionLimit: 1e9 } }],
  ['a snapshot with each entry', { Raft: { SnapshotInterval: 1 } }],
  ['old snapshots', { Raft: { KeepOldSnapshots: 30 } }],
  ['every snapshot', { Raft: { KeepOldSnapshots: 1e9 } }],
  ['the whole log', { Raft: { LogEntriesForSlowFollowers: 1e9 } }],
];

const mtu = (value: string): Fields => ({ Options: { 'com.docker.network.driver.mtu': value } });
const subnet = (Subnet: string): Fields => ({
  EnableIPv6: Subnet.includes(':'),
  IPAM: { Config: [{ Subnet }] },
});

const networks: Row[] = [
  ['large packets', mtu('9000')],
  ['the MTU of the driver', mtu('0')],
  ['an MTU below what IP takes', mtu('67'), /MTU must be a number from 68 to 65535, not "67"/],
  ['an MTU below nothing', mtu('-1'), /not "-1"/],
  ['an MTU in words', mtu('large'), /not "large"/],
  ['sixteen million addresses', subnet('11.0.0.0/8')],
  [
    'half of the internet',
    subnet('128.0.0.0/1'),
    /128\.0\.0\.0\/1 is too large: .*largest allowed subnet is \/8/,
  ],
  ['one address for a container', subnet('11.0.0.0/30')],
  ['no address for a container', subnet('11.0.0.0/31'), /11\.0\.0\.0\/31 has no address for a container/],
  ['all of IPv6', subnet('::/0'), /::\/0 is too large: .*largest allowed subnet is \/7/],
];

describe('api: limits of numeric settings', () => {
  let api: TestApi;
  beforeEach(async () => {
    api = await TestApi.start();
    await api.post('/networks/create', { Name: 'ingress', Driver: 'overlay', Ingress: true });
  });
  afterEach(() => api.close());

  const Name = 'web';
  const TaskTemplate = container({});
  const sent: [kind: string, rows: readonly Row[], path: string, body: (fields: Fields) => Fields][] = [
    [
      'tasks',
      tasks,
      '/services/create',
      (fields) => ({ Name, TaskTemplate: { ...TaskTemplate, ...fields } }),
    ],
    ['services', services, '/services/create', (fields) => ({ Name, TaskTemplate, ...fields })],
    ['the cluster', settings, '/swarm/update', (fields) => fields],
    ['networks', networks, '/networks/create', (fields) => ({ Name: 'back', Driver: 'overlay', ...fields })],
  ];
  for (const [kind, rows, path, body] of sent) {
    for (const [what, fields, error] of rows) {
      it(`${kind}: ${what} ${error ? 'is refused' : 'is accepted'}`, async () => {
        const version =
          path === '/swarm/update' ? `?version=${(await api.get('/swarm')).json.Version.Index}` : '';
        const answer = await api.post(path + version, body(fields));
        if (!error) return assert.ok(answer.status < 300, answer.text);
        assert.equal(answer.status, 400, answer.text);
        assert.match(answer.json.message, error);
      });
    }
  }

  it('an update may keep an out-of-range value that is already stored', async () => {
    const cluster = api.host.store.cluster()!;
    const Spec = { ...cluster.Spec, Dispatcher: { HeartbeatPeriod: 1 } };
    api.host.apply([{ op: 'update', kind: 'cluster', object: { ...cluster, Spec } }]);
    const update = async (change: Fields) =>
      api.post(`/swarm/update?version=${(await api.get('/swarm')).json.Version.Index}`, {
        ...Spec,
        ...change,
      });
    assert.equal((await update({ Orchestration: { TaskHistoryRetentionLimit: 3 } })).status, 200);
    assert.equal((await update({ Dispatcher: { HeartbeatPeriod: 2 } })).status, 400);
  });

  it('applies the same limits to a new cluster', async () => {
    api.host.become({ kind: 'none' });
    const answer = await api.post('/swarm/init', { Spec: { Dispatcher: { HeartbeatPeriod: 1 } } });
    assert.match(answer.json.message, /HeartbeatPeriod must be at least 10ms/);
    assert.deepEqual(api.host.calls, []);
  });

  it('refuses address pools that have too few subnets for networks', async () => {
    api.host.become({ kind: 'none' });
    const init = async (pool: string, SubnetSize?: number): Promise<string> => {
      const answer = await api.post('/swarm/init', { DefaultAddrPool: [pool], SubnetSize });
      return answer.json.message ?? 'made';
    };
    assert.match(await init('10.20.30.0/28'), /"10\.20\.30\.0\/28": no subnet of \/24 fits into it/);
    assert.match(await init('10.0.0.0/8', 1), /subnet size: 1; it must be from 8 to 29/);
    assert.match(await init('0.0.0.0/0'), /\/8 is the largest/);
    for (const pool of ['999.1.1.1/16', '10.0.0.0/33', 'fd00::/8', '10.0.0.0'])
      assert.match(await init(pool), /specify a subnet/);
    assert.equal(await init('10.20.30.0/28', 29), 'made');
    assert.equal(await init('10.0.0.0/8'), 'made');
  });

  it('refuses a filter pattern that takes too many steps to match', async () => {
    const Name = `${'a'.repeat(60)}-b`;
    await api.post('/networks/create', { Name, Driver: 'overlay' });
    const list = (pattern: string) =>
      api.get(`/networks?filters=${encodeURIComponent(JSON.stringify({ name: [pattern] }))}`);
    const names = async (pattern: string) =>
      (await list(pattern)).json.map((one: { Name: string }) => one.Name);
    assert.deepEqual(await names('^(a|x)+-b$'), [Name]);
    assert.deepEqual(await names('^a'), [Name]);
    assert.deepEqual(await names('('), []);
    const answer = await list('^(a+)+$');
    assert.equal(answer.status, 400);
    assert.match(answer.json.message, /invalid filter 'name': the pattern "\^\(a\+\)\+\$" takes too long/);
  });

  it('stores and returns durations of a year unchanged', async () => {
    const { ID } = (
      await api.post('/services/create', { Name, TaskTemplate: container({ StopGracePeriod: year }) })
    ).json;
    const { text } = await api.get(`/services/${ID}`);
    assert.match(text, /"StopGracePeriod":31536000000000000[,}]/);
  });
});
