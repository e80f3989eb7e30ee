/**
 * The Compose project. The service `web` has the route, and passes each request on to a store. A store is a small
 * HTTP server in front of SQLite or PostgreSQL, with its data in /data.
 */
import { registryAddress } from '../images/registry.ts';
import type { Model, ServiceSettings, StoreKind } from './model.ts';

export const projectName = 'shop';
export const routeHost = 'shop.example.com';
export const webReplicas = 2;
/** The tags of each image in the registry. */
export const releases = [1, 2];

export const allStores: readonly StoreKind[] = [
  { name: 'db', image: 'registry', mount: 'named volume', isPostgres: true },
  { name: 'app', image: 'built', mount: './data in place', firstHost: 'h1' },
  { name: 'orders', image: 'built', mount: 'named volume' },
  { name: 'queue', image: 'registry', mount: 'image VOLUME' },
  { name: 'wiki', image: 'registry', mount: './data in place', firstHost: 'h2' },
  { name: 'search', image: 'built', mount: 'image VOLUME' },
  { name: 'mail', image: 'registry', mount: 'new ./data' },
  { name: 'uploads', image: 'built', mount: 'new ./data' },
  { name: 'media', image: 'registry', mount: 'absolute path', firstHost: 'h3' },
  { name: 'reports', image: 'built', mount: 'absolute path' },
];

/**
 * On shutdown, a store overwrites the end of the file `tail` with zeros. During a move, this happens between two rsync passes. rsync before 3.3.0 skips
 * such zeros when it writes sparse files in place.
 */
const serve = `#!/bin/sh
cd /data
[ ! -e stopped ] || [ "$(tail -c 8192 tail | tr -d '\\0' | wc -c)" = 0 ] || touch damaged
rm -f stopped
head -c 65536 /dev/zero | tr '\\0' x >tail
stop() {
  killall httpd
  [ -z "$PGDATA" ] || { kill -INT $server; wait $server; }
  dd if=/dev/zero of=tail bs=8192 seek=7 count=1 conv=notrunc && touch stopped
  exit 0
}
trap stop TERM INT
httpd -h /www
if [ -n "$PGDATA" ]; then chmod 755 .; docker-entrypoint.sh postgres & else sleep 1000000 & fi
server=$!
wait $server
`;

/** With a query string, this script adds that row and prints the number of rows. Otherwise it prints the store's state and all rows. */
const rows = `#!/bin/sh
sql() {
  set -- "create table if not exists rows (n bigint); $1"
  if [ -n "$PGDATA" ]; then psql -h 127.0.0.1 -qAtc "$1"; else sqlite3 -cmd '.timeout 5000' /data/rows.db "$1"; fi
}
printf 'Content-Type: text/plain\\r\\n\\r\\n'
if [ -n "$QUERY_STRING" ]; then
  sql "insert into rows values ($QUERY_STRING); select count(*) from rows" && echo done
else
  echo "release $(cat /release), setting $SETTING"
  if [ -e /data/damaged ]; then echo damaged; else echo intact; fi
  sql 'select n from rows' && echo done
fi
`;

const forward = `#!/bin/sh
printf 'Content-Type: text/plain\\r\\n\\r\\n'
exec timeout 20 wget -qO- "http://\${PATH_INFO#/}.store/cgi-bin/rows?$QUERY_STRING"
`;

/** The build context for the registry's images. The stores that the project builds use the same image as their base. */
export const storeImageFiles = {
  serve,
  rows,
  Dockerfile: `ARG BASE
FROM $BASE
COPY --chmod=755 serve /
COPY --chmod=755 rows /www/cgi-bin/
COPY release /
VOLUME /data
ENTRYPOINT ["/serve"]
`,
};

export function baseOf({ isPostgres }: StoreKind): 'postgres' | 'sqlite' {
  return isPostgres ? 'postgres' : 'sqlite';
}

/** The source of the store's bind mount. `home` contains the project's directory. */
export function directoryOf({ name, mount }: StoreKind, home: string): string {
  if (mount === 'absolute path') return `${home}/srv/${name}`;
  return name === 'app' ? './data' : `./${name}-data`;
}

const postgres = {
  healthcheck: {
    test: 'pg_isready -h 127.0.0.1',
    interval: '30s',
    start_period: '120s',
    start_interval: '500ms',
  },
  deploy: {
    labels: {
      'shoal.backup.dump': 'pg_dump --clean --if-exists',
      'shoal.backup.load': 'psql -h 127.0.0.1 -v ON_ERROR_STOP=1',
    },
  },
};

function serviceOf(store: StoreKind, { release, setting }: ServiceSettings, home: string): object {
  const { name, image, mount, isPostgres } = store;
  const source = mount === 'named volume' ? name : directoryOf(store, home);
  return {
    ...(image === 'built'
      ? { build: name }
      : { image: `${registryAddress}/${baseOf(store)}-store:${release}` }),
    restart: 'always',
    environment: { SETTING: String(setting), ...(isPostgres && { PGDATA: '/data/postgres' }) },
    // The alias stays when the service is renamed.
    networks: { default: { aliases: [`${name}.store`] } },
    volumes: mount === 'image VOLUME' ? [] : [`${source}:/data`],
    ...(isPostgres && postgres),
  };
}

export function projectFiles({ stores, settings }: Model, home: string): Record<string, string | object> {
  const web = {
    build: 'web',
    init: true,
    restart: 'always',
    deploy: { replicas: webReplicas, labels: { 'shoal.route': `${routeHost}=80` } },
  };
  const services = stores.map((one) => [
    settings[one.name]!.service,
    serviceOf(one, settings[one.name]!, home),
  ]);
  const volumes = stores.filter(({ mount }) => mount === 'named volume').map(({ name }) => [name, {}]);
  const contexts = stores
    .filter(({ image }) => image === 'built')
    .flatMap((store) => [
      [`${store.name}/Dockerfile`, `FROM ${baseOf(store)}-store:1\nCOPY release /\n`],
      [`${store.name}/release`, String(settings[store.name]!.release)],
    ]);
  return {
    'compose.yaml': {
      name: projectName,
      services: { web, ...Object.fromEntries(services) },
      volumes: Object.fromEntries(volumes),
    },
    'web/forward': forward,
    'web/Dockerfile':
      'FROM busybox:lab\nCOPY --chmod=755 forward /www/cgi-bin/\nCMD ["httpd", "-f", "-h", "/www"]\n',
    ...Object.fromEntries(contexts),
  };
}
