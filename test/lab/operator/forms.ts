/** The ways to declare data, in a compose file and with the flags of `service create`. A store keeps its rows in one of these forms. */

export const projectName = 'shop';

/** What the names and paths in a declaration are made from. */
export interface Place {
  /** The store's name. */
  readonly name: string;
  /** An absolute path for the store. Each host has its own files there. */
  readonly path: string;
  /** A directory that all hosts share. */
  readonly share: string;
}

export interface Declaration {
  /** Keys of the service in a compose file. */
  readonly service: { readonly volumes?: readonly (string | object)[]; readonly [key: string]: unknown };
  /** The file's top-level volumes. */
  readonly volumes?: Readonly<Record<string, object | null>>;
  /** The same for `service create`, if its flags can say it. */
  readonly flags?: string;
  readonly environment?: Readonly<Record<string, string>>;
  readonly labels?: Readonly<Record<string, string>>;
}

/** Where the data is expected. A `relative path` is a host path, unless `compose up` finds no data there and makes a volume. */
export type Storage =
  'volume' | 'external volume' | 'anonymous volume' | 'relative path' | 'host path' | 'host file' | 'share';

interface Form {
  readonly storage: Storage;
  declare(place: Place): Declaration;
}

export const subdirectory = 'inner';

/** The name of a volume that a store mounts besides the volume with its rows. */
export function secondVolumeOf(name: string): string {
  return `${projectName}_${name}-second`;
}

const bindOptions = (device: string) => ({ type: 'none', o: 'bind', device });
const bindFlags = (device: string) => `volume-opt=type=none,volume-opt=o=bind,volume-opt=device=${device}`;
const namedFlags = (name: string) => `--mount source=${projectName}_${name},target=/data`;
const relativePath = ({ name }: Place) => ({ service: { volumes: [`./${name}-data:/data`] } });

