/**
 * Values for the flags of `service create` and `service update`. Usual values come from small sets, so that an update often changes a value that an
 * earlier command line set. Unusual values are boundary values, other spellings and mistakes.
 */

/** The values to try for a flag. A boolean flag is also given without a value. */
export interface FlagValues {
  readonly usual: readonly string[];
  readonly unusual: readonly string[];
  readonly isSwitch?: true;
}

const of = (usual: readonly string[], unusual: readonly string[] = []): FlagValues => ({ usual, unusual });
const switchValues: FlagValues = { isSwitch: true, usual: ['true', 'false'], unusual: ['1', 'F', 'yes', ''] };

const durations = of(
  ['10s', '1m30s', '500ms', '1h', '0s'],
  [
    '1.5h',
    '90s',
    '0',
    '.5s',
    '1.s',
    '2000us',
    '1000000ns',
    '3µs',
    '-5s',
    '+5s',
    '10',
    '5 s',
    '1d',
    '',
    '300000h',
  ],
);
const checkDurations = of(durations.usual, [...durations.unusual, '999us']);
const sizes = of(
  ['64m', '1g', '512MB', '134217728'],
  [
    '64M',
    '64MiB',
    '1.5g',
    '65536 k',
    '0',
    '4m',
    '4194303',
    '1b',
    '.5g',
    '5.g',
    '1e9',
    '-64m',
    '64x',
    '',
    '0x4000000',
    '64mi',
    '1_000_000_000',
  ],
);
const cpus = of(
  ['0.5', '2', '1.25'],
  ['.5', '1.', '5e-1', '1/2', '0', '0.001', '0.0001', '0.0000000001', '-1', '1,5', '', '0x1', '2 '],
);
const counts = of(
  ['1', '3', '10'],
  ['0', '-1', '+3', '3.5', '0x10', '010', '0b11', '1_000', '', ' 3', 'many', '18446744073709551615'],
);
const ratios = of(['0', '0.25', '1'], ['.5', '1e-1', '0.1', '1.01', '-0.1', 'NaN', 'Inf', '', '50%']);

function rollout(prefix: string, actions: readonly string[]): Record<string, FlagValues> {
  return {
    [`${prefix}-parallelism`]: counts,
    [`${prefix}-delay`]: durations,
    [`${prefix}-monitor`]: durations,
    [`${prefix}-failure-action`]: of(actions, ['Pause', 'stop', '']),
    [`${prefix}-max-failure-ratio`]: ratios,
    [`${prefix}-order`]: of(['start-first', 'stop-first'], ['START-FIRST', 'both', '']),
  };
}

const commands = of(
  ['sleep 100', 'sh -c "echo a  b"', "printf '%s' x"],
  [
    '',
    'echo a\\ b',
    "echo 'it'\\''s'",
    'echo "a',
    'echo a\\',
    'echo # no',
    'echo a#b',
    'echo "a\\nb"',
    ' run  it ',
  ],
);

