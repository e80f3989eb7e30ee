/** The decisions of `shoal setup --from-swarm`, with the managers' own import as the preview. */
import assert from 'node:assert/strict';
import { realClock } from '../../../cli/runtime.ts';
import {
  awaitedServices,
  type Layout,
  layoutOf,
  startRounds,
  stoppedServices,
  undoConstraints,
} from '../../../cli/setup/takeover/layout.ts';
import type { InspectedHost, Inspection } from '../../../cli/setup/takeover/losses.ts';
import { type Choices, clusterSettings, planTakeover } from '../../../cli/setup/takeover/plan.ts';
import { type TakeoverRecord, undoFaults } from '../../../cli/setup/takeover/record.ts';
import { importPreview } from '../../../manager/import-preview.ts';
import type { ListedVolume } from '../../../proto/api/volumes.ts';
import type { NetworkSpec, ServiceSpec } from '../../../proto/objects/objects.ts';
import { seededRandom } from '../../simulation/effects/random.ts';
import { bare, clusterOf, member, release, tools } from './hosts.ts';

const volume = (Name: string, more = {}) => ({
  Name,
  Driver: 'local',
  Mountpoint: `/v/${Name}`,
  CreatedAt: 'today',
  ...more,
});
const mounting = (Source: string) => ({ Mounts: [{ Type: 'volume', Source, Target: '/data' }] });
const overlay = (Name: string, Subnet: string, more = {}) => ({
  Id: Name,
  Name,
  Driver: 'overlay',
  Scope: 'swarm',
  IPAM: { Config: [{ Subnet }] },
  ...more,
});

function service(
  Name: string,
  container: object = {},
  { Replicas = 1, spec = {}, template = {}, more = {} } = {},
) {
  const TaskTemplate = { ContainerSpec: { Image: 'app:1', ...container }, ...template };
  return {
    ID: Name,
    Endpoint: {},
    Spec: { Name, Labels: {}, Mode: { Replicated: { Replicas } }, TaskTemplate, ...spec },
    ...more,
  };
}

const tool = { Names: ['/tool'], NetworkSettings: { Networks: { net: {} } } };

let created = 0;
function task(ServiceID: string, Slot: number | undefined, host: number, State = 'running') {
  const DesiredState = State === 'running' ? 'running' : 'shutdown';
  const Status = { State, ContainerStatus: { ContainerID: 'c' } };
  return {
    ID: `t${++created}`,
    ServiceID,
    Slot,
    NodeID: `id${host}`,
    CreatedAt: new Date(created).toISOString(),
    DesiredState,
    Status,
  };
}

function host(number: number, more: object = {}): InspectedHost {
  const engineSwarm = member(number, number === 1 ? 'manager' : 'worker').swarm!;
  const facts = bare(number, {
    has: [...tools, 'swarm'],
    dockerVersion: '26.1',
    usedPorts: ['2377/tcp', '4789/udp'],
  });
  const engine = {
    engineRoot: '/var/lib/docker',
    hasLiveRestore: false,
    dataPathAddress: '',
    systemFolders: [],
    record: undefined,
    savedUntilMs: undefined,
  };
  return { ...facts, ...engine, engineSwarm, volumes: [], containers: [], filled: [], ...more };
}

/** A Swarm of the manager h1 and the worker h2. `hosts` and `nodes` have the changes of each. */
function inspection({
  hosts = [{}, {}],
  nodes = [],
  images = [],
  ...objects
}: Record<string, object[]> = {}): Inspection {
  const all = clusterOf([member(1, 'manager'), member(2, 'worker')]).nodes.map((node, index) => ({
    ...node,
    Spec: { ...node.Spec, Availability: 'active' },
    ...nodes[index],
  }));
  const Spec = { CAConfig: {}, EncryptionConfig: { AutoLockManagers: true } };
  const cluster = { ID: 's1', Spec, DefaultAddrPool: ['10.0.0.0/8'], DataPathPort: 4789 };
  const empty = { networks: [], configs: [], secrets: [], tasks: [], clusterVolumes: [] };
  return {
    swarm: { cluster, nodes: all, services: [service('web')], ...empty, ...objects },
    hosts: hosts.map((more, index) => host(index + 1, more)),
    images: new Map(images as never),
  } as never;
}