export const forms = {
  'named volume': {
    storage: 'volume',
    declare: ({ name }) => ({
      service: { volumes: [`${name}:/data`] },
      volumes: { [name]: null },
      flags: namedFlags(name),
    }),
  },
  'long volume': {
    storage: 'volume',
    declare: ({ name }) => ({
      service: {
        volumes: [
          { type: 'volume', source: name, target: '/data', volume: { nocopy: true } },
          { type: 'volume', source: name, target: '/view', read_only: true, consistency: 'cached' },
        ],
      },
      volumes: { [name]: { name: `own-${name}`, driver: 'local', labels: { team: 'sales' } } },
      flags: `--mount source=own-${name},target=/data,volume-driver=local,volume-nocopy,volume-label=team=sales --mount source=own-${name},target=/view,readonly`,
    }),
  },
  'external volume': {
    storage: 'external volume',
    declare: ({ name }) => ({
      service: { volumes: [`${name}:/data:rw`] },
      volumes: { [name]: { external: true } },
      flags: `--mount source=${name},target=/data`,
    }),
  },
  subpath: {
    storage: 'external volume',
    declare: ({ name }) => ({
      service: {
        volumes: [{ type: 'volume', source: 'parts', target: '/data', volume: { subpath: subdirectory } }],
      },
      volumes: { parts: { external: { name } } },
      flags: `--mount source=${name},target=/data,volume-subpath=${subdirectory}`,
    }),
  },
  'beside tmpfs': {
    storage: 'volume',
    declare: ({ name }) => ({
      service: {
        volumes: [
          `${name}:/data`,
          `${name}-second:/ram`,
          { type: 'tmpfs', target: '/cache', tmpfs: { size: 1_000_000, mode: 0o700 } },
        ],
        tmpfs: ['/scratch'],
      },
      volumes: { [name]: {}, [`${name}-second`]: { driver_opts: { type: 'tmpfs', device: 'tmpfs' } } },
      flags: [
        namedFlags(name),
        `--mount source=${secondVolumeOf(name)},target=/ram,volume-opt=type=tmpfs,volume-opt=device=tmpfs`,
        '--mount type=tmpfs,target=/cache --mount type=tmpfs,target=/scratch',
      ].join(' '),
      environment: { IN_MEMORY: '/ram /cache /scratch' },
    }),
  },
  // The database is the second volume, and /data stands for its uploads. Each row is written to both.
  'beside a dump': {
    storage: 'volume',
    declare: ({ name }) => ({
      service: { volumes: [`${name}:/data`, `${name}-second:/db`] },
      volumes: { [name]: {}, [`${name}-second`]: {} },
      flags: `${namedFlags(name)} --mount source=${secondVolumeOf(name)},target=/db`,
      environment: { COPY: '/db/rows' },
      labels: { 'shoal.backup.dump': 'cat /db/rows | sort', 'shoal.backup.load': 'cat >/db/rows' },
    }),
  },
  'image VOLUME': { storage: 'anonymous volume', declare: () => ({ service: {}, flags: '' }) },
  'anonymous volume': {
    storage: 'anonymous volume',
    declare: () => ({ service: { volumes: ['/data'] }, flags: '--mount target=/data' }),
  },
  'long anonymous volume': {
    storage: 'anonymous volume',
    declare: () => ({
      service: { volumes: [{ type: 'volume', target: '/data', volume: { nocopy: true } }] },
    }),
  },
  'bind options': {
    storage: 'host path',
    declare: ({ name, path }) => ({
      service: { volumes: [`${name}:/data`] },
      volumes: { [name]: { driver_opts: bindOptions(path) } },
      flags: `${namedFlags(name)},${bindFlags(path)}`,
    }),
  },
  'driver and bind options': {
    storage: 'host path',
    declare: ({ name, path }) => ({
      service: { volumes: [`${name}:/data`] },
      volumes: { [name]: { driver: 'local', driver_opts: bindOptions(path) } },
      flags: `${namedFlags(name)},volume-driver=local,${bindFlags(path)}`,
    }),
  },
  './data in place': { storage: 'relative path', declare: relativePath },
  'new ./data': { storage: 'relative path', declare: relativePath },
  'absolute path': {
    storage: 'host path',
    declare: ({ path }) => ({
      service: { volumes: [`${path}:/data`] },
      flags: `--mount type=bind,source=${path},target=/data`,
    }),
  },
  'long bind': {
    storage: 'host path',
    declare({ name, path }) {
      const bind = { create_host_path: true, propagation: 'rprivate', recursive: 'disabled', selinux: 'z' };
      return {
        service: { volumes: [{ type: 'bind', source: `~/srv/${name}`, target: '/data', bind }] },
        flags: `--mount type=bind,source=${path},target=/data,bind-propagation=rprivate,bind-recursive=disabled`,
      };
    },
  },
  // The tmpfs hides the image's VOLUME, so that the file is the store's only data.
  'single file': {
    storage: 'host file',
    declare: ({ path }) => ({
      service: { volumes: [`${path}/rows:/rows`], tmpfs: ['/data'] },
      flags: `--mount type=bind,source=${path}/rows,target=/rows --mount type=tmpfs,target=/data`,
      environment: { FILE: '/rows' },
    }),
  },
  // The lab has no network file system, so a label says that the nodes share the directory.
  'options of a share': {
    storage: 'share',
    declare: ({ name, share }) => ({
      service: { volumes: [`${name}:/data`] },
      volumes: { [name]: { driver_opts: bindOptions(share) } },
      flags: `${namedFlags(name)},${bindFlags(share)}`,
      labels: { 'shoal.volume.sticky': 'false', 'shoal.backup.exclude': '/data' },
    }),
  },
} satisfies Record<string, Form>;

export type FormName = keyof typeof forms;

const mountedAlso = (name: string, mount: object) => ({
  service: { volumes: [`${name}:/data`, { target: '/more', ...mount }] },
  volumes: { [name]: null },
});

/** Declarations that a deploy must refuse in place of a `named volume` that has data. `flags` are those of `service update`. */
export const refusedForms = {
  'other options': ({ name, share }) => ({
    service: { volumes: [`${name}:/data`] },
    volumes: { [name]: { driver_opts: bindOptions(share) } },
    flags: `--mount-add source=${projectName}_${name},target=/data,${bindFlags(share)}`,
  }),
  volumes_from: () => ({ service: { volumes_from: ['web'] } }),
  cluster: ({ name }) => mountedAlso(name, { type: 'cluster', source: name }),
  npipe: ({ name }) => mountedAlso(name, { type: 'npipe', source: '//./pipe/engine' }),
  image: ({ name }) => mountedAlso(name, { type: 'image', source: 'busybox:lab', image: { subpath: 'bin' } }),
  'labels of a mount': ({ name }) =>
    mountedAlso(name, { type: 'volume', source: name, volume: { labels: { team: 'sales' } } }),
} satisfies Record<string, (place: Place) => Declaration>;

export type RefusedFormName = keyof typeof refusedForms;
