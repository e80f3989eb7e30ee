/** The decisions of `shoal setup --from-swarm`, with the managers' own import as the preview. */
import assert from 'node:assert/strict';
import { realClock } from '../../../cli/runtime.ts';
import { type Choices, clusterSettings, planTakeover } from '../../../cli/setup/takeover/plan.ts';
import { importPreview } from '../../../manager/import-preview.ts';
import type { NetworkSpec, ServiceSpec } from '../../../proto/objects/objects.ts';
import { seededRandom } from '../../simulation/effects/random.ts';
import { member, release } from './hosts.ts';
import {
  attachable,
  copiesWith,
  inspection,
  mounting,
  overlay,
  service,
  task,
  tool,
  volume,
} from './swarms.ts';

describe('setup: the takeover of a Swarm', () => {
  let choices: Choices;
  before(async () => {
    const preview = await importPreview(realClock, seededRandom(1));
    const none = { volumes: new Map(), secrets: new Map(), acceptedLosses: [] };
    choices = {
      release,
      clientVersion: release.version,
      opensPorts: false,
      dockerSocket: 'engine',
      preview,
      ...none,
    };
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

  it('turns encryption on if all kernels have WireGuard, unless that is declined', () => {
    const lacking = { hosts: [{}, { has: ['systemd', 'perl', 'tun'] }] };
    const plans = [plan({}), plan({}, { encrypt: false }), plan(lacking)];
    assert.deepEqual(
      plans.map(({ encryption }) => encryption.turnsOn),
      [true, false, false],
    );
    assert.match(plans[0]!.steps.join('\n'), /join as a .*\nencrypt the traffic between the nodes/);
    assert.match(plans[2]!.notes.join('\n'), /stays unencrypted, .* not available on h2/);
  });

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
      /^service web: .*\(unauthorized\), and no node has it: run "docker login registry.example.com"/,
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
      'an image that can’t be pulled and differs between the nodes',
      { ...unpullable, images: [[image, { refusal: 'unauthorized', copies: copiesWith('a', 'b') }]] },
      /^service web: .*, and differs between the nodes: run "docker login/,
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
      'a container that Docker’s restart would remove',
      {
        networks: [attachable],
        hosts: [{ standalone: [tool, { ...tool, name: 'once', endpoints: {}, isRemovedAtStop: true }] }, {}],
      },
      /^h1: container once was started with --rm/,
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

  it('accepts a paused update whose tasks all have the current spec', () => {
    const web = service('web', {}, { more: { UpdateStatus: { State: 'paused' } } });
    const tasks = [{ ...task('web', 1, 1), Spec: web.Spec.TaskTemplate }];
    assert.deepEqual(plan({ services: [web], tasks }).faults, []);
  });

  it('goes on when the user accepts a loss, and only notes an image that no registry ever had', () => {
    assert.deepEqual(plan({ ...unpullable, hosts: anonymous }, { acceptedLosses: ['web'] }).faults, []);
    const { faults, notes } = plan({ images: [['app:1', { refusal: 'denied' }]] });
    assert.deepEqual([faults, notes.length], [[], 1]);
  });

  it('keeps an image on which the nodes agree, and changes only the services that name its digest', () => {
    const pinned = `${image}@sha256:${'1'.repeat(64)}`;
    const services = [service('web', { Image: image }), service('pinned', { Image: pinned })];
    const access = { refusal: 'unauthorized', copies: copiesWith('a', 'a') };
    const { faults, images } = plan({ services, images: [image, pinned].map((one) => [one, access]) });
    assert.deepEqual(faults, []);
    assert.deepEqual(
      images.map(({ keptName, replaces }) => [keptName, replaces]),
      [
        ['before-shoal/registry.example.com/app:1', false],
        ['before-shoal/registry.example.com/app:1-111111111111', true],
      ],
    );
  });

  const waiting = { ...task('web', 1, 1), DesiredState: 'ready', Status: { State: 'ready' } };
  const withPolicy = (RestartPolicy: object) => [service('web', {}, { template: { RestartPolicy } })];
  const withEnvironment = (variable: string) => ({
    services: [service('web', { Env: [variable] })],
    hosts: [
      { engineNetworks: [{ Name: 'docker_gwbridge', IPAM: { Config: [{ Gateway: '172.18.0.1' }] } }] },
      {},
    ],
  });
  const notes: [string, Record<string, object[]>, RegExp][] = [
    [
      'a run that is under way',
      { services: withPolicy({ Condition: 'none' }), tasks: [task('web', 1, 1)] },
      /^service web: its run/,
    ],
    [
      'no run that has ended',
      { services: withPolicy({ Condition: 'none' }), tasks: [task('web', 1, 1, 'complete')] },
      /^$/,
    ],
    [
      'a run that waits for its delay',
      { services: withPolicy({ Delay: 86_400e9 }), tasks: [waiting] },
      /^service web: it waits/,
    ],
    [
      'the gateway bridge’s address',
      withEnvironment('HOST=172.18.0.1:9323'),
      /^service web names 172.18.0.1,/,
    ],
    ['no similar address', withEnvironment('HOST=172.18.0.10'), /^$/],
    [
      'a mount of the socket’s folder, if the socket stays with the engine',
      { services: [service('web', { Mounts: [{ Type: 'bind', Source: '/var/run/', Target: '/run' }] })] },
      /^service web mounts the folder/,
    ],
  ];
  for (const [name, objects, note] of notes) {
    it(`notes ${name}`, () => {
      assert.match(
        plan(objects)
          .notes.filter((one) => one.startsWith('service'))
          .join(),
        note,
      );
    });
  }

  it('keeps the roles, and begins with a manager', () => {
    const found = inspection();
    const { setup, faults } = planTakeover({ ...found, hosts: found.hosts.toReversed() }, choices);
    assert.deepEqual(faults, []);
    assert.deepEqual(
      setup.joins.map(({ host, role, address }) => `${host} ${role} ${address}`),
      ['h1 manager 10.0.0.1', 'h2 worker 10.0.0.2'],
    );
    assert.equal('DefaultAddrPool' in clusterSettings(found.swarm, 'id1'), false);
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