describe('setup: the takeover of a Swarm', () => {
  let choices: Choices;
  before(async () => {
    const preview = await importPreview(realClock, seededRandom(1));
    const none = { volumes: new Map(), secrets: new Map(), acceptedLosses: [] };
    choices = { release, clientVersion: release.version, opensPorts: false, preview, ...none };
  });
  const plan = (objects: Record<string, object[]>, more: Partial<Choices> = {}) =>
    planTakeover(inspection(objects), { ...choices, ...more });
  const twoCopies = [{ volumes: [volume('data')] }, { volumes: [volume('data')] }];
  const anonymous = [{ filled: [{ service: 'web', name: 'a1', target: '/data' }] }, {}];
  const image = 'registry.example.com/app:1';
  const unpullable = {
    services: [service('web', { Image: image })],
    images: [[image, { refusal: 'unauthorized' }]],
  };

  const faults: [string, Record<string, object[]>, RegExp][] = [
    [
      'a node that is not named',
      { hosts: [{}] },
      /^node h2: it is missing from the command: add USER@10.0.0.2$/,
    ],
    [
      'a node that is down',
      { hosts: [{}], nodes: [{}, { Status: { State: 'down' } }] },
      /^node h2: it is down: .*"docker node rm id2"/,
    ],
    [
      'a paused node',
      { nodes: [{}, { Spec: { Role: 'worker', Availability: 'pause' } }] },
      /^node h2: it is paused/,
    ],
    [
      'a host outside the Swarm',
      { hosts: [{}, {}, { engineSwarm: { LocalNodeState: 'inactive' } }] },
      /^h3: its Docker is in no Swarm/,
    ],
    ['a host of another Swarm', { hosts: [{}, {}, {}] }, /^h3: it belongs to another Swarm/],
    [
      'a host of a Shoal cluster',
      { hosts: [{}, member(2, 'worker')] },
      /^h2: it is already in a Shoal cluster/,
    ],
    ['a renamed host', { hosts: [{}, { hostname: 'new' }] }, /^h2: the Swarm calls it h2/],
    [
      'a host behind NAT',
      { hosts: [{}, { networks: ['192.168.1.2/24'] }] },
      /^h2: its address in the Swarm, 10.0.0.2, is not/,
    ],
    ['a Swarm without services', { services: [] }, /^the Swarm has no service/],
    [
      'macvlan',
      { networks: [overlay('lan', '10.9.0.0/24', { Driver: 'macvlan' })] },
      /^network lan: its driver is macvlan/,
    ],
    [
      'a running job',
      {
        services: [service('job', {}, { more: { JobStatus: { JobIteration: {} } } })],
        tasks: [task('job', 1, 1)],
      },
      /^service job: the job is running/,
    ],
    ['CSI', { clusterVolumes: ['disk' as never] }, /^volume disk: .* CSI/],
    [
      'a secret with a template',
      { secrets: [{ ID: 's', Spec: { Name: 'key', Templating: { Name: 'golang' } } }] },
      /^secret key: a template .* --secret key=FILE$/,
    ],
    [
      'a spec that managers refuse',
      { services: [service('web', { Unknown: 1 })] },
      /^service web: .*Unknown/,
    ],
    [
      'data in an anonymous volume',
      { hosts: anonymous },
      /^service web: .* anonymous volume at \/data .*a1\/_data .* on h1.*--accept-loss web$/,
    ],
    [
      'an image that can’t be pulled',
      unpullable,
      /^service web: .*\(unauthorized\): run "docker login registry.example.com"/,
    ],
    [
      'a paused update',
      {
        services: [service('web', {}, { more: { UpdateStatus: { State: 'paused' } } })],
        tasks: [task('web', 1, 1)],
      },
      /^service web: its last update/,
    ],
    [
      'a node’s ID in a constraint',
      { services: [service('web', {}, { template: { Placement: { Constraints: ['node.id==id1'] } } })] },
      /node.hostname/,
    ],
    [
      'a gap in the slots of volumes',
      { services: [service('db', mounting('v{{.Task.Slot}}'))], tasks: [task('db', 2, 1)] },
      /^service db: .* gap/,
    ],
    [
      'two copies and no task',
      { services: [service('db', mounting('data'), { Replicas: 0 })], hosts: twoCopies },
      /^volume data: .* h1 .* h2 .*--volume data=HOSTNAME/,
    ],
    [
      'two copies that are both in use',
      {
        services: [service('a', mounting('data')), service('b', mounting('data'))],
        tasks: [task('a', 1, 1), task('b', 1, 2)],
        hosts: twoCopies,
      },
      /^volume data: /,
    ],
    [
      'a container on an overlay network',
      {
        networks: [overlay('net', '10.9.0.0/24')],
        hosts: [{ containers: [tool] }, {}],
      },
      /^h1: .*"docker network disconnect net tool"/,
    ],
    [
      'an encrypted network behind ufw',
      {
        networks: [overlay('net', '10.9.0.0/24', { Options: { encrypted: '' } })],
        hosts: [{ firewall: { kind: 'ufw', rules: [] } }, {}],
      },
      /^h1: encrypted networks .* --open-ports/,
    ],
  ];
  for (const [name, objects, fault] of faults) {
    it(`refuses ${name}`, () => {
      const found = plan(objects).faults;
      assert.equal(found.length, 1, found.join('\n'));
      assert.match(found[0]!, fault);
    });
  }

  it('goes on when the user accepts a loss, and only notes an image that no registry ever had', () => {
    assert.deepEqual(plan({ ...unpullable, hosts: anonymous }, { acceptedLosses: ['web'] }).faults, []);
    const { faults, notes } = plan({ images: [['app:1', { refusal: 'denied' }]] });
    assert.deepEqual([faults, notes.length], [[], 1]);
  });

  it('keeps the roles, and begins with a manager', () => {
    const found = inspection();
    const { setup, faults } = planTakeover({ ...found, hosts: found.hosts.toReversed() }, choices);
    assert.deepEqual(faults, []);
    assert.deepEqual(
      setup.joins.map(({ host, role, address }) => `${host} ${role} ${address}`),
      ['h1 manager 10.0.0.1', 'h2 worker 10.0.0.2'],
    );
    assert.equal('DefaultAddrPool' in clusterSettings(found.swarm), false);
  });

  it('gives a volume to the node of its running task, not to that of an earlier or a finished one', () => {
    const job = service('job', mounting('data'), {
      spec: { Mode: { ReplicatedJob: {} } },
      more: { JobStatus: { JobIteration: {} } },
    });
    const tasks = [task('db', 1, 1, 'shutdown'), task('db', 1, 2), task('job', undefined, 1, 'complete')];
    const { faults, volumes, body } = plan({
      services: [service('db', mounting('data')), job],
      tasks,
      hosts: twoCopies,
    });
    assert.deepEqual([faults, volumes], [[], [{ name: 'data', hostname: 'h2' }]]);
    assert.deepEqual(body.Tasks, [
      { Service: 'db', Slot: 1, Hostname: 'h2', State: 'running' },
      { Service: 'job', Slot: 0, Hostname: 'h1', State: 'complete' },
    ]);
  });

  it('takes the only copy or the chosen one if no task runs, and gives a shared volume no owner', () => {
    const services = [service('db', mounting('data'), { Replicas: 0 })];
    const shared = { volumes: [volume('data', { Options: { type: 'nfs' } })] };
    const choice = (hostname: string) => ({ volumes: new Map([['data', hostname]]) });
    assert.deepEqual(plan({ services, hosts: [{}, twoCopies[1]!] }).body.Volumes, { data: 'h2' });
    assert.deepEqual(plan({ services, hosts: twoCopies }, choice('h1')).body.Volumes, { data: 'h1' });
    assert.deepEqual(plan({ services, hosts: [shared, shared] }).body.Volumes, { data: '' });
    assert.match(
      plan({ services, hosts: twoCopies }, choice('h3')).faults.join(),
      /^--volume data: h3 has no copy/,
    );
  });

  it('keeps assigned ports, and the subnets that overlap no LAN', () => {
    const port = { Protocol: 'tcp', TargetPort: 80, PublishMode: 'ingress' };
    const ports = {
      spec: { EndpointSpec: { Ports: [port] } },
      more: { Endpoint: { Ports: [{ ...port, PublishedPort: 30004 }] } },
    };
    const networks = [overlay('kept', '10.0.1.0/24'), overlay('new', '10.0.0.0/24')];
    const { body, notes } = plan({ services: [service('web', {}, ports)], networks });
    assert.equal((body.Services[0] as ServiceSpec).EndpointSpec?.Ports?.[0]?.PublishedPort, 30004);
    assert.deepEqual(
      (body.Networks as NetworkSpec[]).map(({ IPAMOptions }) => IPAMOptions?.Configs),
      [[{ Subnet: '10.0.1.0/24' }], undefined],
    );
    assert.match(notes.join(), /^network new gets a new subnet/);
  });

  it('never imports a placeholder once the secrets have been read', () => {
    const found = inspection({ secrets: ['a', 'b'].map((Name) => ({ ID: Name, Spec: { Name } })) });
    const { body, faults } = planTakeover(found, choices, new Map([['a', 'eA==']]));
    assert.deepEqual(body.Secrets, [{ Name: 'a', Labels: {}, Data: 'eA==' }]);
    assert.match(faults.join(), /^secret b: /);
  });
});

