// biome-ignore-all lint/suspicious/noTemplateCurlyInString: variables of compose files, not of this one
/** Generated services, with every key that `docker stack deploy` knows. */
import * as fc from 'fast-check';
import { assignments, deploySection, ports } from './deploy-section.ts';
import { boolean, dictionary, duration, map, number, pick, some, text, words } from './scalars.ts';
import type { Node } from './yaml-text.ts';

const texts = fc.uniqueArray(text, { maxLength: 3 });
const textOrTexts = (...values: string[]) =>
  fc.oneof(pick(...values), fc.uniqueArray(pick(...values), { maxLength: 3 }));

/** A command as one string or as a list of arguments. */
const command = fc.oneof(
  text,
  pick(
    'sh -c "echo $$HOME; exit 1"',
    "run --name='a b' c\\ d # e",
    'a "b\'c" \'d"e\'',
    '>-\n  run\n  --all',
    '"a\\\\\\nb"',
  ),
  texts,
);

const mode = pick('0440', '0o400', '256', '0x1ff', '0777');

/** Generates references to secrets or configs. `key` and `outside` are the names defined at the top level. */
const references = (...names: string[]): fc.Arbitrary<Node> =>
  fc.uniqueArray(
    fc.oneof(
      pick(...names),
      map(
        { source: pick(...names) },
        {
          target: pick('/run/a', 'b', '"c d"'),
          uid: pick("'103'", '"0"', '"${NUMBER}"'),
          gid: pick("'103'", '"0"'),
          mode,
        },
      ),
    ),
    { maxLength: 2, selector: (use) => (typeof use === 'string' ? use : (use as { source: string }).source) },
  );

/** Volumes in the short syntax, each with a different target. */
const shortVolume = words(
  '/anonymous data:/data data:/ro:ro logs:/logs:nocopy /srv:/srv ./here:/here:rw ~/me:/me ../up:/up:rshared',
  'outside:/outside "/a:/c:ro,rslave" /srv:/srv2:z data:/d:Z,ro /x:/cached:cached ${HOME}/y:/y data:/slash/ .:/app',
  '"~:/home" /var/run/docker.sock:/var/run/docker.sock',
);

const readOnly = { read_only: boolean, consistency: pick('cached', 'consistent') };
const longVolume = fc.oneof(
  map(
    { type: pick('volume'), source: pick('data', 'logs', 'outside'), target: pick('/v', '/w') },
    { ...readOnly, volume: some({ nocopy: boolean }) },
  ),
  map(
    { type: pick('bind'), source: pick('/srv', './x', '~/x', '${HOME}'), target: pick('/b') },
    { ...readOnly, bind: some({ propagation: pick('rprivate', 'shared') }) },
  ),
  map(
    { type: pick('tmpfs'), target: pick('/t') },
    { read_only: boolean, tmpfs: some({ size: pick('1000000', '0', '0x100000') }) },
  ),
);

const network = fc.oneof(
  pick('', 'null'),
  some({
    aliases: fc.uniqueArray(pick('one', 'two', '"3"'), { maxLength: 2 }),
    driver_opts: dictionary(pick('a.b', 'c'), fc.oneof(text, number)),
    ipv4_address: pick('10.1.0.5'),
  }),
);

const networks = fc.oneof(
  fc.uniqueArray(pick('front', 'back', 'outside', 'default'), { maxLength: 3 }),
  dictionary(pick('front', 'back', 'outside', 'default'), network),
);

const healthcheck = fc.oneof(
  fc.constant({ disable: 'true' }),
  some({
    test: fc.oneof(
      text,
      pick('["CMD", "curl", "-f"]', '[CMD-SHELL, exit 0]', '["NONE"]'),
      fc.constant(['CMD', 'echo', '"a b"']),
    ),
    interval: duration,
    timeout: duration,
    start_period: duration,
    start_interval: duration,
    retries: pick('3', '0', '${NUMBER}', '0x4'),
    disable: pick('false'),
  }),
);

const capabilities = fc.uniqueArray(pick('NET_ADMIN', 'net_raw', 'CAP_CHOWN', 'ALL', 'sys_admin', 'chown'), {
  maxLength: 3,
});

const limit = pick('1024', '-1', '0', '65535', '0x400');

