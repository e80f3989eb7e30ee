/** Compose projects with real programs, and what to check in them. */
// biome-ignore-all lint/suspicious/noTemplateCurlyInString: these are variables of compose files

export interface LabProject {
  readonly files: Readonly<Record<string, string | object>>;
  /** The flags that precede the Compose subcommand. */
  readonly flags?: readonly string[];
  /** Each probe names a service, a shell script to run in its container, and the output that Docker Compose gives. */
  readonly probes: readonly (readonly [service: string, script: string, output: RegExp])[];
  /** Published ports, each with the places from which it is reachable. */
  readonly ports?: Readonly<Record<number, string>>;
}

export const idle = { image: 'busybox:lab', init: true, command: 'sleep 1000000' };
/** Prints only the projects' own variables, which start with APP_, because engines add other variables. */
const environment = "env -0 | sort -z | tr '\\0\\n' '\\n|' | grep ^APP_";
const reaches = (port: number, ...names: string[]) =>
  `for name in ${names.join(' ')}; do nc -w 2 $name ${port} -e true 2>/dev/null && echo $name; done; true`;
const after = (service: string, condition: string) => ({ [service]: { condition: `service_${condition}` } });

const shop: LabProject = {
  files: {
    '.env': 'PASSWORD=\'pa$$ "word" #1\'\n',
    'compose.yaml': {
      services: {
        db: {
          image: 'postgres:lab',
          container_name: 'shop-postgres',
          restart: 'always',
          environment: { APP_PASSWORD: '${PASSWORD:-changeme}', APP_FORMAT: '{{.Name}} $$HOME' },
          ports: ['127.0.0.1:5432:5432'],
          volumes: ['data:/var/lib/postgresql/data'],
          healthcheck: {
            test: 'pg_isready -h db',
            interval: '10s',
            start_period: '60s',
            start_interval: '500ms',
          },
        },
        migrate: {
          image: 'postgres:lab',
          command:
            'psql -h shop-postgres -c "create table if not exists runs (n int); insert into runs values (1)"',
          depends_on: after('db', 'healthy'),
        },
        app: { ...idle, depends_on: after('migrate', 'completed_successfully') },
      },
      volumes: { data: {} },
    },
  },
  probes: [
    [
      'db',
      `${environment}; psql -Atc 'select count(*) from runs'`,
      /{{.Name}} \$HOME\n.*pa\$\$ "word" #1\n2\n$/,
    ],
    ['app', reaches(5432, 'db', 'shop-postgres', 'shop-db-1'), /^db\nshop-postgres\n$/],
  ],
  ports: { 5432: 'loopback' },
};

const site: LabProject = {
  files: {
    'nginx.conf': 'server { listen 80; root /srv/html; }\n',
    'html/index.html': 'home $1\n',
    'html/docs/a.txt': 'a\n',
    'compose.yaml': {
      services: {
        'web.site': {
          image: 'nginx:lab',
          volumes: ['./nginx.conf:/etc/nginx/conf.d/default.conf', './html:/srv/html:ro'],
        },
        visitor: { ...idle, links: ['web.site:www'] },
      },
    },
    'compose.override.yaml': { services: { 'web.site': { ports: ['8080:80'] } } },
  },
  probes: [
    [
      'web.site',
      'find /srv/html -type f | sort | xargs stat -c "%n %a %s"',
      /a.txt 644 2\n.*index.html 644 8/,
    ],
    ['visitor', 'wget -qO- www web.site/docs/a.txt site-web.site-1', /^home \$1\na\nhome \$1\n$/],
  ],
  ports: { 8080: 'loopback lan' },
};

const count = (key: string, status: number) => ({
  image: 'redis:lab',
  command: `sh -c "redis-cli -h redis incr ${key}; exit ${status}"`,
  depends_on: after('redis', 'healthy'),
});