/** The flags that both commands have. */
const shared: Readonly<Record<string, FlagValues>> = {
  ...rollout('update', ['pause', 'continue', 'rollback']),
  ...rollout('rollback', ['pause', 'continue']),
  'cap-add': of(['NET_ADMIN', 'SYS_TIME', 'CHOWN'], ['cap_net_admin', 'ALL', 'all', ' chown ', 'RESET']),
  'cap-drop': of(['NET_ADMIN', 'SYS_TIME', 'CHOWN'], ['cap_net_admin', 'ALL', 'all', ' chown ', 'RESET']),
  'endpoint-mode': of(['vip', 'dnsrr'], ['VIP', 'none', '']),
  entrypoint: commands,
  'health-cmd': of(['true', 'curl -f http://localhost/'], ['', '"a b"']),
  'health-interval': checkDurations,
  'health-retries': counts,
  'health-start-interval': checkDurations,
  'health-start-period': checkDurations,
  'health-timeout': checkDurations,
  hostname: of(['web', '{{.Node.Hostname}}'], ['']),
  init: switchValues,
  isolation: of(['default'], ['DEFAULT', 'hyperv', 'none', '']),
  'limit-cpu': cpus,
  'limit-memory': sizes,
  'limit-pids': counts,
  'log-driver': of(['json-file', 'syslog', 'none'], ['']),
  'log-opt': of(['max-size=1m', 'max-file=3', 'tag=a=b'], ['max-size', 'max-size=', '=1m', '']),
  'max-concurrent': counts,
  'no-healthcheck': switchValues,
  'oom-score-adj': of(['100', '-500'], ['1000', '1001', '-1000', '+5', '0x10', '', '1.5']),
  'read-only': switchValues,
  replicas: counts,
  'replicas-max-per-node': counts,
  'reserve-cpu': cpus,
  'reserve-memory': sizes,
  'restart-condition': of(['none', 'on-failure', 'any'], ['always', 'ANY', '']),
  'restart-delay': durations,
  'restart-max-attempts': counts,
  'restart-window': durations,
  'stop-grace-period': durations,
  'stop-signal': of(['SIGINT', 'TERM', '9'], ['']),
  tty: switchValues,
  user: of(['app', '1000:1000'], ['']),
  workdir: of(['/srv', '/'], ['', 'relative']),
};

const labels = of(['a=1', 'b=2', 'a=3', 'c=x=y'], ['a', 'a=', 'A=1', '=1', '', 'a b=1', ' a=1', 'a= 1']);
const keys = of(['a', 'b', 'c'], ['a=1', 'none', '', 'A']);
const texts = (usual: readonly string[], unusual: readonly string[] = []) => ({
  add: of(usual, unusual),
  remove: of(usual, ['none', '', ...unusual]),
});

