/** A pure model of the expected state after a sequence of operations. It records where each store's data is, and which client writes the data contains. */

import { type FormName, forms, type RefusedFormName, type Storage, secondVolumeOf } from './forms.ts';

export const deployers = ['compose up', 'stack deploy', 'service create'] as const;
export type Deployer = (typeof deployers)[number];
export const images = ['registry', 'built'] as const;
export const hostNames = ['h1', 'h2', 'h3'] as const;

/** A store is a service that keeps database rows in one mount. */
export interface StoreKind {
  readonly name: string;
  readonly image: (typeof images)[number];
  readonly mount: FormName;
  /** Whether the store uses PostgreSQL instead of SQLite. */
  readonly isPostgres?: true;
  /** The host that has the store's directory, file or external volume before the first deploy. */
  readonly firstHost?: string;
}

/** One row that the client has sent. The time of sending is the row's value. */
export interface Write {
  readonly sentMs: number;
  /** The store's acknowledgement of the write, if any. `rows` is the store's row count at that moment. */
  readonly answer?: { readonly atMs: number; readonly rows: number };
}

export interface Interval {
  readonly fromMs: number;
  readonly toMs: number;
}

/** The periods in which a store's data was written. If a period `isCertain`, its acknowledged writes must be present. Otherwise they may be present. */
export type Contents = readonly (Interval & { readonly isCertain: boolean })[];

export interface Snapshot {
  readonly id: string;
  readonly volume: string;
  readonly contents: Contents;
}

export interface Store extends StoreKind {
  readonly storage: Storage;
  /** The state of the store's data. `lost` means that the data's node was removed from the cluster. */
  readonly data: 'absent' | 'present' | 'lost';
  /** The host with the data; undefined while the cluster may choose the host. */
  readonly host: string | undefined;
  /** The volume's name, as last shown by `volume ls`. */
  readonly volume?: string;
  readonly contents: Contents;
  /** The store's snapshots, newest first. */
  readonly snapshots: readonly Snapshot[];
  /** Whether the volume was removed or assigned since its last restore. If so, the next restore must specify a snapshot. */
  readonly hasStartedAgain?: boolean;
  readonly archive?: Contents;
  /** The hosts that still have outdated data, because the store got new data on another host. */
  readonly outdatedOn?: readonly string[];
}

/** What the compose file says about a store. */
export interface ServiceSettings {
  readonly service: string;
  readonly release: number;
  readonly setting: number;
  /** Replaces the store's mounts, in a deploy that must be refused. */
  readonly refusedForm?: RefusedFormName;
}

export type Settings = Readonly<Record<string, ServiceSettings>>;

export interface Model {
  readonly deployer: Deployer;
  readonly stores: readonly Store[];
  readonly settings: Settings;
  /** The project's directory on the workstation. */
  readonly folder: string;
  readonly isUp: boolean;
  /** Whether the project is down because `up` was refused while a host is off. */
  readonly isUpRefused?: boolean;
  /** The last deployments with different settings, newest first. */
  readonly deployments: readonly { readonly number: string; readonly settings: Settings }[];
  readonly off?: string | undefined;
  readonly drained?: string | undefined;
}

function storageOf({ mount, firstHost }: StoreKind, deployer: Deployer): Storage {
  const { storage } = forms[mount];
  return storage === 'relative path' && (firstHost || deployer !== 'compose up') ? 'host path' : storage;
}

export function firstModel(kinds: readonly StoreKind[], deployer: Deployer): Model {
  return {
    deployer,
    stores: kinds.map((kind) => ({
      ...kind,
      storage: storageOf(kind, deployer),
      data: 'absent',
      host: kind.firstHost,
      contents: from(0),
      snapshots: [],
    })),
    settings: Object.fromEntries(kinds.map(({ name }) => [name, { service: name, release: 1, setting: 1 }])),
    folder: 'shop',
    isUp: false,
    deployments: [],
  };
}

export function storeNamed({ stores }: Model, name: string): Store {
  return stores.find((store) => store.name === name)!;
}

export function isHostDirectory({ storage }: Store): boolean {
  return storage === 'host path' || storage === 'host file';
}

