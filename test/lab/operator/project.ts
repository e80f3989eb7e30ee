/** The project, as a compose file and as commands of `shoal service`. The service `web` has the route, and each other service is a store. */
import { registryAddress } from '../images/registry.ts';
import { type Declaration, forms, type Place, projectName, refusedForms } from './forms.ts';
import type { Model, StoreKind } from './model.ts';
import { webImageFiles } from './store-image.ts';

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
  { name: 'ledger', image: 'registry', mount: 'long volume' },
  { name: 'archive', image: 'registry', mount: 'external volume', firstHost: 'h2' },
  { name: 'tenant', image: 'registry', mount: 'subpath', firstHost: 'h3' },
  { name: 'sessions', image: 'registry', mount: 'beside tmpfs' },
  { name: 'blog', image: 'registry', mount: 'beside a dump' },
  { name: 'jobs', image: 'registry', mount: 'anonymous volume' },
  { name: 'events', image: 'registry', mount: 'long anonymous volume' },
  { name: 'films', image: 'registry', mount: 'bind options' },
  { name: 'music', image: 'registry', mount: 'driver and bind options', firstHost: 'h2' },
  { name: 'notes', image: 'registry', mount: 'long bind' },
  { name: 'counter', image: 'registry', mount: 'single file', firstHost: 'h1' },
  { name: 'photos', image: 'registry', mount: 'options of a share' },
];

/** The directories of the lab that the project's paths begin with. */
export interface Roots {
  /** The user's home, which contains the project's directory. */
  readonly home: string;
  readonly shares: string;
}

export function baseOf({ isPostgres }: StoreKind): 'postgres' | 'sqlite' {
  return isPostgres ? 'postgres' : 'sqlite';
}

export function placeOf({ name }: StoreKind, { home, shares }: Roots): Place {
  return { name, path: `${home}/srv/${name}`, share: `${shares}/${name}` };
}

/** The directory on the hosts that a store with a path has its data in. A relative path stays below the project's first directory. */
export function directoryOf(store: StoreKind, roots: Roots): string {
  const { storage } = forms[store.mount];
  if (storage === 'relative path') return `${roots.home}/${projectName}/${store.name}-data`;
  return placeOf(store, roots)[storage === 'share' ? 'share' : 'path'];
}

const postgres = {
  healthcheck: {
    test: 'pg_isready -h 127.0.0.1',
    interval: '30s',
    start_period: '120s',
    start_interval: '500ms',
  },
  labels: {
    'shoal.backup.dump': 'pg_dump --clean --if-exists',
    'shoal.backup.load': 'psql -h 127.0.0.1 -v ON_ERROR_STOP=1',
  },
};

/** All that the project says about a store. */
function declarationOf(store: StoreKind, { settings }: Model, roots: Roots) {
  const { release, setting, refusedForm } = settings[store.name]!;
  const declare = refusedForm ? refusedForms[refusedForm] : forms[store.mount].declare;
  const form: Declaration = declare(placeOf(store, roots));
  return {
    ...form,
    image: `${registryAddress}/${baseOf(store)}-store:${release}`,
    environment: {
      SETTING: String(setting),
      ...form.environment,
      ...(store.isPostgres && { PGDATA: '/data/postgres' }),
    },
    labels: { ...form.labels, ...(store.isPostgres && postgres.labels) },
  };
}

function serviceOf(store: StoreKind, model: Model, roots: Roots): object {
  const { service, image, environment, labels } = declarationOf(store, model, roots);
  return {
    ...(store.image === 'built' ? { build: store.name } : { image }),
    restart: 'always',
    environment,
    // The alias stays when the service is renamed.
    networks: { default: { aliases: [`${store.name}.store`] } },
    deploy: { labels },
    ...(store.isPostgres && { healthcheck: postgres.healthcheck }),
    ...service,
  };
}

export function projectFiles(model: Model, roots: Roots): Record<string, string | object> {
  const { stores, settings, deployer } = model;
  const web = {
    ...(deployer === 'compose up' ? { build: 'web' } : { image: `${registryAddress}/web:1` }),
    init: true,
    restart: 'always',
    deploy: { replicas: webReplicas, labels: { 'shoal.route': `${routeHost}=80` } },
  };
  const services = stores.map((store) => [settings[store.name]!.service, serviceOf(store, model, roots)]);
  const volumes = stores.flatMap((store) => Object.entries(declarationOf(store, model, roots).volumes ?? {}));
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
    ...webImageFiles,
    ...Object.fromEntries(contexts),
  };
}

const network = `${projectName}_default`;
const create = 'shoal service create --detach --with-registry-auth';

function creation(store: StoreKind, model: Model, roots: Roots): string {
  const { flags, image, environment, labels } = declarationOf(store, model, roots);
  const { test, interval, start_period, start_interval } = postgres.healthcheck;
  const health = `--health-cmd '${test}' --health-interval ${interval} --health-start-period ${start_period} --health-start-interval ${start_interval}`;
  return [
    `${create} --name ${projectName}_${store.name} --network name=${network},alias=${store.name}.store`,
    ...Object.entries(environment).map(([name, value]) => `--env '${name}=${value}'`),
    ...Object.entries(labels).map(([name, value]) => `--label '${name}=${value}'`),
    ...(store.isPostgres ? [health] : []),
    flags,
    image,
  ].join(' ');
}

function update(store: StoreKind, model: Model, roots: Roots): string {
  const { flags, image, environment } = declarationOf(store, model, roots);
  const isMountChanged = model.settings[store.name]!.refusedForm !== undefined;
  const change = isMountChanged ? flags : `--image ${image} --env-add SETTING=${environment.SETTING}`;
  return `shoal service update --detach --with-registry-auth ${change} ${projectName}_${store.name}`;
}

/** The command line that turns the services of `before` into those of `after`, without a compose file. */
export function serviceCommands(before: Model, after: Model, roots: Roots): string {
  const changed = after.stores.filter(({ name }) => before.settings[name] !== after.settings[name]);
  if (before.isUp) return changed.map((store) => update(store, after, roots)).join(' && ');
  return [
    `{ shoal network inspect ${network} >/dev/null 2>&1 || shoal network create -d overlay ${network}; }`,
    `${create} --name ${projectName}_web --network ${network} --init --replicas ${webReplicas} --route ${routeHost}=80 ${registryAddress}/web:1`,
    ...after.stores.map((store) => creation(store, after, roots)),
  ].join(' && ');
}
