// biome-ignore-all lint/suspicious/noTemplateCurlyInString: variables of compose files, not of this one
/** Tests that Shoal accepts the files that `docker stack deploy` accepts, with the same meaning. */
import assert from 'node:assert/strict';
import { compileCompose } from '../../../../cli/compose/compose.ts';
import { sameServiceSpec } from '../../../../proto/objects/spec-normalization.ts';
import { compile, complaints, web } from './files.ts';

type Container = ReturnType<typeof compile>['services'][number]['TaskTemplate']['ContainerSpec'];

const containerOf = (...lines: string[]): Container =>
  compile(web(...lines)).services[0]!.TaskTemplate.ContainerSpec;
const warningsOf = (...lines: string[]): string => compile(web(...lines)).warnings.join('\n');

describe('compose: forms that Docker accepts', () => {
  it('numbers keep their exact digits where a string is expected', () => {
    const { Env } = containerOf(
      'environment:',
      '  ID: 1234567890123456789',
      '  MAX: -9223372036854775808',
      '  N: 7',
    );
    assert.deepEqual(Env, ['ID=1234567890123456789', 'MAX=-9223372036854775808', 'N=7']);
  });

  it('numbers in other notations are written as Docker writes them', () => {
    const notations: [string, string][] = [
      ['017 0o17 0b1111 0xF 1_5 +15', '15'],
      ['089 8.9e1', '89'],
      ['1e6 1000000.0', '1e+06'],
      ['0.00001 1e-5', '1e-05'],
      ['1.50', '1.5'],
      ['99999999999999999999999', '1e+23'],
      ['0xFFFFFFFFFFFFFFFF', '18446744073709551615'],
      ['1:30', '1:30'],
      ['1.2.3', '1.2.3'],
      ['0b12', '0b12'],
    ];
    for (const [texts, value] of notations) {
      for (const text of texts.split(' '))
        assert.deepEqual(containerOf(`environment: {N: ${text}}`).Env, [`N=${value}`], text);
    }
  });

  it('numbers may have an exponent or a tag', () => {
    const { Ulimits, OomScoreAdj } = containerOf('ulimits: {nofile: 1e6}', 'oom_score_adj: !!float -5');
    assert.deepEqual(Ulimits, [{ Name: 'nofile', Soft: 1e6, Hard: 1e6 }]);
    assert.equal(OomScoreAdj, -5);
    const { services } = compile(web('deploy: {update_config: {max_failure_ratio: 0.00001}}'));
    assert.equal(services[0]!.UpdateConfig?.MaxFailureRatio, 0.00001);
  });

  it('numbers that would be rounded are refused', () => {
    for (const number of ['1234567890123456789', '1e23']) {
      assert.deepEqual(
        complaints(() => compile(web(`deploy: {replicas: ${number}}`))),
        ['compose.yml:4: services.web.deploy.replicas: is too large: use a smaller number'],
      );
    }
  });

  it('an unset variable in `restart` or in a config’s settings leaves the default in place', () => {
    const service = web('restart: $A', 'configs: [{source: c, target: $A, uid: $A, gid: $A}]');
    const { services, configs } = compile(`${service}\nconfigs: {c: {content: a, template_driver: $A}}`);
    const { RestartPolicy, ContainerSpec } = services[0]!.TaskTemplate;
    assert.equal(RestartPolicy, undefined);
    assert.deepEqual(ContainerSpec.Configs?.[0]?.File, { Name: 'c', UID: '0', GID: '0', Mode: 0o444 });
    assert.equal(configs[0]!.Templating, undefined);
  });

  it('a generic resource whose kind is an unset variable is refused, since no node has such a resource', () => {
    const resource = '{discrete_resource_spec: {kind: $A, value: 1}}';
    const file = web(`deploy: {resources: {reservations: {generic_resources: [${resource}]}}}`);
    assert.throws(() => compile(file), /kind: is empty: name a resource/);
  });

  it('reordering ports gives the same service', () => {
    const specOf = (ports: string) => compile(web(`ports: [${ports}]`)).services[0]!;
    const spec = specOf('80, 81, "53:53", "53:53/udp"');
    assert.ok(sameServiceSpec(spec, specOf('"53:53/udp", "53:53", 81, 80')));
    assert.ok(!sameServiceSpec(spec, specOf('"53:53/udp", "53:53", 82, 80')));
  });

  it('capabilities are sorted and deduplicated, and an added capability is not also dropped', () => {
    const { CapabilityAdd, CapabilityDrop } = containerOf(
      'cap_add: [net_raw, CHOWN, cap_chown]',
      'cap_drop: [sys_admin, CAP_NET_RAW]',
    );
    assert.deepEqual(CapabilityAdd, ['CAP_CHOWN', 'CAP_NET_RAW']);
    assert.deepEqual(CapabilityDrop, ['CAP_SYS_ADMIN']);
    assert.deepEqual(containerOf('cap_add: [chown, ALL]').CapabilityAdd, ['ALL']);
  });

  it('an env_file variable is left out when it has no value anywhere', () => {
    const file = web('env_file: a.env', 'environment: [C]');
    const spec = compile(file, { '/home/me/app/a.env': 'A\nB\n' }, { A: '1' }).services[0]!;
    assert.deepEqual(spec.TaskTemplate.ContainerSpec.Env, ['A=1', 'C']);
  });

  it('permissions are octal, even when quoted', () => {
    for (const [mode, expected] of [
      ['0400', 0o400],
      ['"0400"', 0o400],
      ['"440"', 0o440],
      ['0o440', 0o440],
    ] as const) {
      const { services } = compile(
        `${web('secrets:', `  - {source: key, mode: ${mode}}`)}\nsecrets: {key: {environment: K}}`,
        {},
        { K: 'x' },
      );
      assert.equal(services[0]!.TaskTemplate.ContainerSpec.Secrets?.[0]?.File?.Mode, expected, mode);
    }
    const [mount] = containerOf('volumes: [{type: tmpfs, target: /t, tmpfs: {mode: "0755"}}]').Mounts ?? [];
    assert.equal(mount?.TmpfsOptions?.Mode, 0o755);
  });

  it('a $ in a default value is kept, unless it is followed by the name of a variable that is set', () => {
    const read = (value: string, environment: Record<string, string> = {}) =>
      compile(web(`environment: {A: '${value}'}`), {}, environment).services[0]!.TaskTemplate.ContainerSpec
        .Env;
    assert.deepEqual(read('${U:-admin:$apr1$Qx1$ab/}'), ['A=admin:$apr1$Qx1$ab/']);
    assert.deepEqual(read('${U:-$2y$05$ab}'), ['A=$2y$05$ab']);
    assert.deepEqual(read('${U:-$$x-$HOME}', { HOME: '/me' }), ['A=$x-/me']);
  });

  it('mount options that have no effect cause a warning', () => {
    const warnings = warningsOf(
      'volumes: ["/srv:/data:Z", "/a:/b:ro,odd", {type: bind, source: /c, target: /d, bind: {selinux: z}}]',
      'tmpfs: ["/tmp:rw,noexec,nosuid,size=64m", "/run:exec,mode=1750"]',
    );
    assert.match(warnings, /volumes\[0\]: ignored: the option Z: no SELinux label is applied/);
    assert.match(warnings, /volumes\[1\]: ignored: the option odd$/m);
    assert.match(warnings, /volumes\[2\].bind.selinux: ignored: the option z/);
    assert.match(warnings, /tmpfs\[1\]: ignored: the option exec$/m);
    assert.doesNotMatch(warnings, /tmpfs\[0\]/);
  });

  it('a limit of -1 means unlimited', () => {
    assert.deepEqual(containerOf('ulimits: {memlock: {soft: -1, hard: -1}, nofile: -1}').Ulimits, [
      { Name: 'memlock', Hard: -1, Soft: -1 },
      { Name: 'nofile', Hard: -1, Soft: -1 },
    ]);
  });

  const accepted: [string, readonly string[], RegExp?][] = [
    ['any free port', ['ports: ["0:80"]']],
    ['words for true and false', ['tty: yes', 'init: "On"', 'read_only: ${RO:-no}']],
    ['nothing under deploy', ['deploy:']],
    ['capitals', ['deploy: {endpoint_mode: DNSRR}', 'ports: [{target: 53, protocol: UDP, mode: HOST}]']],
    [
      'nothing for a choice',
      [
        'deploy: {mode: "", endpoint_mode: ""}',
        'ports: [{target: 53, protocol: ""}]',
        'volumes: [{type: "", target: /v}]',
      ],
    ],
    ['numbers that begin with a dot', ['deploy: {resources: {limits: {cpus: ".5", memory: .5G}}}']],
    ['services of another stack', ['depends_on: [metrics]'], /no service "metrics"/],
    ['an address of a port in the long form', ['ports: [{target: 80, published: 80, host_ip: 127.0.0.1}]']],
    ['an env_file that need not be there', ['env_file: [{path: a.env, required: false}]']],
  ];
  for (const [what, lines, warning] of accepted) {
    it(what, () => {
      const warnings = warningsOf(...lines);
      if (warning) assert.match(warnings, warning);
      else assert.equal(warnings, '');
    });
  }

  it('an empty name, for example from an unset variable, is treated as a missing name', () => {
    const file = `${web('configs: [c]')}\nconfigs: {c: {content: a, name: "\${NAME-}"}}`;
    assert.deepEqual(
      compile(file).configs.map(({ Name }) => Name),
      ['app_c'],
    );
  });

  it('the driver of an external volume is ignored with a warning', () => {
    const file = `${web('volumes: ["v:/v"]')}\nvolumes: {v: {external: true, driver: nfs}}`;
    assert.match(compile(file).warnings.join(), /volumes\.v\.driver: ignored: the volume is external/);
  });

  it('a fixed address is ignored with a warning', () => {
    const file = `${web('networks: {lan: {ipv4_address: 10.5.0.2}}')}\nnetworks: {lan: }`;
    assert.match(compile(file).warnings.join(), /ipv4_address: ignored: tasks have no fixed address/);
  });

  it('a later file’s env_file overrides an earlier file’s environment', () => {
    const files = { '/home/me/app/prod.env': 'DB=prod\nPORT=1\n' };
    const env = (...contents: string[]) =>
      compile(contents, files).services[0]!.TaskTemplate.ContainerSpec.Env;
    const later = 'services:\n  web:\n    env_file: ./prod.env\n    environment: {PORT: 2}\n';
    assert.deepEqual(env(web('environment: {DB: dev, A: 1}'), later), ['A=1', 'DB=prod', 'PORT=2']);
    const missing = 'services:\n  web:\n    env_file: ./none.env\n';
    assert.deepEqual(
      complaints(() => compile([web(), missing], files)),
      ['over1.yml:3: services.web.env_file[0]: file ./none.env not found (looked for none.env)'],
    );
  });
});