/** The names of the volumes with the store's rows. */
export function volumesOf({ name, mount, volume }: Store): string[] {
  if (volume === undefined) return [];
  return mount === 'beside a dump' ? [volume, secondVolumeOf(name)] : [volume];
}

export function liveHosts({ off }: Model): string[] {
  return hostNames.filter((host) => host !== off);
}

export function usableHosts(model: Model): string[] {
  return liveHosts(model).filter((host) => host !== model.drained);
}

export function storesOn({ stores }: Model, host: string | undefined): Store[] {
  return stores.filter((store) => store.data === 'present' && host !== undefined && store.host === host);
}

/** Whether the node with the store's data is up. */
export function isReachable({ off }: Model, { data, host }: Store): boolean {
  return data === 'present' && (host === undefined || host !== off);
}

export function runs(model: Model, store: Store): boolean {
  return (
    model.isUp && isReachable(model, store) && (store.host === undefined || store.host !== model.drained)
  );
}

/** Whether all nodes are up and all services of the project run. */
export function isHealthy(model: Model): boolean {
  const isWell = (store: Store) => (model.isUp ? runs(model, store) : store.data !== 'lost');
  return model.off === undefined && model.stores.every(isWell);
}

export function withStores(
  model: Model,
  stores: readonly Store[],
  change: (store: Store) => Partial<Store>,
): Model {
  const isChanged = ({ name }: Store) => stores.some((store) => store.name === name);
  return { ...model, stores: model.stores.map((one) => (isChanged(one) ? { ...one, ...change(one) } : one)) };
}

export function withSettings(
  model: Model,
  stores: readonly Store[],
  change: (old: ServiceSettings, store: Store) => Partial<ServiceSettings>,
): Model {
  const changed = stores.map((store) => {
    const old = model.settings[store.name]!;
    return [store.name, { ...old, ...change(old, store) }];
  });
  return { ...model, settings: { ...model.settings, ...Object.fromEntries(changed) } };
}

export function started(model: Model): Model {
  const absent = model.stores.filter(({ data }) => data === 'absent');
  return withStores({ ...model, isUp: true, isUpRefused: false }, absent, () => ({ data: 'present' }));
}

export function stopped(model: Model): Model {
  return { ...model, isUp: false, deployments: [] };
}

/** Returns the stores that `down -v` removes. The command keeps the data of bind-mounted directories, as Compose does. */
export function removedWithVolumes({ stores }: Model): Store[] {
  return stores.filter(({ storage }) => storage === 'volume' || storage === 'anonymous volume');
}

/** `down -v` also removes outdated copies, except on a host that is off. */
export function downWithVolumes(model: Model, stores: readonly Store[], interval: Interval): Model {
  return withStores(removed(stopped(model), stores, interval), stores, ({ outdatedOn = [] }) => ({
    outdatedOn: outdatedOn.filter((host) => host === model.off),
  }));
}

/** `volume rm` leaves the outdated copies of a volume. */
export function removed(model: Model, stores: readonly Store[], { toMs }: Interval): Model {
  return withStores(model, stores, () => ({
    data: 'absent',
    host: undefined,
    contents: from(toMs),
    hasStartedAgain: true,
  }));
}

/**
 * Applies a drain to the model. A drain doesn't move the host's directories. While the project is down, the cluster can't tell which volumes are mounted
 * together with those directories. The volumes named in `output` may then stay too.
 */
export function drained(model: Model, host: string, output: string): Model {
  const left = output
    .split('\n')
    .filter((line) => !model.isUp && line.includes(` on node ${host}, because `));
  const stays = (store: Store) => isHostDirectory(store) || left.some((line) => line.includes(store.volume!));
  const moved = storesOn(model, host).filter((store) => !stays(store));
  return withStores({ ...model, drained: host }, moved, () => ({ host: undefined }));
}

/** Returns the model after a new machine has replaced `host`. */
export function withNewMachine(model: Model, host: string): Model {
  const [off, drained] = [model.off, model.drained].map((one) => (one === host ? undefined : one));
  return withStores({ ...model, off, drained }, storesOn(model, host), () => ({
    data: 'lost',
    host: undefined,
  }));
}