/** The flags that may be repeated: `--NAME` of create, `--NAME-add` and `--NAME-rm` of update. */
const lists: Readonly<Record<string, { readonly add: FlagValues; readonly remove: FlagValues }>> = {
  config: {
    add: of(
      ['settings', 'source=settings,target=/etc/app.conf', 'source=rules,mode=0440,uid=1,gid=2'],
      [
        'rules',
        'src=rules',
        'settings,mode=0440',
        'source=settings,mode=288',
        'source=settings,mode=0x120',
        'source=settings,mode=440',
        'source=settings,mode=abc',
        'target=/x',
        'source=settings,none=1',
        'missing',
        '',
        'SOURCE=rules',
        'source=settings,"target=/a,b"',
        'source=settings,mode=0o440',
      ],
    ),
    remove: of(['settings', 'rules'], ['none', '']),
  },
  constraint: texts(
    ['node.role==worker', 'node.labels.disk==ssd', 'node.role!=manager'],
    ['node.role == worker', 'node.labels.disk=ssd', 'somewhere', ''],
  ),
  'container-label': { add: labels, remove: keys },
  dns: texts(
    ['10.0.0.1', '10.0.0.2', '::1'],
    [' 10.0.0.1 ', '0:0:0:0:0:0:0:1', '[::1]', '10.0.0', 'localhost', ''],
  ),
  'dns-option': texts(['ndots:1', 'rotate'], ['', 'a b']),
  'dns-search': texts(['example.com', 'test'], ['.', 'example.com.', ' test ', '10.0.0.1', '-a', '', 'a b']),
  env: {
    add: of(['A=1', 'B=2', 'A=3', 'C=x=y'], ['A', 'A=', 'FROM_HERE', '=1', '', 'A B=1', ' A=1']),
    remove: of(['A', 'B', 'C'], ['A=1', 'none', '']),
  },
  'generic-resource': {
    add: of(
      ['gpu=2', 'ssd=1', 'gpu=1'],
      ['gpu', 'gpu=', '=1', 'gpu=one', 'gpu=-1', 'gpu=1.5', 'gpu=1=2', ''],
    ),
    remove: of(['gpu', 'ssd'], ['none', 'gpu=2', '']),
  },
  group: texts(['staff', '100', 'audio'], ['']),
  host: texts(
    ['db:10.0.0.5', 'cache:10.0.0.6', 'db:10.0.0.7'],
    ['db=10.0.0.5', 'db:::1', 'db:[::1]', 'db:host-gateway', 'db', 'db:', ':10.0.0.5', 'db:here', ''],
  ),
  label: { add: labels, remove: keys },
  mount: {
    add: of(
      [
        'type=volume,source=data,target=/data',
        'type=bind,source=/srv,target=/srv,readonly',
        'type=tmpfs,target=/tmp,tmpfs-size=64m,tmpfs-mode=1770',
        'source=other,target=/data,volume-nocopy',
        'type=volume,source=v,target=/v,volume-driver=nfs,volume-opt=o=addr=1,volume-opt=type=nfs,volume-label=a=b',
      ],
      [
        'type=volume,source=data,target=/data/',
        'type=bind,source=/srv/,target=/srv',
        'type=bind,src=/srv,dst=/srv,bind-propagation=rslave',
        'type=bind,src=/srv,dst=/srv,bind-nonrecursive',
        'type=bind,src=/srv,dst=/srv,bind-recursive=disabled',
        'type=bind,src=/srv,dst=/srv,bind-recursive=enabled',
        'type=bind,src=/srv,dst=/srv,bind-recursive=writable',
        'type=bind,src=/srv,dst=/srv,ro,bind-recursive=writable',
        'type=bind,src=/srv,dst=/srv,ro,bind-recursive=readonly',
        'type=bind,src=/srv,dst=/srv,ro,bind-propagation=rprivate,bind-recursive=readonly',
        'TYPE=BIND,Source=/srv,Destination=/srv,RO=1',
        'type=volume,source=data,target=/data,ro=maybe',
        'type=volume,source=data,target=/data,readonly=',
        'type=volume,target=/anonymous',
        'type=volume,source=data',
        'type=bind,target=/srv',
        'type=bind,source=./here,target=/srv',
        'type=bind,source=here,target=/srv',
        'type=tmpfs,source=x,target=/tmp',
        'type=tmpfs,target=/tmp,tmpfs-size=0',
        'type=tmpfs,target=/tmp,tmpfs-mode=9',
        'type=tmpfs,target=/tmp,tmpfs-mode=01777',
        'type=tmpfs,target=/tmp,volume-nocopy',
        'type=volume,source=data,target=/data,volume-nocopy=false',
        'type=volume,source=data,target=/data,volume-subpath=a/b',
        'type=volume,source=data,target=/data,volume-label=a',
        'type=volume,source=data,target=/data,volume-opt=o',
        'type=volume,source=data,target=/data,consistency=cached',
        'type=volume,source=data,target=/data,consistency=none',
        'type=image,source=alpine:3,target=/image',
        'type=cluster,source=data,target=/data',
        'type=other,source=data,target=/data',
        'source=data,"target=/with,comma"',
        '"source=data,target=/data',
        'source=data, target=/data',
        'source=data,target=/data,',
        'source=data,target=/data,none=1',
        'data:/data',
        '',
      ],
    ),
    remove: of(['/data', '/srv', '/tmp'], ['/data/', '/none', 'data', '', '/srv//']),
  },
  network: {
    add: of(
      ['front', 'back', 'name=front,alias=web', 'name=back,alias=a,alias=b,driver-opt=x=y'],
      [
        'name=front',
        'alias=web',
        'name=front,ip=10.0.0.9',
        'NAME=front,ALIAS=Web',
        'missing',
        '',
        'name=front,none=1',
        'name=front, alias=web',
      ],
    ),
    remove: of(['front', 'back'], ['missing', '']),
  },
  'placement-pref': texts(
    ['spread=node.labels.zone', 'spread=node.labels.rack'],
    ['spread=', 'zone', 'binpack=x', '=x', 'SPREAD=node.labels.zone', ''],
  ),
  publish: {
    add: of(
      ['8080:80', '8443:443', 'mode=host,target=80,published=8081', '53:53/udp'],
      [
        '80',
        '8080:80/TCP',
        '8080-8082:80-82',
        '8080-8082:80',
        '0:80',
        '8080:',
        ':80',
        '127.0.0.1:8080:80',
        '0.0.0.0:8080:80',
        'target=80',
        'published=8080',
        'target=80,published=0',
        'target=80,published=70000',
        'Target=80,MODE=HOST',
        'target=80,protocol=icmp',
        'target=80,mode=none',
        'target=80,none=1',
        '80/icmp',
        '70000:80',
        '8080:0',
        '',
        'web:80',
        '8082-8080:80-82',
        'target=80, published=8080',
        '8080:80/',
        '080:80',
      ],
    ),
    remove: of(
      ['80', '443', '8080:80', 'mode=host,target=80'],
      ['53/udp', '80/tcp', '81', 'web', '', 'target=80,published=8081,mode=host', '80-82'],
    ),
  },
  secret: {
    add: of(
      ['key', 'source=key,target=app.key', 'source=token,mode=0400,uid=1,gid=2'],
      [
        'token',
        'src=token',
        'key,mode=0400',
        'source=key,mode=256',
        'source=key,mode=0x100',
        'source=key,mode=400',
        'source=key,mode=x',
        'target=x',
        'source=key,none=1',
        'missing',
        '',
        'source=key,target=',
      ],
    ),
    remove: of(['key', 'token'], ['none', '']),
  },
  sysctl: {
    add: of(
      ['net.core.somaxconn=1024', 'kernel.msgmax=1', 'net.core.somaxconn=1'],
      ['net.core.somaxconn', 'net.core.somaxconn=', '=1', '', 'vm.swappiness=1'],
    ),
    remove: of(['net.core.somaxconn', 'kernel.msgmax'], ['net.core.somaxconn=1024', 'none', '']),
  },
  ulimit: {
    add: of(
      ['nofile=1024:2048', 'nproc=512', 'nofile=100'],
      [
        'nofile=2048:1024',
        'core=-1',
        'core=0:-1',
        'core=-1:0',
        'nofile',
        'files=1',
        'nofile=a',
        'nofile=1:2:3',
        '',
        'nofile=-1:-1',
        'nofile=+5',
        'NOFILE=1',
      ],
    ),
    remove: of(['nofile', 'nproc'], ['nofile=1024', 'none', '']),
  },
};

