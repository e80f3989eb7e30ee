/** The operations that an operator performs, as the manual describes them. Add each new feature to the table `operations`. */
import assert from 'node:assert/strict';
import { renameSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { waitFor } from '../lab.ts';
import { safety } from '../safety.ts';
import { checkState, waitForNodes } from './checks.ts';
import { build, downCommands, recordDeployment, up, upAfterDown, upCommand } from './deploys.ts';
import { projectName, type RefusedFormName, refusedForms } from './forms.ts';
import {
  copied,
  type Deployer,
  downWithVolumes,
  drained,
  images,
  isHealthy,
  isHostDirectory,
  isReachable,
  lastSnapshot,
  liveHosts,
  type Model,
  removedWithVolumes,
  replaced,
  runs,
  type Store,
  stopped,
  storeNamed,
  storesOn,
  usableHosts,
  volumesOf,
  withNewMachine,
  withSettings,
  withStores,
} from './model.ts';
import type { Operator } from './operator.ts';
import { releases, webReplicas } from './project.ts';
import { followAdvice } from './remedies.ts';

/** An operation together with its target. */
export interface Step extends Target {
  readonly operation: OperationName;
}

interface Target {
  readonly store?: string;
  /** Targets all stores with this kind of image. */
  readonly image?: Store['image'];
  readonly host?: string;
  readonly form?: RefusedFormName;
}

interface Operation {
  /** Returns the targets to which the operation can currently be applied. */
  targets(model: Model): Target[];
  /** Returns the stores that a step covers. The default is the stores of the step's target. */
  concerns?(model: Model): Store[];
  /** Restricts the operation to clusters with all nodes up, or with one node down. */
  readonly condition?: 'all up' | 'one down';
  /** Restricts the operation to projects that these commands deploy. */
  readonly deployers?: readonly Deployer[];
  /** Performs the operation. `store` is the first element of `stores`. */
  run(
    operator: Operator,
    on: { store: Store; stores: readonly Store[]; host: string; step: Step },
  ): Promise<unknown>;
}

const onlyCompose = ['compose up'] as const;

const once = (isPossible: boolean): Target[] => (isPossible ? [{}] : []);
const eachHost = (hosts: readonly (string | undefined)[]): Target[] =>
  hosts.flatMap((host) => (host ? [{ host }] : []));
const eachStore = ({ stores }: Model, isPossible: (store: Store) => unknown): Target[] =>
  stores.filter(isPossible).map(({ name }) => ({ store: name }));
const eachImage = ({ isUp, stores }: Model): Target[] =>
  images.filter((image) => isUp && stores.some((store) => store.image === image)).map((image) => ({ image }));
const whenAllRun = (model: Model) => once(model.stores.every((store) => runs(model, store)));
const hasVolume = ({ data, volume }: Store) => data === 'present' && volume !== undefined;
const hasSnapshot = (store: Store) => lastSnapshot(store) !== undefined;
const isAnonymous = ({ storage }: Store) => storage === 'anonymous volume';
const isFile = ({ storage }: Store) => storage === 'host file';
const hasDump = ({ isPostgres, mount }: Store) => isPostgres === true || mount === 'beside a dump';
const drainable = (model: Model) => (model.drained ? [] : eachHost(liveHosts(model)));
const fullName = ({ settings }: Model, { name }: Store) => `${projectName}_${settings[name]!.service}`;

function refusedFormsOf(deployer: Deployer): RefusedFormName[] {
  const hasFlags = (form: RefusedFormName) =>
    'flags' in refusedForms[form]({ name: '', path: '', share: '' });
  return (Object.keys(refusedForms) as RefusedFormName[]).filter(
    (form) => deployer !== 'service create' || hasFlags(form),
  );
}

/** Pairs each store with its current host. If that host can't run the store, pairs the store with every host that can. */
function placesFor(model: Model, isPossible: (store: Store) => unknown): Target[] {
  const usable = usableHosts(model);
  return model.stores
    .filter((store) => store.volume && isPossible(store))
    .flatMap(({ name, host = '' }) =>
      (usable.includes(host) ? [host] : usable).map((one) => ({ store: name, host: one })),
    );
}

function withNextSetting(model: Model, stores: readonly Store[]): Model {
  return withSettings(model, stores, ({ setting }) => ({ setting: setting + 1 }));
}

/** Checks that `--backup-first` has saved each volume that had data. */
function assertBackedUp(before: Model, after: Model): void {
  for (const store of before.stores.filter(hasVolume)) {
    const added = storeNamed(after, store.name).snapshots.filter(
      (snapshot) => !store.snapshots.includes(snapshot),
    );
    safety.ok(
      added.some(({ volume }) => volume === store.volume),
      `--backup-first has not saved ${store.volume}`,
    );
  }
}

/**
 * Prunes containers and volumes on each host. Docker may delete an unused volume, so a container holds those that the project declares as
 * volumes. Nothing holds the data of bind mounts.
 */
async function prune({ model, machines, log }: Operator): Promise<void> {
  log('docker container prune and docker volume prune --all, on each host');
  const isDeclared = (store: Store) => store.storage.endsWith('volume');
  for (const name of liveHosts(model)) {
    const host = machines.host(name);
    const held = storesOn(model, name).filter(isDeclared).flatMap(volumesOf);
    await host.engine('container', 'prune', '--force');
    await host.engine(
      'create',
      '--name=holder',
      ...held.map((volume) => `-v${volume}:/${volume}`),
      'busybox:lab',
      'true',
    );
    await host.exec('docker', 'volume', 'prune', '--all', '--force');
    await host.engine('rm', 'holder');
  }
}

async function renameService(operator: Operator, store: Store): Promise<void> {
  const service = `${operator.model.settings[store.name]!.service}x`;
  const next = withSettings(operator.model, [store], () => ({ service }));
  const flags = `${build} --remove-orphans`;
  if (!isAnonymous(store)) return up(operator, next, { flags, mayBeRefused: !isReachable(next, store) });
  // The volume's name contains the service's name, so a renamed service would start with an empty volume, as it does with Compose.
  await up(operator, next, { flags: `${flags} --scale ${service}=0` });
  const volume = `${projectName}_${service}.data.1`;
  await operator.run(`shoal volume copy --node ${store.host} ${store.volume} ${volume}`);
  await operator.run(`shoal volume rm ${store.volume}`);
  const withoutPast = withStores(operator.model, [store], () => ({ volume, snapshots: [], outdatedOn: [] }));
  operator.model = { ...withoutPast, deployments: [] };
  await up(operator, operator.model);
}

function move(operator: Operator, store: Store, host: string): Promise<boolean> {
  const isPossible = isReachable(operator.model, store) && usableHosts(operator.model).includes(host);
  const mayBeRefused = !isPossible || isFile(store);
  // The host may still have data from before a restore. A move overwrites that data only with --force.
  const force = store.outdatedOn?.includes(host) ? ' --force' : '';
  return operator.attempt(`shoal volume move ${store.volume} ${host}${force}`, mayBeRefused, (model) =>
    withStores(model, [store], () => ({ host })),
  );
}

/** This is how a single file gets to another node. */
async function moveThroughBackup(operator: Operator, store: Store, host: string): Promise<void> {
  await operator.run(`shoal volume backup ${store.volume}`);
  await restore(operator, storeNamed(operator.model, store.name), host);
}

function restore(operator: Operator, store: Store, host: string): Promise<boolean> {
  const { id, contents } = lastSnapshot(store)!;
  const command = `shoal volume restore ${store.volume} ${store.hasStartedAgain ? id : 'latest'} --force${host === store.host ? '' : ` --node ${host}`}`;
  // The service itself loads a dump, so the restore may be refused while the project is down.
  const mayBeRefused = hasDump(store) && !operator.model.isUp;
  return operator.attempt(command, mayBeRefused, (model, interval) =>
    replaced(model, store, contents, interval, host),
  );
}

async function drain(operator: Operator, host: string): Promise<void> {
  const directories = storesOn(operator.model, host).filter(isHostDirectory);
  const output = await operator.run(`shoal node drain ${host} --move-volumes`, (model, result) =>
    drained(model, host, result.output),
  );
  for (const { volume } of directories)
    assert.ok(output.includes(volume!), `the drain does not say that ${volume} stays:\n${output}`);
  await checkState(operator);
}

async function reboot(operator: Operator, host: string): Promise<void> {
  operator.log(`${host} reboots`);
  await operator.machines.shutDown(host);
  await operator.machines.boot(host);
}

function activate(operator: Operator, host: string): Promise<string> {
  return operator.run(`shoal node update --availability active ${host}`, (model) => ({
    ...model,
    drained: undefined,
  }));
}

async function replaceManager(operator: Operator, host: string): Promise<void> {
  const { machines } = operator;
  const other = usableHosts(operator.model).find((one) => one !== host)!;
  const isOn = operator.model.off !== host;
  if (isOn) {
    await drain(operator, host);
    for (const store of storesOn(operator.model, host))
      if (!(await move(operator, store, other))) await moveThroughBackup(operator, store, other);
  }
  await operator.run(`shoal node demote ${host}`);
  if (isOn) {
    await waitFor(`${host} to leave as a worker`, 60_000, () => machines.host(host).shoal('swarm', 'leave'));
    await machines.shutDown(host);
    await waitFor(`${host} to be down`, 60_000, async () => {
      const { stdout } = await operator.shell(`shoal node inspect --format '{{.Status.State}}' ${host}`);
      return stdout.trim() === 'down';
    });
  }
  await operator.run(`shoal node rm ${host}`);
  operator.log(`a new machine joins as ${host}`);
  machines.erase(host);
  await machines.boot(host);
  await machines.lab.script('busybox');
  await machines.joinAsManager(host, other);
  operator.model = withNewMachine(operator.model, host);
}

const table = {
  up: {
    targets: (model) => once(!model.isUp),
    run: (operator) => upAfterDown(operator, operator.model, false),
  },
  down: {
    targets: (model) => once(model.isUp),
    run: (operator) => operator.run(downCommands[operator.model.deployer], stopped),
  },
  'down, prune and up': {
    targets: (model) => once(model.isUp && isHealthy(model)),
    condition: 'all up',
    async run(operator) {
      const before = operator.model;
      const backsUpFirst = before.deployer !== 'service create';
      await operator.run(downCommands[before.deployer], stopped);
      await checkState(operator);
      await prune(operator);
      await upAfterDown(operator, withNextSetting(operator.model, before.stores), backsUpFirst);
      if (backsUpFirst) assertBackedUp(before, operator.model);
    },
  },
  prune: { targets: () => once(true), run: prune },
  'declare what is refused': {
    targets: (model) =>
      eachStore(model, (store) => model.isUp && store.mount === 'named volume' && hasVolume(store)).flatMap(
        (target) => refusedFormsOf(model.deployer).map((form) => ({ ...target, form })),
      ),
    async run(operator, { store, step }) {
      const next = withSettings(operator.model, [store], () => ({ refusedForm: step.form! }));
      operator.edit(next);
      await operator.mustBeRefused(upCommand(operator, next, true, {}));
      operator.edit();
    },
  },
  'down -v': {
    deployers: onlyCompose,
    targets: (model) => once(model.isUp),
    run(operator) {
      const stores = removedWithVolumes(operator.model);
      const mayBeRefused = stores.some((store) => !isReachable(operator.model, store));
      return operator.attempt('shoal compose down -v --yes', mayBeRefused, (model, interval) =>
        downWithVolumes(model, stores, interval),
      );
    },
  },
  deploy: {
    targets: eachImage,
    run(operator, { stores }) {
      const next = withSettings(operator.model, stores, ({ release }, { image }) => ({
        release: image === 'built' ? release + 1 : releases.find((one) => one !== release)!,
      }));
      return up(operator, next, { flags: build });
    },
  },
  change: {
    targets: eachImage,
    run: (operator, { stores }) => up(operator, withNextSetting(operator.model, stores)),
  },
  'rename service': {
    deployers: onlyCompose,
    targets: (model) =>
      eachStore(model, (store) => runs(model, store) || (model.isUp && !isAnonymous(store))),
    run: (operator, { store }) => renameService(operator, store),
  },
  'rename directory': {
    deployers: onlyCompose,
    targets: (model) => once(model.isUp),
    run(operator) {
      const { home } = operator.machines.workstation;
      const folder = operator.model.folder === projectName ? 'renamed' : projectName;
      renameSync(join(home, operator.model.folder), join(home, folder));
      operator.model = { ...operator.model, folder };
      return up(operator, operator.model);
    },
  },
  'roll back': {
    deployers: ['compose up', 'stack deploy'],
    targets: (model) => once(model.deployments.length > 1),
    concerns: ({ stores, settings, deployments }) =>
      stores.filter(({ name }) => !isDeepStrictEqual(settings[name], deployments[1]?.settings[name])),
    async run(operator) {
      const { number, settings } = operator.model.deployments[1]!;
      await operator.run(`shoal stack rollback --detach --to ${number} ${projectName}`, (model) => ({
        ...model,
        settings,
      }));
      operator.edit();
      await recordDeployment(operator);
    },
  },
  scale: {
    targets: eachImage,
    async run(operator, { stores }) {
      const detach = stores.every((store) => runs(operator.model, store)) ? '' : '--detach ';
      for (const replicas of [0, 1]) {
        const counts = stores.map((store) => `${fullName(operator.model, store)}=${replicas}`).join(' ');
        await operator.run(
          `shoal service scale ${detach}${counts} ${projectName}_web=${webReplicas + 1 - replicas}`,
        );
      }
    },
  },
  'stop and start': {
    deployers: onlyCompose,
    targets: whenAllRun,
    run: (operator) => operator.run('shoal compose stop && shoal compose start --wait'),
  },
  'kill and up': {
    deployers: onlyCompose,
    targets: whenAllRun,
    run: (operator) => operator.run('shoal compose kill').then(() => up(operator, operator.model)),
  },
  restart: {
    deployers: onlyCompose,
    targets: whenAllRun,
    run: (operator) => operator.run('shoal compose restart && shoal compose start --wait'),
  },
  'build and up': {
    deployers: onlyCompose,
    targets: (model) => eachImage(model).filter(({ image }) => image === 'built'),
    async run(operator, { stores }) {
      const next = withSettings(operator.model, stores, ({ release }) => ({ release: release + 1 }));
      operator.edit(next);
      await operator.run('shoal compose build -q');
      await up(operator, next);
    },
  },
  'run and copy': {
    deployers: onlyCompose,
    targets: (model) => eachStore(model, (store) => runs(model, store) && !isFile(store)),
    async run(operator, { store }) {
      const { service } = operator.model.settings[store.name]!;
      // Only `service run` shares the replica's anonymous volumes.
      const run = isAnonymous(store)
        ? `service run --entrypoint sh ${projectName}_`
        : 'compose run --with-registry-auth --entrypoint sh ';
      await operator.run(
        `date +%N >~/note && shoal compose cp ~/note ${service}:/data/ && shoal ${run}${service} -c 'cat /data/note' | cmp - ~/note`,
      );
    },
  },
  move: {
    targets: (model) =>
      model.stores
        .filter(hasVolume)
        .flatMap(({ name, host }) =>
          liveHosts(model).flatMap((one) => (one === host ? [] : [{ store: name, host: one }])),
        ),
    run: (operator, { store, host }) => move(operator, store, host),
  },
  'back up': {
    // While the project is down, the command can't know a store's second volume.
    targets: (model) =>
      eachStore(model, (store) => hasVolume(store) && (model.isUp || volumesOf(store).length === 1)),
    run(operator, { store }) {
      // A dump needs a running task.
      const isPossible = (hasDump(store) ? runs : isReachable)(operator.model, store);
      return operator.attempt(`shoal volume backup ${store.volume}`, !isPossible, (model) => model);
    },
  },
  restore: {
    targets: (model) => placesFor(model, hasSnapshot),
    run: (operator, { store, host }) => restore(operator, store, host),
  },
  export: {
    // An archive has one directory, so it can't bring back a store with two volumes, or a single file.
    targets: (model) =>
      eachStore(model, (store) => hasVolume(store) && volumesOf(store).length === 1 && !isFile(store)),
    run(operator, { store }) {
      const command = `shoal volume export --stop ${store.volume} ~/new.tar && mv ~/new.tar ~/${store.name}.tar`;
      return operator.attempt(command, !isReachable(operator.model, store), (model, interval) =>
        withStores(model, [store], ({ contents }) => ({ archive: copied(contents, interval) })),
      );
    },
  },
  import: {
    targets: (model) => placesFor(model, ({ archive }) => archive),
    run: (operator, { store, host }) =>
      operator.run(
        `shoal volume import ${store.volume} ~/${store.name}.tar --force${host === store.host ? '' : ` --node ${host}`}`,
        (model, interval) => replaced(model, store, store.archive!, interval, host),
      ),
  },
  drain: { targets: drainable, run: (operator, { host }) => drain(operator, host) },
  activate: {
    targets: (model) => eachHost([model.drained]),
    concerns: () => [],
    run: (operator, { host }) => activate(operator, host),
  },
  'drain and reboot': {
    targets: drainable,
    async run(operator, { host }) {
      await drain(operator, host);
      await reboot(operator, host);
      await waitForNodes(operator);
      await activate(operator, host);
    },
  },
  reboot: {
    targets: (model) => eachHost(liveHosts(model)),
    run: (operator, { host }) => reboot(operator, host),
  },
  'lose power': {
    targets: (model) => eachHost(liveHosts(model).filter((host) => host !== model.drained)),
    async run(operator, { host }) {
      operator.log(`${host} loses power`);
      await operator.machines.host(host).powerOff();
      // If another host is already off, boots this host again at once. With two hosts off, the cluster would have no quorum.
      if (operator.model.off) await operator.machines.boot(host);
      else operator.model = { ...operator.model, off: host };
    },
  },
  'power on': {
    targets: (model) => eachHost([model.off]),
    condition: 'one down',
    async run(operator, { host }) {
      await operator.machines.boot(host);
      operator.model = { ...operator.model, off: undefined, isUpRefused: false };
    },
  },
  'stop waiting for the node': {
    targets: (model) => eachHost(model.isUp ? [model.off] : []),
    condition: 'one down',
    run: (operator) => followAdvice(operator, { waitsForNode: false }),
  },
  'replace manager': {
    targets(model) {
      if (!model.off) return drainable(model);
      return model.isUp && storesOn(model, model.off).every(hasSnapshot) ? eachHost([model.off]) : [];
    },
    run: (operator, { host }) => replaceManager(operator, host),
  },
} satisfies Record<string, Operation>;

export type OperationName = keyof typeof table;
export const operations: Readonly<Record<OperationName, Operation>> = table;

/** Returns the stores that a step names. The default is the stores on the step's host, or all stores if it has no host. */
export function storesOf(model: Model, { store, image, host }: Step): readonly Store[] {
  if (store) return [storeNamed(model, store)];
  if (image) return model.stores.filter((one) => one.image === image);
  return host ? storesOn(model, host) : model.stores;
}

export function perform(operator: Operator, step: Step): Promise<unknown> {
  const stores = storesOf(operator.model, step);
  return operations[step.operation].run(operator, { store: stores[0]!, stores, host: step.host ?? '', step });
}