/** Returns the contents of a copy that was made at an unknown time within `interval`. */
export function copied(contents: Contents, { fromMs, toMs }: Interval): Contents {
  const before = contents.map((period) => ({ ...period, toMs: Math.min(period.toMs, fromMs) }));
  return [...before, { fromMs, toMs, isCertain: false }];
}

/** The model at the start of a step, or at the start of a command that doctor recommended. */
export interface Moment {
  readonly atMs: number;
  readonly model: Model;
}

/** Returns the expected contents of a copy that is reported to have all changes up to `untilMs`. Changes from later steps are excluded. */
export function contentsAt(history: readonly Moment[], { name }: Store, untilMs: number): Contents {
  const at = history.findLastIndex(({ atMs }) => atMs <= untilMs);
  const { contents } = storeNamed(history[at]!.model, name);
  return copied(contents, { fromMs: untilMs, toMs: history[at + 1]!.atMs });
}

/** Adds the snapshots that a command has reported as saved. */
export function backedUp(model: Model, result: Interval & { readonly output: string }): Model {
  const reports = [...result.output.matchAll(/(\S+) is saved as snapshot (\w+)/g)];
  return withStores(model, model.stores, (store) => {
    const contents = copied(store.contents, result);
    const saved = reports.map(([, volume, id]) => ({ volume: volume!, id: id!, contents }));
    return {
      snapshots: [...saved.filter(({ volume }) => volumesOf(store).includes(volume)), ...store.snapshots],
    };
  });
}

/** The newest snapshot of the store's main volume. */
export function lastSnapshot(store: Store): Snapshot | undefined {
  return store.snapshots.find(({ volume }) => volume === store.volume);
}

/** Returns the model after the store's data was replaced by `contents` on `host`, at some time within `interval`. */
export function replaced(
  model: Model,
  store: Store,
  contents: Contents,
  interval: Interval,
  host = store.host,
): Model {
  return withStores(model, [store], (old) => ({
    data: 'present',
    host,
    contents: [...contents, ...copied([], interval), ...from(interval.toMs)],
    ...(old.host && old.host !== host && { outdatedOn: [...(old.outdatedOn ?? []), old.host] }),
  }));
}

function from(fromMs: number): Contents {
  return [{ fromMs, toMs: Number.POSITIVE_INFINITY, isCertain: true }];
}

/** The rows that a store must have at `atMs`. */
export function requiredRows(contents: Contents, writes: readonly Write[], atMs: number): number[] {
  const isRequired = ({ sentMs, answer }: Write) =>
    answer &&
    contents.some(
      ({ fromMs, toMs, isCertain }) => isCertain && sentMs > fromMs && answer.atMs < Math.min(toMs, atMs),
    );
  return writes.filter(isRequired).map(({ sentMs }) => sentMs);
}

/** Compares the rows that a store has returned with its expected contents. The request was sent at `atMs`. */
export function wrongRows(
  contents: Contents,
  writes: readonly Write[],
  rows: readonly number[],
  atMs: number,
) {
  // A write without an answer can take effect at any later time.
  const isAllowed = ({ sentMs, answer }: Write) =>
    contents.some(({ fromMs, toMs }) => sentMs <= toMs && (answer === undefined || answer.atMs >= fromMs));
  const [found, allowed] = [new Set(rows), new Set(writes.filter(isAllowed).map(({ sentMs }) => sentMs))];
  return {
    missing: requiredRows(contents, writes, atMs).filter((row) => !found.has(row)),
    unexpected: rows.filter((row) => !allowed.has(row)),
  };
}

/** Returns the writes since `sinceMs` that a store acknowledged while its data was incomplete: it had too few rows to match either `before` or `after`. */
export function writesToPartialData(
  before: Contents,
  after: Contents,
  writes: readonly Write[],
  sinceMs: number,
) {
  const least = Math.min(
    ...[before, after].map((contents) => requiredRows(contents, writes, sinceMs).length),
  );
  return writes.filter(({ sentMs, answer }) => sentMs > sinceMs && answer && answer.rows <= least);
}