const queue: LabProject = {
  files: {
    '.env': 'TOKEN="two\\nlines"\n',
    'key.txt': 'key\n',
    'compose.yaml': {
      services: {
        redis: {
          image: 'redis:lab',
          volumes: ['/data'],
          healthcheck: { test: 'redis-cli ping', interval: '3s' },
        },
        once: count('once', 0),
        crash: count('crash', 1),
        worker: {
          ...idle,
          scale: 2,
          group_add: ['44'],
          ulimits: { nofile: 512 },
          secrets: ['key', { source: 'token', target: 'api-token' }],
          configs: ['settings'],
        },
      },
      secrets: { key: { file: 'key.txt' }, token: { environment: 'TOKEN' } },
      configs: { settings: { content: 'price=$$5\n' } },
    },
  },
  probes: [
    [
      'worker',
      'cat /run/secrets/key /run/secrets/api-token /settings; id -G; ulimit -n',
      /^key\ntwo\nlinesprice=\$5\n0 44\n512\n$/,
    ],
    ['redis', 'redis-cli mget once crash', /^2\n2\n$/],
  ],
};

const zones: LabProject = {
  files: {
    'compose.yaml': {
      services: {
        proxy: { ...idle, networks: ['front'] },
        api: { image: 'nginx:lab', networks: { front: { aliases: ['api.internal'] }, back: {} } },
        store: { image: 'nginx:lab', networks: ['back'], ports: ['8081:80'] },
        sealed: { ...idle, network_mode: 'none' },
        monitor: { ...idle, network_mode: 'host' },
        legacy: { ...idle, network_mode: 'bridge' },
      },
      networks: { front: { driver: 'bridge' }, back: { internal: true } },
    },
  },
  probes: [
    ['proxy', reaches(80, 'api', 'api.internal', 'store'), /^api\napi.internal\n$/],
    ['store', `${reaches(80, 'api')}; ${reaches(53, '10.77.0.1')}`, /^api\n$/],
    ['sealed', 'ls /sys/class/net', /^lo\n$/],
    ['monitor', 'ls /sys/class/net | grep docker0', /^docker0\n$/],
    ['legacy', `${reaches(80, 'api')}; ${reaches(53, '10.77.0.1')}`, /^10.77.0.1\n$/],
  ],
  ports: { 8081: '' },
};

const parts: LabProject = {
  flags: ['--profile', 'tools', '--env-file', 'production.env'],
  files: {
    'production.env': 'STAGE=production\n',
    'tool.env': 'APP_QUOTED="a b" # comment\nexport APP_STAGE=${STAGE}\n',
    'base.yaml': { services: { base: { ...idle, user: '65534', working_dir: '/tmp' } } },
    'cache/compose.yaml': { services: { cache: { image: 'redis:lab', hostname: 'cache-host' } } },
    'compose.yaml': {
      include: ['cache/compose.yaml'],
      services: {
        tool: { extends: { file: 'base.yaml', service: 'base' }, profiles: ['tools'], env_file: 'tool.env' },
        debug: { ...idle, profiles: ['debug'] },
        terminal: { ...idle, tty: true, command: 'sh -c "echo one; echo two; sleep 1000000"' },
      },
    },
  },
  probes: [
    [
      'tool',
      `${environment}; id -u; pwd; ${reaches(6379, 'cache', 'cache-host')}`,
      /^APP_QUOTED=a b\nAPP_STAGE=production\n65534\n\/tmp\ncache\ncache-host\n$/,
    ],
  ],
};

const addressesOf = (name: string) => `nslookup -type=a ${name}. | sed -n 's/^Address: //p'`;

/** The broker listens only on its own name, as Kafka does. Each worker serves its own address. */
const peers: LabProject = {
  files: {
    'compose.yaml': {
      services: {
        broker: {
          ...idle,
          command: ['sh', '-c', `httpd -f -p $$(${addressesOf('broker')}):9092`],
          ports: ['9092:9092'],
        },
        worker: {
          ...idle,
          command: 'sh -c "hostname -i >index.html; exec httpd -f"',
          scale: 2,
          ports: ['8090-8091:80'],
          deploy: { endpoint_mode: 'dnsrr' },
        },
        replica: { ...idle, scale: 2 },
      },
    },
  },
  probes: [
    ['replica', `${reaches(9092, 'broker')}; ${addressesOf('replica')} | wc -l`, /^broker\n2\n$/],
    ['replica', `${addressesOf('replica')} | grep -cxF $(hostname -i)`, /^1\n$/],
    [
      'broker',
      `for one in $(${addressesOf('worker')}); do wget -qO- $one | grep -cxF $one; done`,
      /^1\n1\n$/,
    ],
  ],
  ports: { 8090: 'loopback lan', 9092: 'loopback lan' },
};

export const projects = { shop, site, queue, zones, parts, peers };