describe('compose: errors that suggest a fix', () => {
  const refused: [readonly string[], string][] = [
    [
      ['environment:', '  - MODE: prod'],
      'compose.yml:5: services.web.environment: write "- MODE=prod", or "MODE: prod" without the dash',
    ],
    [
      ['platform: linux/amd64'],
      'compose.yml:4: services.web.platform: is not supported in a stack: set deploy.placement.constraints, such as node.platform.arch == x86_64, or use `shoal compose up`',
    ],
  ];
  for (const [lines, message] of refused) {
    it(message, () =>
      assert.deepEqual(
        complaints(() => compile(web(...lines))),
        [message],
      ),
    );
  }

  it('refuses a directory where a file is expected', () => {
    const readFile = () => {
      throw new Error('EISDIR: illegal operation on a directory');
    };
    const service = `${web('env_file: conf')}\nconfigs: {c: {file: ./conf}}`;
    for (const texts of [[service], [service, 'services: {web: {tty: true}}']]) {
      const files = texts.map((content, index) => ({ path: `/app/${index}.yml`, content }));
      const messages = complaints(() => compileCompose({ files, environment: {}, readFile }, 'app'));
      assert.match(
        messages[0]!,
        /^\/app\/0\.yml:4: services\.web\.env_file\[0\]: file \/app\/conf can't be read: EISDIR/,
      );
    }
  });

  it('refuses include at the top level', () => {
    const [message] = complaints(() => compile(`${web()}\ninclude: [other.yml]`));
    assert.equal(
      message,
      'compose.yml:4: include: is not supported in a stack: name each file with -c, or use `shoal compose up`',
    );
  });

  it('refuses a network whose driver works only on a single engine', () => {
    const { refusals } = compile(`${web()}\nnetworks:\n  default: {driver: bridge}`);
    assert.deepEqual(
      refusals.map((one) => one.replace('/home/me/app/', '')),
      [
        'compose.yml:5: networks.default.driver: the networks of a stack have the driver overlay, not "bridge": leave driver out',
      ],
    );
  });

  it('refuses names that are too long or have invalid characters, and explains how full names are composed', () => {
    const key = 'configuration_of_the_reverse_proxy_of_the_shop_in_the_production';
    const file = `${web()}\n  a.b: {image: x}\nconfigs: {${key}: {content: a}, c: {content: a, name: ${key}x}}`;
    assert.deepEqual(
      complaints(() => compile(file)),
      [
        "compose.yml:4: services.a.b: the service's name app_a.b (the stack's name, _ and a.b) is not valid: use letters, digits, - and _, starting and ending with a letter or digit",
        `compose.yml:5: configs.${key}: the config's name app_${key} (the stack's name, _ and ${key}) has 68 characters, but the maximum is 64: shorten it, or set another name with name:`,
        `compose.yml:5: configs.c: the config's name ${key}x has 65 characters, but the maximum is 64: shorten it`,
      ],
    );
  });

  it('refuses a second YAML document', () => {
    const [message] = complaints(() => compile(`${web()}\n---\nservices: {}\n`));
    assert.match(message ?? '', /^compose\.yml:4: only one document is allowed/);
  });
});