describe('setup: the way back to a Swarm', () => {
  it('records the host of each replica, and none for a service that has ended', () => {
    const services = [service('db', mounting('v{{.Task.Slot}}'), { Replicas: 3 }), service('once')];
    const tasks = [task('db', 1, 2), task('db', 2, 1), task('once', 1, 1, 'complete')];
    assert.deepEqual(layoutOf(inspection({ services, tasks }).swarm), {
      db: { running: 2, hosts: ['h2', 'h1', null] },
      once: { running: 0 },
    });
  });

  it('puts every replica of random layouts on its host', () => {
    const random = seededRandom(7);
    const below = (limit: number) => random.bytes(1)[0]! % limit;
    for (let run = 0; run < 500; run++) {
      const hostsOf = () =>
        Array.from({ length: 1 + below(5) }, () => ['h1', 'h2', 'h3', 'drained', null][below(5)]!);
      const layout: Layout = Object.fromEntries(
        ['a', 'b', 'c'].map((name) => [name, { running: 1, hosts: hostsOf() }]),
      );
      const placed: Record<string, string[]> = { a: [], b: [], c: [] };
      for (const { hostname, replicas } of startRounds(layout, Object.keys(layout), ['h1', 'h2', 'h3']))
        for (const [name, count] of replicas)
          while (placed[name]!.length < count) placed[name]!.push(hostname);
      for (const [name, { hosts }] of Object.entries(layout))
        assert.deepEqual(
          placed[name],
          hosts!.map((one, index) => (one?.startsWith('h') ? one : (placed[name]![index] ?? 'missing'))),
        );
    }
  });

  it('starts a service whose task waits, unless the user has scaled it since an earlier undo', () => {
    const services = [service('waits'), service('runs'), service('scaled', {}, { Replicas: 0 })];
    const tasks = [{ ...task('waits', 1, 1), Status: { State: 'pending' } }, task('runs', 1, 1)];
    const layout = Object.fromEntries(services.map(({ ID }) => [ID, { running: 1, hosts: ['h1'] }]));
    const stopped = (hasScaled: boolean) =>
      stoppedServices(inspection({ services, tasks }).swarm, layout, hasScaled).map(({ ID }) => ID);
    assert.deepEqual([stopped(false), stopped(true)], [['waits', 'scaled'], ['waits']]);
  });

  const limits: [string, object, (string | null)[], string[]][] = [
    ['data on one host', mounting('data'), ['h2', 'h2'], ['node.id!=id1']],
    ['data on all hosts', mounting('data'), ['h1', 'h2'], []],
    ['a replica that has never run', mounting('data'), ['h2', null], []],
    ['no mounts', {}, ['h2'], []],
  ];
  for (const [name, container, hosts, expected] of limits) {
    it(`sets ${expected.length} constraints for a service with ${name}`, () => {
      const { services, nodes } = inspection({ services: [service('db', container)] }).swarm;
      assert.deepEqual(undoConstraints(services[0]!, { db: { running: 1, hosts } }, nodes), expected);
    });
  }

  const waits: [string, object, number, string, { required: string[]; wanted: string[] }][] = [
    ['with data that is pending', mounting('data'), 2, 'pending', { required: ['db'], wanted: ['db'] }],
    ['with data that is assigned', mounting('data'), 2, 'assigned', { required: ['db'], wanted: [] }],
    ['with data that runs', mounting('data'), 2, 'running', { required: [], wanted: [] }],
    ['that was not healthy before', mounting('data'), 1, 'pending', { required: [], wanted: ['db'] }],
    ['without data that is assigned', {}, 2, 'assigned', { required: [], wanted: [] }],
  ];
  for (const [name, container, running, State, expected] of waits) {
    it(`knows how long a round waits for a replica ${name}`, () => {
      const tasks = [{ ...task('db', 1, 1), Status: { State } }];
      const { swarm } = inspection({ services: [service('db', container)], tasks });
      const round = { hostname: 'h1', replicas: new Map([['db', 1]]) };
      assert.deepEqual(awaitedServices(swarm, { db: { running, hosts: ['h1', 'h2'] } }, round), expected);
    });
  }

  const record = {
    availability: { h1: 'active' },
    volumes: [{ name: 'data', hostname: 'h1' }],
  } as unknown as TakeoverRecord;
  const left = {
    ...member(1, 'manager'),
    engineSwarm: { LocalNodeState: 'inactive' },
    savedUntilMs: 2,
    volumes: [volume('data')],
  };
  const cases: [string, { host?: object; volume?: object; members?: number[] }, RegExp][] = [
    ['nothing', {}, /^$/],
    ['a restored volume', { volume: { Generation: 2 } }, /^volume data: it has been moved, restored/],
    ['a converted volume', { volume: { Mirrors: [] } }, /^volume data: /],
    ['a volume that is being moved', { volume: { Operation: {} } }, /^volume data: /],
    ['a removed volume', { host: { volumes: [] } }, /^volume data: /],
    [
      'a removed state',
      { host: { savedUntilMs: undefined } },
      /^h1: the Swarm’s state in .* has been removed$/,
    ],
    [
      'an expired certificate',
      { host: { savedUntilMs: 0 } },
      /^h1: its certificate for the Swarm has expired$/,
    ],
    ['live-restore', { host: { hasLiveRestore: true } }, /^h1: .* live-restore/],
    [
      'a container on a network',
      { host: { containers: [tool] } },
      /^h1: container tool would lose its network/,
    ],
    ['a newer node', { members: [1, 2] }, /^the Swarm did not have h2/],
    ['a cluster that does not answer', { members: [] }, /^the Shoal cluster does not answer/],
  ];
  for (const [name, changes, fault] of cases) {
    it(`is prevented by ${name}`, () => {
      const members = (changes.members ?? [1]).map((number) => member(number, 'manager'));
      const facts = {
        hosts: [host(1, { ...left, ...changes.host })],
        cluster: members.length > 0 ? clusterOf(members) : undefined,
      };
      const volumes = [{ ID: 'v', Name: 'data', Generation: 1, ...changes.volume }] as ListedVolume[];
      assert.match(
        undoFaults(record, facts, { volumes, networks: [overlay('net', '10.9.0.0/24')] }, 1).join('\n'),
        fault,
      );
    });
  }
});
