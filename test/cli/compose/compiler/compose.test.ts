// biome-ignore-all lint/suspicious/noTemplateCurlyInString: variables of compose files, not of this one

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join, win32 } from 'node:path';
import { compileCompose, parseCompose } from '../../../../cli/compose/compose.ts';
import { describeWithCorpus } from '../../../corpus.ts';
import { plain } from '../../../plain.ts';
import { speedLimit } from '../../../speed.ts';
import { compile, complaints, stackLabels, web } from './files.ts';

describe('compose: files', () => {
  it('are merged: maps are combined, lists are joined, and values and keyed items are replaced', () => {
    const { services } = compile([
      web(
        'command: [a, b]',
        'environment: [A=1, B=1]',
        'labels: {x: 1}',
        'dns: [1.1.1.1]',
        'ports: [{target: 80, published: 8080, mode: host}, "9000:9000"]',
        'volumes: ["/a:/x", "/b:/y"]',
        'deploy: {replicas: 2, labels: [k=1]}',
      ),
      web(
        'command: [c]',
        'environment: {B: 2, C: 3}',
        'labels: [y=2]',
        'dns: 8.8.8.8',
        'ports: ["8080:81"]',
        'volumes: ["/c:/y"]',
        'deploy: {labels: {k: 2}}',
      ),
      'services:\n  db:\n    image: postgres\n',
    ]);
    assert.deepEqual(
      services.map((one) => one.Name),
      ['app_web', 'app_db'],
    );
    const spec = services[0]!;
    const { ContainerSpec } = spec.TaskTemplate;
    assert.deepEqual(ContainerSpec.Args, ['c']);
    assert.deepEqual(ContainerSpec.Env, ['A=1', 'B=2', 'C=3']);
    assert.deepEqual(ContainerSpec.Labels, { x: '1', y: '2', ...stackLabels });
    assert.deepEqual(ContainerSpec.DNSConfig, { Nameservers: ['1.1.1.1', '8.8.8.8'] });
    assert.deepEqual(
      ContainerSpec.Mounts?.map((mount) => `${mount.Source}:${mount.Target}`),
      ['/a:/x', '/c:/y'],
    );
    assert.deepEqual(
      spec.EndpointSpec?.Ports?.map((port) => `${port.PublishedPort}:${port.TargetPort}`),
      ['8080:81', '9000:9000'],
    );
    assert.deepEqual(spec.Mode, { Replicated: { Replicas: 2 } });
    assert.equal(spec.Labels.k, '2');
  });

  it('may use anchors, merge keys and extensions', () => {
    const { services } = compile(
      [
        'x-common: &common',
        '  image: nginx',
        '  environment: &env {A: 1}',
        'services:',
        '  web:',
        '    <<: *common',
        '    x-note: anything',
        '    environment: {<<: *env, B: 2}',
        '  other:',
        '    <<: [*common, {image: never, hostname: h}]',
      ].join('\n'),
    );
    const [web, other] = services.map((one) => one.TaskTemplate.ContainerSpec);
    assert.deepEqual([web?.Image, web?.Env], ['nginx', ['A=1', 'B=2']]);
    assert.deepEqual([other?.Image, other?.Hostname, other?.Env], ['nginx', 'h', ['A=1']]);
  });

  it('are stored as source text that compiles to the same result and omits the contents of secrets', () => {
    const content = [
      web('environment: ["PRICE=$$5", "WHO=${WHO}"]'),
      'secrets: {s: {content: very-hidden}}',
      'configs: {c: {content: shown}}',
    ].join('\n');
    const first = compile(content, {}, { WHO: 'me' });
    assert.ok(!first.source.includes('very-hidden'));
    assert.ok(first.source.includes('shown'));
    const again = compile(first.source);
    assert.deepEqual(again.services, first.services);
    assert.equal(again.source, first.source);
  });

  it('may have dependencies in short and long form', () => {
    const labels = (...lines: string[]) =>
      compile([web(...lines), '  db: {image: db}', '  cache: {image: c}'].join('\n')).services[0]!.Labels;
    const label = 'shoal.depends-on';
    assert.equal(labels('depends_on: [db, cache]')[label], 'db,cache');
    const long = 'depends_on: {db: {condition: service_healthy}, cache: {}, no: {required: false}}';
    assert.equal(labels(long)[label], 'db:service_healthy,cache');
    assert.equal(labels('depends_on: [nobody]')[label], undefined);
    assert.throws(
      () => labels('depends_on: {db: {condition: soon}}'),
      /condition: must be one of service_started/,
    );
    assert.throws(
      () => labels('depends_on: [db]', 'deploy: {labels: {shoal.depends-on: db}}'),
      /duplicates the label shoal\.depends-on/,
    );
  });

  it('cause a warning for keys that Docker also ignores', () => {
    const { warnings } = compile(
      [
        web('build: .', 'container_name: x', 'restart: always', 'ports: ["127.0.0.1:80:80"]', 'user: $WHO'),
        'networks: {idle: {}}',
      ].join('\n'),
    );
    const expected = [
      'compose.yml:8: services.web.user: the WHO variable is not set: defaulting to a blank string',
      'compose.yml:4: services.web.build: ignored: a stack does not build; push the image first, or use `shoal compose up --build`',
      'compose.yml:5: services.web.container_name: ignored: other services reach this service as web, not by its container name; add an alias under networks, or use `shoal compose up`',
      'compose.yml:9: networks.idle: not created: no service uses it',
    ];
    assert.deepEqual(
      warnings.map((warning) => plain(warning).replace('/home/me/app/', '')),
      expected,
    );
  });

  it('are not needed for network_mode: none, which is obeyed', () => {
    const { services, networks, warnings } = compile(web('network_mode: none'));
    assert.deepEqual(
      [services[0]!.TaskTemplate.Networks, networks, warnings],
      [[{ Target: 'none' }], [], []],
    );
    for (const line of ['ports: ["80:80"]', 'networks: [default]'])
      assert.throws(() => compile(web('network_mode: none', line)), /can't have networks or ports/);
  });

  it('say that an ignored network_mode takes a service out of its VPN', () => {
    assert.match(compile(web('network_mode: service:vpn')).warnings.join(), /its traffic bypasses a VPN/);
  });
});

describe('compose: errors with line numbers', () => {
  const faults: [string, string[]][] = [
    [
      web('replicaz: 3'),
      ['compose.yml:4: services.web.replicaz: unknown key (did you mean "replicas" under deploy?)'],
    ],
    [web('comand: x'), ['compose.yml:4: services.web.comand: unknown key (did you mean "command"?)']],
    [
      web('deploy:', '  replica: 2'),
      ['compose.yml:5: services.web.deploy.replica: unknown key (did you mean "replicas"?)'],
    ],
    [
      web('mem_limit: 1g'),
      [
        'compose.yml:4: services.web.mem_limit: is not supported in a stack: set deploy.resources.limits.memory, or use `shoal compose up`',
      ],
    ],
    [web('frobnicate: 1'), ['compose.yml:4: services.web.frobnicate: unknown key']],
    ['servces: {}', ['compose.yml:1: servces: unknown key (did you mean "services"?)']],
    [web('image: again'), ['compose.yml:4: services.web.image: duplicate key']],
    [
      web('deploy: {mode: globl}'),
      [
        'compose.yml:4: services.web.deploy.mode: must be one of replicated, global, replicated-job, global-job, not "globl"',
      ],
    ],
    [web('hostname: 3'), ['compose.yml:4: services.web.hostname: must be a string, not a number (3)']],
    [web('volumes: x'), ['compose.yml:4: services.web.volumes: must be a list, not a string ("x")']],
    [
      web('environment: {A: true}'),
      [
        'compose.yml:4: services.web.environment.A: must be a string, a number or empty; true and false need quotes',
      ],
    ],
    [
      web('deploy: {replicas: many}'),
      ['compose.yml:4: services.web.deploy.replicas: must be a whole number'],
    ],
    [
      web('ports:', '  - 80', '  - {published: 8080}'),
      ['compose.yml:6: services.web.ports[1].target: is missing: target must be given'],
    ],
    [
      web('ports: ["80:x"]'),
      ['compose.yml:4: services.web.ports[0]: invalid port "80:x": write [published:]target[/protocol]'],
    ],
    [
      web('ports: ["1-3:1-2"]'),
      ['compose.yml:4: services.web.ports[0]: invalid port "1-3:1-2": the two ranges differ in length'],
    ],
    [
      web('ports: ["1-65535:1-65535"]'),
      [
        'compose.yml:4: services.web.ports[0]: invalid port "1-65535:1-65535": the range has 65535 ports; a service can have at most 20000',
      ],
    ],
    [
      web('stop_grace_period: 99999999h'),
      ['compose.yml:4: services.web.stop_grace_period: "99999999h" is too large: write a smaller number'],
    ],
    [
      web('deploy: {resources: {limits: {memory: 9999999p, cpus: "99999999999"}}}'),
      [
        'compose.yml:4: services.web.deploy.resources.limits.cpus: "99999999999" is too large: write a smaller number',
        'compose.yml:4: services.web.deploy.resources.limits.memory: "9999999p" is too large: write a smaller number',
      ],
    ],
    [
      web('stop_grace_period: 10'),
      ['compose.yml:4: services.web.stop_grace_period: must be a string, not a number (10)'],
    ],
    [
      web('stop_grace_period: 10x'),
      [
        'compose.yml:4: services.web.stop_grace_period: invalid duration "10x": write a number with a unit, such as 10s or 1m30s',
      ],
    ],
    [
      web('deploy: {resources: {limits: {memory: lots}}}'),
      [
        'compose.yml:4: services.web.deploy.resources.limits.memory: invalid size "lots": write a number with a unit, such as 512M or 1G',
      ],
    ],
    [
      web('deploy:', '  placement:', '    constraints:', '      - node.role==manager', '      - node=foo'),
      [
        'compose.yml:8: services.web.deploy.placement.constraints[1]: invalid placement constraint "node=foo": it needs an operator: ==, !=, as in node.role==manager',
      ],
    ],
    [
      web('networks:', '  - back'),
      [
        'compose.yml:5: services.web.networks.back: undefined network "back": define it under the top-level networks',
      ],
    ],
    [
      web('secrets: [s]'),
      ['compose.yml:4: services.web.secrets[0]: undefined secret "s": define it under the top-level secrets'],
    ],
    [
      web('volumes: ["data:/d"]'),
      [
        'compose.yml:4: services.web.volumes[0]: undefined volume "data": define it under the top-level volumes',
      ],
    ],
    [
      web('env_file: no.env'),
      ['compose.yml:4: services.web.env_file[0]: file no.env not found (looked for no.env)'],
    ],
    [
      `${web()}\nsecrets:\n  s:\n    file: no.txt`,
      ['compose.yml:6: secrets.s.file: file no.txt not found (looked for no.txt)'],
    ],
    [
      `${web()}\nconfigs:\n  c: {}`,
      ['compose.yml:5: configs.c: has no content: give one of file, content, environment, or external: true'],
    ],
    [
      web('user: ${WHO:?who is it}'),
      ['compose.yml:4: services.web.user: required variable WHO is missing a value: who is it'],
    ],
    [
      web('deploy: {mode: global, replicas: 2}'),
      [
        'compose.yml:4: services.web.deploy.replicas: replicas can only be used with replicated or replicated-job mode',
      ],
    ],
    [
      'services: {a: {}, b: {hostname: x}}',
      [
        'compose.yml:1: services.a: no image: a stack does not build images, so set a.image',
        'compose.yml:1: services.b: no image: a stack does not build images, so set b.image',
      ],
    ],
    [
      'services:\n  web: [',
      ['compose.yml:2: Flow sequence in block collection must be sufficiently indented and end with a ]'],
    ],
    [
      web('labels:', '  - a=1', '  - __proto__=1', 'deploy:', '  labels:', '    __proto__: a'),
      [
        'compose.yml:6: services.web.labels.__proto__: this name is not allowed',
        'compose.yml:9: services.web.deploy.labels.__proto__: this name is not allowed',
      ],
    ],
    [
      web(
        'deploy:',
        '  resources:',
        '    reservations:',
        '      devices:',
        '        - {capabilities: [gpu], count: all}',
        '        - {capabilities: [gpu], device_ids: ["0"]}',
      ),
      [
        'compose.yml:9: services.web.deploy.resources.reservations.devices[1]: GPUs are requested by all and by device_ids: keep one form',
      ],
    ],
    [
      web('runtime: runsc'),
      [
        'compose.yml:4: services.web.runtime: only nvidia is supported: set the default runtime of the engines',
      ],
    ],
    [
      web(
        'gpus:',
        '  - {count: 0}',
        '  - {driver: cdi, device_ids: ["0"]}',
        '  - {capabilities: [tpu], driver: x}',
      ),
      [
        'compose.yml:5: services.web.gpus[0].count: must be all or at least 1: to run without GPUs, remove the request',
        'compose.yml:6: services.web.gpus[1].device_ids: must list CDI names, such as nvidia.com/gpu=all',
        'compose.yml:7: services.web.gpus[2].capabilities: only GPUs can be reserved here ([gpu]): list other devices under devices',
        'compose.yml:7: services.web.gpus[2].driver: must be nvidia or cdi, not "x"',
      ],
    ],
    ['- a', ['compose.yml:1: a compose file must be a map that contains services']],
    ['version: "3"', ['compose.yml:1: services: no services: a stack needs at least one']],
  ];
  for (const [content, expected] of faults) {
    it(expected[0]!.slice(0, 100), () =>
      assert.deepEqual(
        complaints(() => compile(content)),
        expected,
      ),
    );
  }

  it('an error also names its file', () => {
    assert.deepEqual(
      complaints(() => compile([web(), 'services:\n  web:\n    deploy: {replicas: -1}'])),
      ['over1.yml:3: services.web.deploy.replicas: must not be negative'],
    );
  });

  it('all errors are reported together', () => {
    assert.equal(complaints(() => compile(web('tty: 3', 'user: []', 'x: y'))).length, 3);
  });

  it('recursive and undefined aliases are refused', () => {
    assert.deepEqual(
      complaints(() => compile('x-a: &a\n  - b\n  - [*a]\n')),
      ['compose.yml:3: x-a[1][0]: the alias *a contains itself'],
    );
    assert.match(complaints(() => compile('x-a: [\n*nowhere]'))[0] ?? '', /^compose.yml:2: /);
  });

  it('extreme nesting is refused', () => {
    const tooDeep = 'lists and maps are nested more than 64 levels deep: use fewer levels';
    const nested = (depth: number) => `x-a: ${'['.repeat(depth)}${']'.repeat(depth)}`;
    assert.deepEqual(
      complaints(() => compile(nested(200))),
      [`compose.yml:1: x-a[0][0]: ${tooDeep}`],
    );
    assert.equal(complaints(() => compile('['.repeat(100))).length, 1);
    for (const open of ['[', '{a: ', '- ', '? ']) {
      assert.deepEqual(
        complaints(() => compile(`${web()}\nx-a:\n  ${open.repeat(100_000)}`)),
        [`compose.yml:5: ${tooDeep}`],
        open,
      );
    }
  });

  it('deeply nested variables and a long duration without a unit are refused', () => {
    const nested = `${'${A:-'.repeat(100_000)}x${'}'.repeat(100_000)}`;
    assert.deepEqual(
      complaints(() => compile(web(`hostname: "${nested}"`))),
      ['compose.yml:4: services.web.hostname: variables are nested more than 64 deep in default values'],
    );
    const [told] = complaints(() => compile(web(`stop_grace_period: "${'1'.repeat(1e6)}"`)));
    assert.match(told ?? '', /^compose\.yml:4: services\.web\.stop_grace_period: invalid duration/);
  });

  it('tens of thousands of keys take linear time', () => {
    const sizes = [2_500, 40_000] as const;
    const [few, many] = sizes.map((count) => {
      const lines = Array.from({ length: count }, (_, at) => `      K${at}: \${V${at}}`);
      const file = `services:\n  web:\n    image: x\n    environment:\n${lines.join('\n')}`;
      const before = process.cpuUsage();
      assert.equal(compile(file).services[0]?.TaskTemplate.ContainerSpec.Env?.length, count);
      const { user } = process.cpuUsage(before);
      return user;
    });
    // The larger file has 16 times as many keys, so a quadratic algorithm would take 256 times as long.
    speedLimit('the larger file', many! / 1_000, (64 * few!) / 1_000);
  });

  it('a file of more than 8 MiB is not read', () => {
    const [told, ...more] = complaints(() => compile(`# ${'x'.repeat(8 * 2 ** 20)}\n${web()}`));
    assert.match(told ?? '', /^compose\.yml:1: is larger than 8 MiB: /);
    assert.equal(more.length, 0);
  });

  it('a repeated mistake is reported at most fifty times', () => {
    const lines = Array.from({ length: 1_000 }, (_, at) => `key${at}: 1`);
    const told = complaints(() => compile(web(...lines)));
    assert.equal(told.length, 51);
    assert.equal(told.at(-1), 'and 950 more errors');
  });

  it('aliases that expand exponentially are refused', () => {
    const lines = ['x0: &a0 [x, x, x, x, x, x, x, x, x, x]'];
    for (let level = 1; level < 9; level += 1) {
      lines.push(`x${level}: &a${level} [${Array.from({ length: 10 }, () => `*a${level - 1}`).join(', ')}]`);
    }
    assert.match(complaints(() => compile(lines.join('\n')))[0] ?? '', /more than 200000 values/);
  });

  it('a relative path needs a base directory', () => {
    const input = {
      files: [{ path: 'compose.yml', content: web('volumes: [./x:/x]') }],
      environment: {},
      readFile: () => undefined,
    };
    assert.match(
      complaints(() => compileCompose(input, 'a'))[0] ?? '',
      /^compose.yml:4: .*must be an absolute path/,
    );
    const { services } = compileCompose({ ...input, folder: '/srv/app' }, 'a');
    assert.equal(services[0]?.TaskTemplate.ContainerSpec.Mounts?.[0]?.Source, '/srv/app/x');
  });

  it('local files are found by Windows path rules, and paths on nodes stay unchanged', () => {
    const read: string[] = [];
    const names = ['../a.env', 'C:/s/b.env', '.\\c.env', '~\\d.env'];
    const content = web(`env_file: ${JSON.stringify(names)}`, 'volumes: [/var/run/:/run]');
    const { services } = compileCompose(
      {
        files: [{ path: 'C:\\app\\deploy\\compose.yml', content }],
        environment: { USERPROFILE: 'C:\\Users\\me' },
        readFile: (path) => `N=${read.push(path)}`,
        paths: win32,
      },
      'a',
    );
    assert.deepEqual(
      [...new Set(read)],
      ['C:\\app\\a.env', 'C:\\s\\b.env', 'C:\\app\\deploy\\c.env', 'C:\\Users\\me\\d.env'],
    );
    assert.equal(services[0]?.TaskTemplate.ContainerSpec.Mounts?.[0]?.Source, '/var/run');
  });

  it('a stack needs a valid name', () => {
    const input = { files: [{ path: 'c.yml', content: web() }], environment: {}, readFile: () => undefined };
    for (const name of ['', 'a b', '-a', 'a/b']) {
      assert.throws(() => compileCompose(input, name), {
        code: 'invalid-argument',
        message: /invalid stack name/,
      });
    }
    assert.throws(() => compileCompose({ ...input, files: [] }, 'a'), { message: /needs a compose file/ });
  });
});

describeWithCorpus("compose: Docker's own files", 'compose', (corpus) => {
  const names = ['full-example.yml', 'full-stack.yml', 'stack-with-named-resources.yml'];
  for (const name of names) {
    it(name, () => {
      const path = join(corpus, name);
      const input = { files: [{ path, content: readFileSync(path, 'utf8') }], environment: {} };
      const { file, problems } = parseCompose(input);
      assert.deepEqual([[...problems.errors], [...problems.warnings]], [[], []]);
      assert.ok(Object.keys(file.services ?? {}).length > 0);
      if (name === 'full-example.yml') return;
      const compiled = compileCompose({ ...input, readFile: () => 'data' }, 'app');
      assert.deepEqual([compiled.warnings, compiled.refusals], [[], []]);
      assert.equal(compiled.services.length, Object.keys(file.services ?? {}).length);
    });
  }
});