/** All keys of a service except the image. The first file doesn't refer to `added`, which only the second file defines. */
const keys: Record<string, fc.Arbitrary<Node>> = {
  build: fc.oneof(pick('.'), fc.constant({ context: '.', args: { A: '1' } })),
  cap_add: capabilities,
  cap_drop: capabilities,
  cgroup_parent: text,
  cgroupns_mode: pick('private'),
  command,
  configs: references('motd', 'page', 'outside'),
  container_name: pick('name'),
  deploy: fc.oneof({ weight: 5, arbitrary: deploySection }, { weight: 1, arbitrary: pick('', 'null') }),
  dns: textOrTexts('10.0.0.2', '"8.8.8.8"', '1.1.1.1'),
  dns_search: textOrTexts('example.com', 'a.example', '.'),
  domainname: text,
  entrypoint: command,
  env_file: textOrTexts('a.env', './b.env'),
  environment: assignments(fc.oneof(text, number, pick('', 'null'))),
  expose: fc.uniqueArray(pick('80', '"81"', '"82-83"'), { maxLength: 2 }),
  external_links: fc.constant(['redis']),
  extra_hosts: fc.oneof(
    fc.uniqueArray(pick('"a:10.0.0.1"', 'b:10.0.0.2', 'c=10.0.0.3', '"d:[::1]"', '"e:::1"', 'f=::1'), {
      maxLength: 3,
    }),
    dictionary(pick('a', 'b.c'), pick('10.0.0.1', '"::1"', "'[::2]'")),
  ),
  healthcheck,
  hostname: pick('host', '"{{.Node.Hostname}}"', '${TAG}'),
  init: pick('true', 'false'),
  isolation: pick('default'),
  labels: assignments(),
  links: fc.constant(['web']),
  logging: some({
    driver: pick('json-file', 'syslog', '"none"'),
    options: dictionary(pick('max-size', 'tag', 'max-file'), fc.oneof(text, number, pick('', '10m'))),
  }),
  mac_address: text,
  network_mode: pick('host'),
  networks,
  oom_score_adj: pick('0', '-500', '1000', '0x10'),
  ports,
  read_only: boolean,
  restart: pick('always', '"no"', 'unless-stopped', 'on-failure', 'on-failure:5', 'no'),
  secrets: references('key', 'token', 'outside'),
  stdin_open: boolean,
  stop_grace_period: duration,
  stop_signal: pick('SIGUSR1', '"9"', 'TERM'),
  sysctls: fc.oneof(
    dictionary(pick('net.core.somaxconn', 'net.ipv4.x'), number),
    fc.uniqueArray(pick('net.core.somaxconn=1024', '"net.ipv4.x=0 1"'), { maxLength: 2 }),
  ),
  tty: boolean,
  ulimits: dictionary(pick('nofile', 'nproc', 'memlock'), fc.oneof(limit, map({ soft: limit, hard: limit }))),
  user: pick('root', '"1000:1000"', '"0"', '${TAG}'),
  userns_mode: pick('host'),
  volumes: fc.uniqueArray(fc.oneof(shortVolume, longVolume), {
    maxLength: 3,
    selector: (volume) => (typeof volume === 'string' ? volume : (volume as { target: string }).target),
  }),
  working_dir: text,
  'x-note': fc.oneof(text, number),
};

const image = pick(
  'nginx',
  'nginx:${TAG}',
  '"registry.example:5000/a/b:1.2-alpine"',
  'redis:${UNSET:-7}',
  'a@sha256:'.concat('0'.repeat(64)),
);

/** Picks a few keys, so that a service stays readable. Shrinking a failure tries fewer keys first. */
const someKeys = fc
  .record(
    Object.fromEntries(
      Object.entries(keys).map(([name, value]) => [
        name,
        fc.oneof({ withCrossShrink: true }, { weight: 4, arbitrary: fc.constant(undefined) }, value),
      ]),
    ),
    { noNullPrototype: true },
  )
  .map((all) => Object.fromEntries(Object.entries(all).filter(([, value]) => value !== undefined)) as Node);

const whole = map({ image });

/** Generates a service. With `isWhole` the service has an image, as the first file requires. Later files may override only some keys. */
export function service(isWhole: boolean): fc.Arbitrary<Node> {
  const first = isWhole ? whole : fc.oneof(fc.constant<Node>({}), whole);
  const merged = pick<Node>({}, {}, {}, { '<<': '*common' });
  return fc.tuple(first, merged, someKeys).map((parts) => Object.assign({}, ...parts) as Node);
}