const one = (name: string, values: FlagValues): [string, FlagValues] => [`--${name}`, values];
const sharedEntries = Object.entries(shared).map(([name, values]) => one(name, values));

/** The flags of `service create`; `files` is a folder with the env files one.env, two.env and bad.env. */
export function createFlags(files: string): ReadonlyMap<string, FlagValues> {
  const mode = of(['replicated', 'global', 'replicated-job', 'global-job'], ['Global', 'none', '']);
  const envFiles = of([`${files}/one.env`, `${files}/two.env`], [`${files}/bad.env`, `${files}/none.env`]);
  return new Map([
    ...sharedEntries,
    ...Object.entries(lists).map(([name, { add }]) => one(name, add)),
    one('mode', mode),
    one('env-file', envFiles),
    one('name', of(['web'], ['', 'a b', '-web', 'x'.repeat(64)])),
  ]);
}

/** The flags of `service update`. */
export const updateFlags: ReadonlyMap<string, FlagValues> = new Map([
  ...sharedEntries,
  ...Object.entries(lists).flatMap(([name, { add, remove }]) => [
    one(`${name}-add`, add),
    one(`${name}-rm`, remove),
  ]),
  one('image', of(['nginx:2', 'registry.test:5000/app'], ['', 'NGINX', 'a b'])),
  one('args', commands),
  one('force', switchValues),
]);

/** Flags that don't affect the spec, and flags that Shoal refuses by name. */
export const otherFlags = [
  '--detach',
  '--quiet',
  '--no-resolve-image',
  '--with-registry-auth',
  '--rollback',
  '--credential-spec',
];
