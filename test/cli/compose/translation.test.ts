/** Tests how a project's keys are translated to a stack. The real Compose reads each project. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { tmpdir } from 'node:os';
import { compileProject } from '../../../cli/compose/project/compile-project.ts';
import type { Project } from '../../../cli/compose/project/project.ts';
import type { ClusterSupport } from '../../../cli/compose/project/translation.ts';
import { compareSpecs } from '../../../manager/model/services/dirty-task.ts';
import { serviceWithoutSecrets } from '../../../proto/objects/secret-values.ts';
import { hostAccessOfContainers } from '../../../proto/options/host-access.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { isPlatform } from '../../../proto/options/platforms.ts';
import { requireGrants } from '../../../proto/options/privilege-grants.ts';
import { readServiceOptions, serviceOption } from '../../../proto/options/service-options.ts';
import { exampleValues, expand } from '../../../proto/syntax/template.ts';
import { makeNode } from '../../manager/orchestrator/world/objects.ts';
import { planCorpus } from './corpus.ts';
import { composeProgram, needsCompose } from './plugin.ts';

function compile(services: Record<string, object>, rest: object = {}, cluster: Partial<ClusterSupport> = {}) {
  const withImages = Object.entries(services).map(([name, one]) => [name, { image: 'app', ...one }]);
  const input = JSON.stringify({ name: 'shop', services: Object.fromEntries(withImages), ...rest });
  const output = execFileSync(composeProgram, ['-f', '-', 'config', '--format', 'json'], {
    input,
    cwd: tmpdir(),
  });
  return translate(JSON.parse(String(output)), cluster);
}

function translate(project: Project, cluster: Partial<ClusterSupport> = {}) {
  const compiled = compileProject({
    project,
    allServices: project.services,
    deployed: new Map(),
    cluster: { areManagersUpgraded: true, olderNodes: [], grantsPrivileges: true, ...cluster },
    isExecutable: () => false,
    environment: {},
    readFile: () => undefined,
  });
  const spec = (name: string) => compiled.services.find(({ Name }) => Name === `shop_${name}`)!;
  return { ...compiled, spec, task: (name: string) => spec(name).TaskTemplate };
}

describe('the translation of a Compose project', () => {
  needsCompose();

  it('gives services the DNS names that they have on a bridge network, without a warning', () => {
    const { networks, task, spec, warnings } = compile(
      {
        'db.main': {
          container_name: 'shop-db',
          expose: [5432],
          networks: { 'back.end': { aliases: ['sql'] } },
        },
        web: { links: ['db.main:database'], networks: ['back.end'], restart: 'always' },
      },
      { networks: { 'back.end': { driver: 'bridge' } } },
    );
    assert.deepEqual(warnings, []);
    assert.deepEqual(
      networks.map((one) => [one.Name, one.DriverConfiguration.Name, one.Attachable]),
      [['shop_back-end', 'overlay', true]],
    );
    assert.deepEqual(task('db-main').Networks, [
      { Target: 'shop_back-end', Aliases: ['sql', 'db.main', 'shop-db', 'database', 'db-main'] },
    ]);
    assert.deepEqual(task('web').Networks?.[0]?.Aliases, ['web', 'shop-web-1']);
    assert.equal(spec('web').Labels['shoal.depends-on'], 'db-main');
  });

  it('says that host-gateway is any node, unless the service chooses its nodes or runs on all', () => {
    const extra_hosts = ['host.docker.internal:host-gateway'];
    const placed = (constraint: string) => ({
      extra_hosts,
      deploy: { placement: { constraints: [constraint] } },
    });
    const { warnings } = compile({
      ui: { extra_hosts },
      worker: placed('node.role==worker'),
      named: placed('node.hostname==gpu1'),
      labelled: placed('node.labels.ollama == true'),
      everywhere: { extra_hosts, deploy: { mode: 'global' } },
      fixed: { extra_hosts: ['host-gateway:192.0.2.1'] },
    });
    assert.equal(warnings.length, 2, warnings.join('\n'));
    assert.match(
      warnings[0]!,
      /services\.ui\.extra_hosts: host-gateway is the node on .* add node\.hostname==NODE/,
    );
    assert.match(warnings[1]!, /services\.worker\.extra_hosts/);
  });

  it('places linux/arm/v7 on 32-bit and 64-bit ARM nodes', () => {
    const { Placement } = compile({ web: { platform: 'linux/arm/v7' } }).task('web');
    const accepts = (Architecture: string) => {
      const node = makeNode('n', { Description: { Platform: { Architecture, OS: 'linux' } } });
      return (
        matchesConstraints(parseConstraints(Placement?.Constraints), node) &&
        isPlatform({ Architecture: 'arm', OS: 'linux' }, node.Description.Platform)
      );
    };
    assert.deepEqual(['armv7l', 'aarch64', 'x86_64', 's390x'].filter(accepts), ['armv7l', 'aarch64']);
  });

  it('accepts keys and network options that only ask for the default', () => {
    const web = {
      runtime: 'runc',
      userns_mode: 'host',
      blkio_config: {},
      credential_spec: {},
      use_api_socket: false,
      security_opt: ['no-new-privileges:false', 'apparmor:docker-default', 'writable-cgroups=false'],
    };
    const options = {
      enable_icc: 'true',
      enable_ip_masquerade: '1',
      host_binding_ipv4: '0.0.0.0',
      default_bridge: 'false',
      inhibit_ipv4: 'false',
      gateway_mode_ipv4: 'nat',
      gateway_mode_ipv6: 'nat',
    };
    const driver_opts = Object.fromEntries(
      Object.entries(options).map(([option, value]) => [`com.docker.network.bridge.${option}`, value]),
    );
    const { warnings, services, networks } = compile({ web }, { networks: { default: { driver_opts } } });
    const plain = compile({ web: {} });
    assert.deepEqual([warnings, services, networks], [[], plain.services, plain.networks]);
  });

  it('deploys without the container settings that can’t have their effect, and says so', () => {
    const web = { cpu_shares: 2048, mac_address: '02:00:00:00:00:01' };
    const outcome = (cluster: Partial<ClusterSupport>, more = {}) => {
      const { spec, warnings } = compile({ web: { ...web, ...more } }, {}, cluster);
      return [Object.keys(JSON.parse(spec('web').Labels['shoal.container'] ?? '{}')), ...warnings].join(' ');
    };
    assert.equal(outcome({}), 'CpuShares,Endpoints');
    assert.match(outcome({ olderNodes: ['old'] }), /^CpuShares,Endpoints .*cpu_shares: ignored on node old/);
    assert.match(
      outcome({ grantsPrivileges: false }),
      /^Endpoints .*cpu_shares: ignored: .*grant privileges/,
    );
    assert.match(outcome({}, { scale: 2 }), /^CpuShares .*mac_address: ignored: replicas/);
    assert.match(
      outcome({ areManagersUpgraded: false }),
      /^ services.web.cpu_shares: ignored: .*newer managers/,
    );
    assert.throws(() => outcome({ areManagersUpgraded: false }, { cpuset: '0' }), /cpuset: .*newer managers/);
  });

  it('translates the weights of block devices, which few kernels apply', () => {
    const blkio_config = { weight: 300, weight_device: [{ path: '/dev/sda', weight: 400 }] };
    assert.deepEqual(JSON.parse(compile({ web: { blkio_config } }).spec('web').Labels['shoal.container']!), {
      BlkioWeight: 300,
      BlkioWeightDevice: [{ Path: '/dev/sda', Weight: 400 }],
    });
  });

  it('does not call a key of a later Compose a typing error', () => {
    const project = { name: 'shop', services: { web: { image: 'app', restarts: 1 } } };
    assert.throws(
      () => translate(project),
      /web.restarts: this release of Shoal doesn't know this key of Compose/,
    );
  });

  it('takes the driver option for IPv6 as the key enable_ipv6', () => {
    const networksOf = (network: object) => compile({ web: {} }, { networks: { default: network } }).networks;
    for (const value of [true, false])
      assert.deepEqual(
        networksOf({ driver_opts: { 'com.docker.network.enable_ipv6': String(value) } }),
        networksOf(value ? { enable_ipv6: true } : {}),
      );
  });

  it('does not advise a client of a VPN container to connect around it', () => {
    assert.throws(
      () => compile({ client: { network_mode: 'container:vpn' } }),
      /If the other container is a VPN, don't just remove this key/,
    );
  });

  it('shortens names that are too long, and keeps them distinct', () => {
    const long = 'a'.repeat(70);
    const names = compile({ [`${long}1`]: {}, [`${long}2`]: {} }).services.map(({ Name }) => Name);
    assert.deepEqual([new Set(names).size, ...names.map(({ length }) => length)], [2, 63, 63]);
  });

  it('restarts only services that Compose restarts, and runs a service only once when other services wait for it to complete', () => {
    const { services } = compile({
      a: { depends_on: { e: { condition: 'service_completed_successfully' } } },
      b: { restart: 'unless-stopped', scale: 3 },
      c: { restart: 'on-failure:2' },
      d: { restart: 'no', deploy: { mode: 'global', restart_policy: { condition: 'any' } } },
      e: { restart: 'always' },
    });
    assert.deepEqual(
      services.map(({ Mode, TaskTemplate }) => [Mode, TaskTemplate.RestartPolicy]),
      [
        [{ Replicated: { Replicas: 1 } }, { Condition: 'none' }],
        [{ Replicated: { Replicas: 3 } }, { Condition: 'any' }],
        [{ Replicated: { Replicas: 1 } }, { Condition: 'on-failure', MaxAttempts: 2 }],
        [{ Global: {} }, { Condition: 'any' }],
        [{ ReplicatedJob: { MaxConcurrent: 1, TotalCompletions: 1 } }, { Condition: 'on-failure' }],
      ],
    );
  });

  it('translates resource limits and the settings that stack files lack', () => {
    const { task, spec, warnings } = compile({
      web: {
        ...{ mem_limit: '64m', memswap_limit: '96m', mem_reservation: '32m', cpus: 0.5, pids_limit: 9 },
        ...{ group_add: ['audio'], dns_opt: ['ndots:2'], platform: 'linux/arm64', devices: ['/dev/fuse'] },
        ...{ tmpfs: ['/run:exec,size=1m'], ulimits: { core: 0 }, entrypoint: [], command: 'sleep 1' },
      },
    });
    assert.deepEqual(warnings, []);
    const { Resources, Placement, ContainerSpec } = task('web');
    assert.deepEqual(Resources, {
      Limits: { NanoCPUs: 5e8, MemoryBytes: 2 ** 26, Pids: 9 },
      Reservations: { MemoryBytes: 2 ** 25 },
      SwapBytes: 2 ** 25,
    });
    assert.deepEqual(Placement, { Constraints: ['node.platform.arch == aarch64'] });
    const { Image: _image, Labels: _labels, ...container } = ContainerSpec;
    assert.deepEqual(container, {
      Command: ['sleep', '1'],
      Groups: ['audio'],
      DNSConfig: { Options: ['ndots:2'] },
      Mounts: [{ Type: 'tmpfs', Target: '/run', TmpfsOptions: { SizeBytes: 2 ** 20, Options: [['exec']] } }],
      Ulimits: [{ Name: 'core', Hard: 0, Soft: 0 }],
    });
    assert.equal(spec('web').Labels['shoal.devices'], '/dev/fuse:/dev/fuse:rwm');
  });

  it('keeps a CDI name with a colon whole, and warns that a GPU count of 0 is not visible', () => {
    const { spec, warnings } = compile({
      mig: { devices: ['nvidia.com/gpu=0:1', 'nvidia.com/gpu=1'], gpus: 'all' },
      zero: { gpus: [{ count: 0 }] },
    });
    assert.equal(spec('mig').Labels['shoal.devices'], 'nvidia.com/gpu=0:1,nvidia.com/gpu=1');
    assert.equal(warnings.length, 1);
    assert.match(JSON.stringify(warnings), /zero.*gets all GPUs: if its count is 0/);
  });

  it('keeps dollars and braces in values as they are', () => {
    const { Env = [] } = compile({ web: { environment: ['A$$=$$x $$$$ {{.y}} {{{'] } }).task(
      'web',
    ).ContainerSpec;
    assert.equal(expand(Env[0]!, exampleValues({ Name: 'web', Labels: {} })), 'A$=$x $$ {{.y}} {{{');
  });

  it('publishes only the ports and addresses that Compose publishes', () => {
    const { spec, task } = compile(
      {
        local: { ports: ['127.0.0.1:5432:5432', '8000-8002:80'] },
        host: { network_mode: 'host', ports: ['81:81'] },
        sealed: { network_mode: 'none' },
        inner: { networks: ['inner'], ports: ['82:82'] },
      },
      { networks: { inner: { internal: true } } },
    );
    assert.deepEqual(
      spec('local').EndpointSpec?.Ports?.map(({ PublishedPort }) => PublishedPort),
      [5432, 8000],
    );
    assert.match(JSON.stringify(spec('local')), /127\.0\.0\.1/);
    assert.deepEqual([spec('host').EndpointSpec, spec('inner').EndpointSpec], [undefined, undefined]);
    assert.deepEqual(
      [task('host').Networks, task('sealed').Networks],
      [[{ Target: 'host' }], [{ Target: 'none' }]],
    );
  });

  it('names an anonymous volume, so that its data outlives an update', () => {
    const { Mounts } = compile(
      { db: { volumes: ['/var/lib/db', 'logs:/logs:Z'] } },
      { volumes: { logs: {} } },
    ).task('db').ContainerSpec;
    assert.equal(Mounts?.[0]?.Source, 'shop_db.var-lib-db.{{.Task.Slot}}');
  });

  it('does not store a secret in the cluster when only a build uses it', () => {
    const { secrets, warnings } = compile(
      { web: { build: { context: '.', secrets: ['npm', 'both'] }, secrets: ['both'] } },
      { secrets: { npm: { environment: 'NPM_TOKEN' }, both: { external: true } } },
    );
    assert.deepEqual([secrets, warnings], [[], []]);
  });

  it('reports all unsupported keys at once, each with its location', () => {
    const services = {
      built: { image: undefined, build: '.' },
      blank: { image: 'app:' },
      client: { network_mode: 'container:dns', pid: 'service:dns' },
      dns: {
        networks: { lan: { ipv4_address: '10.9.0.2' } },
        userns_mode: 'keep-id',
        volumes_from: ['built'],
      },
      user: { dns: '10.9.0.2', pull_policy: 'never' },
    };
    const networks = {
      lan: { driver: 'macvlan' },
      default: { driver_opts: { 'com.docker.network.bridge.enable_icc': 'false' } },
    };
    assert.throws(
      () => compile(services, { networks }),
      ({ message }: Error) => {
        assert.deepEqual(
          message
            .split('\n')
            .map((line) => line.split(': ')[0])
            .sort(),
          [
            'networks.default.driver_opts.com.docker.network.bridge.enable_icc',
            'networks.lan.driver',
            'services.blank.image',
            'services.client.network_mode',
            'services.client.pid',
            'services.dns.networks.lan.ipv4_address',
            'services.dns.userns_mode',
            'services.dns.volumes_from',
            'services.user.pull_policy',
          ],
        );
        return true;
      },
    );
    assert.throws(() => compile({ 'a.b': {}, 'a-b': {} }), /a-b and a\.b both become a-b in the cluster/);
  });

  if (process.env.SHOAL_COMPOSE_CORPUS) {
    it('plans at least 95 % of the public projects', async () => {
      assert.ok((await planCorpus()) >= 0.95);
    }).timeout(0);
  }
});

describe('the hooks of a Compose project', () => {
  needsCompose();
  const specWith = (hook: object) => compile({ web: { post_start: [hook] } }).spec('web');

  it('keep each form of their settings', () => {
    const post_start = [
      { command: `sh -c 'echo $$HOME {{x}}'`, user: 'root', working_dir: '/etc', privileged: 'true' },
      { command: ['true'], environment: { A: 1, B: null, C: '' } },
    ];
    const pre_stop = [{ command: ['flush'], environment: ['A=x=y'], 'x-note': 1 }];
    const { Labels } = compile({ web: { post_start, pre_stop } }).spec('web');
    assert.deepEqual(serviceOption(Labels, 'hooks'), {
      post_start: [
        { command: ['sh', '-c', 'echo $HOME {{x}}'], user: 'root', working_dir: '/etc', privileged: true },
        { command: ['true'], environment: ['A=1', 'B', 'C='] },
      ],
      pre_stop: [{ command: ['flush'], environment: ['A=x=y'] }],
    });
    assert.throws(() => specWith({ command: [] }), /post_start.*command: is empty/);
  });

  it('belong to the container, and are hidden like commands', () => {
    const spec = specWith({ command: 'login quiet' });
    assert.equal(compareSpecs(spec, specWith({ command: 'login' })), 'container');
    assert.doesNotMatch(JSON.stringify(serviceWithoutSecrets(spec, { keepsLabels: true })), /quiet/);
    for (const wrong of ['quiet', '{"post_start":["quiet"]}', '{"quiet":[]}', '{"pre_stop":[{"quiet":1}]}'])
      assert.throws(() => readServiceOptions({ 'shoal.hooks': wrong }), /^(?!.*quiet).*must be JSON/);
  });

  it('need the grants of a privileged container if they are privileged', () => {
    const spec = specWith({ command: 'true', privileged: true });
    assert.throws(() => requireGrants(undefined, spec.Labels), /--allow-privileges privileged/);
    assert.match(JSON.stringify(hostAccessOfContainers(spec)), /asks for privileged/);
    assert.deepEqual(hostAccessOfContainers(specWith({ command: 'true', user: 'root' })), []);
  });
});

describe('a Compose service with the network of another one', () => {
  needsCompose();
  const guest = { network_mode: 'service:my.vpn' };

  it('has no network of its own, and names the service at the end of a chain', () => {
    const { spec, task, warnings } = compile({
      'my.vpn': {},
      app: guest,
      helper: { network_mode: 'service:app' },
    });
    assert.deepEqual(warnings, []);
    for (const name of ['app', 'helper']) {
      assert.deepEqual(
        task(name).Networks?.map(({ Target }) => Target),
        ['none'],
      );
      assert.equal(spec(name).Labels['shoal.network.of'], 'my-vpn');
      assert.equal(spec(name).Labels['shoal.network.shared'], undefined);
    }
    assert.equal(spec('my-vpn').Labels['shoal.network.shared'], 'true');
  });

  it('asks for the host’s network itself if the other one has it', () => {
    const { spec, task } = compile({ 'my.vpn': { network_mode: 'host' }, app: guest });
    assert.equal(task('app').Networks?.[0]?.Target, 'host');
    assert.doesNotMatch(JSON.stringify([spec('app'), spec('my-vpn')]), /shoal\.network/);
  });

  it('is refused with replicas, and with settings that belong to the other one', () => {
    const refusal =
      (app: object, vpn = {}) =>
      () =>
        compile({ 'my.vpn': vpn, app: { ...guest, ...app } });
    assert.throws(refusal({ scale: 2 }), /repeat both services/);
    assert.throws(refusal({}, { deploy: { mode: 'global' } }), /repeat both services/);
    for (const own of [
      { ports: ['80:80'] },
      { dns: '1.1.1.1' },
      { labels: { 'shoal.route': 'a.example=80' } },
    ])
      assert.throws(refusal(own), /move this setting to my\.vpn/);
  });
});
