/**
 * Manages this node's mirrors, which hold the copies of replicated volumes. In: the leader's requests. Out: volumes that LocalVolumes lists with the
 * engine's, and their status. The engine has a volume of the same name that only points to the mirror. Without a mirror, nothing runs.
 */
import pLimit from 'p-limit';
import { type NodeId, newId } from '../../../proto/objects/ids.ts';
import { type MirrorStatus, membersOf, type Pair } from '../../../proto/objects/pair.ts';
import type { Labels } from '../../../proto/objects/service-spec.ts';
import { isSameData, type VolumeMarker } from '../../../proto/objects/volume.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { poll, type Runtime, within } from '../../../proto/runtime/runtime.ts';
import { takingTurns } from '../../../proto/runtime/turns.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { MirrorNeeds } from '../../../proto/volumes/mirror-requests.ts';
import type { VolumeRequestOf } from '../../../proto/volumes/requests.ts';
import type { TaskVolume } from '../../../proto/volumes/task-volumes.ts';
import type { Engine } from '../../engine/engine.ts';
import type { EngineVolume } from '../../engine/engine-volumes.ts';
import { removeEngineVolume } from '../../engine/volume-removal.ts';
import { dataDirectoryOf, type MirrorDevices, type MirrorEntry, stopGraceMs } from './devices.ts';
import { Mirror, type MirrorOptions } from './mirror.ts';
import { firstSize, lacksEpoch, mayServe, withPair } from './next-step.ts';
import { pairResponse } from './pair-response.ts';
import { Pointers, type PointersOptions, pointerLabel } from './pointers.ts';

const diskObstacles: Partial<Record<MirrorStatus['Disk'], string>> = {
  partial: 'its copy on this node is incomplete',
  failed: 'its disk on this node has failed or is not attached yet',
};
const pollMs = 50;
/** How long a shutdown waits for the mirrors. */
const endTimeoutMs = 20_000;

export interface MirrorsOptions
  extends Runtime,
    Pick<MirrorOptions, 'decide'>,
    Pick<PointersOptions, 'mounts'> {
  readonly devices: MirrorDevices;
  readonly engine: Pick<Engine, 'volumes' | 'remove' | 'stop' | 'describe'>;
  readonly nodeId: () => string;
  /** Replaces `withPair`, as `decide` replaces `nextStep`. */
  readonly adopt?: typeof withPair | undefined;
}

export class Mirrors {
  readonly #options: MirrorsOptions;
  readonly #mirrors = new Set<Mirror>();
  readonly #pointers: Pointers;
  /** The entries that are on the disk, by id. */
  #stored: ReadonlyMap<string, MirrorEntry>;
  readonly #writes = pLimit(1);
  readonly #inTurn = takingTurns();
  #stopWatching: (() => void) | undefined;
  #onChange: (isOfStatus: boolean) => void = () => {};

  constructor(options: MirrorsOptions) {
    this.#options = options;
    this.#pointers = new Pointers({
      ...options,
      entryNamed: (name) => this.#named(name)?.entry,
      onChecked: () => this.#onChange(true),
    });
    this.#stored = new Map(options.devices.load().map((entry) => [entry.id, entry]));
    for (const entry of this.#stored.values()) this.#mirrors.add(this.#newMirror(entry));
  }

  start(): void {
    for (const mirror of this.#mirrors) {
      this.#start(mirror);
      this.#pointers.checkIn(0, mirror.entry.name);
    }
  }

  /** Leaves the devices as they are, so that replication continues while the daemon restarts. */
  stop(): void {
    this.#stopWatching?.();
    this.#stopWatching = undefined;
    this.#pointers.stop();
    for (const mirror of this.#mirrors) mirror.stop();
  }

  /** Stops the containers and unmounts all mirrors. A mirror that loses its peer while mounted would block the host's shutdown. */
  async end(): Promise<void> {
    const { engine, clock } = this.#options;
    const endOne = async (mirror: Mirror) => {
      const stops = this.#running(mirror.entry.name).then((all) =>
        Promise.all(all.map(({ id }) => engine.stop(id, stopGraceMs))),
      );
      if (mirror.isUsable) await within(clock, stopGraceMs, Promise.allSettled([stops]));
      else stops.catch(() => {});
      mirror.end();
      await poll({ clock, everyMs: pollMs, timeoutMs: endTimeoutMs - stopGraceMs }, () => mirror.hasEnded);
    };
    await Promise.all([...this.#mirrors].map(endOne));
  }

  /** Says for each mirror how to reach its data without the cluster. */
  leftovers(): string[] {
    return [...this.#mirrors].map(
      ({ entry: { name, folder } }) =>
        `the copy of the replicated volume ${name} stays in ${folder}, and is no longer mounted. To read its files in /mnt/_data, run "cp ${folder}/data copy && mount -o loop copy /mnt"`,
    );
  }

  /** Sets the listener for changes. `isOfStatus` means that no name or marker has changed. */
  onChange(listener: (isOfStatus: boolean) => void): void {
    this.#onChange = listener;
  }

  has(name: string): boolean {
    return this.#named(name) !== undefined;
  }

  /** Whether the mirror's pair has continued with other nodes. */
  isReplaced(name: string): boolean {
    const { pair } = this.#named(name)?.entry ?? {};
    return pair !== undefined && !membersOf(pair).includes(this.#self());
  }

  list(): EngineVolume[] {
    return [...this.#mirrors].map(volumeOf);
  }

  async inspect(name: string): Promise<EngineVolume | undefined> {
    const mirror = this.#named(name);
    return mirror && volumeOf(mirror);
  }

  /** Until a mirror has been examined, also after it has left its pair, it is reported with epoch 0, from which the leader decides nothing. */
  statusOf(name: string): MirrorStatus | undefined {
    const mirror = this.#named(name);
    if (!mirror) return undefined;
    const { status, entry } = mirror;
    const Unreplicated = this.#pointers.unreplicated(name);
    if (status && (!status.Pair || status.Pair.ID === entry.pair?.ID))
      return { ...status, ...(Unreplicated && { Unreplicated }) };
    const unknown = { Disk: 'unproven', Link: 'connecting', Role: 'changing' } as const;
    const Pair = entry.pair && { ...entry.pair, Epoch: 0 };
    return { ...unknown, Pair, Bytes: 0, DeviceBytes: 0, WantedBytes: 0, Error: mirror.error };
  }

  /** Creates a mirror with an empty file system, unless the name has a mirror. Resolves when it is mounted. */
  create(name: string, labels: Labels, needs: MirrorNeeds, marker?: VolumeMarker): Promise<void> {
    return this.#inTurn(name, async () => {
      const fields = { name, labels, marker, bytes: firstSize(needs), headroom: needs.headroom };
      const mirror = this.#named(name) ?? (await this.#add({ ...fields, toCreate: 'formatted' }));
      await poll({ clock: this.#options.clock, everyMs: pollMs }, () => mirror.isUsable || mirror.error);
      if (mirror.isUsable) return this.#pointers.ensure(mirror.entry);
      const reason = mirror.error;
      if (!mirror.entry.marker?.Generation) await this.#delete(mirror);
      throw new ShoalError('failed-precondition', `a replicated volume can't be created: ${reason}`);
    });
  }

  /** Resolves with the reason why containers can't use the mirror yet. If they can, it ensures that the engine's volume points to it. */
  async obstacle(name: string, record?: TaskVolume): Promise<string | undefined> {
    const mirror = this.#named(name);
    if (!mirror) return undefined;
    // Another generation has another pair, whose epochs begin again.
    const epoch = record?.generation === mirror.entry.marker?.Generation ? record?.epoch : undefined;
    const isStale = mirror.entry.isStale || lacksEpoch(mirror.entry, epoch);
    if (mirror.isUsable && !isStale)
      return this.#inTurn(name, () => this.#pointers.ensure(mirror.entry)).then(() => undefined);
    const isPrimary = mayServe(mirror.entry, this.#self());
    const ofPrimary = diskObstacles[mirror.status?.Disk ?? 'unproven'] ?? 'its copies are being compared';
    const ofRole = isPrimary ? ofPrimary : 'this node does not have its primary copy';
    const reason = isStale ? 'its copy on this node has lost writes' : ofRole;
    return `waiting for volume ${name}: ${mirror.error ?? reason}. See "${shoal} volume inspect --pretty ${name}"`;
  }

  /** Runs `start`, and ensures that the container gets the data of the mirrors among the volumes `names`. */
  startContainer(names: readonly string[], containerId: string, start: () => Promise<void>): Promise<void> {
    // All starts take their turns in the same order, so that no two wait for each other.
    const entries = [...new Set(names)].sort().flatMap((name) => this.#named(name)?.entry ?? []);
    const mountThenStart = entries.reduce(
      (next, entry) => () => this.#pointers.whileMounted(entry, containerId, next),
      start,
    );
    return mountThenStart();
  }

  /** Throws while a container of the volume runs without the mirror's data. */
  requireAllWrites(name: string): void {
    this.#pointers.requireAllWrites(name);
  }

  /** A new marker makes the data another generation, which belongs to no pair yet. */
  async writeMarker(name: string, marker: VolumeMarker | undefined): Promise<boolean> {
    const mirror = this.#named(name);
    await mirror?.change((entry) => (isSameData(entry.marker, marker) ? entry : unpaired(entry, { marker })));
    return mirror !== undefined;
  }

  /** Gives a mirror another name, without a pair. No container may use it. */
  async changeName(from: string, to: Pick<MirrorEntry, 'name' | 'labels' | 'marker'>): Promise<void> {
    await this.#inTurn(from, async () => {
      const mirror = this.#named(from);
      if (!mirror) throw new ShoalError('not-found', `volume ${from} was removed`);
      await this.#pointers.remove(mirror.entry);
      if (mirror.status?.Disk === 'partial' || mirror.entry.toCreate) return this.#delete(mirror);
      await mirror.change((entry) => unpaired(entry, to));
      await this.#pointers.ensure(mirror.entry).catch(() => {});
    });
    this.#onChange(false);
  }

  remove(name: string): Promise<void> {
    return this.#inTurn(name, async () => {
      const mirror = this.#named(name);
      if (mirror) await this.#delete(mirror);
    });
  }

  follow(request: VolumeRequestOf<'follow-pair'>): Promise<void> {
    const { name, marker, pair } = request;
    const { adopt = withPair, log } = this.#options;
    const self = this.#self();
    return this.#inTurn(name, async () => {
      const mirror = this.#named(name);
      const { action, reason } = pairResponse(request, mirror?.entry, self);
      log[action === 'replace' ? 'info' : 'debug'](
        { volume: name, action, reason },
        'following the record of a replicated volume',
      );
      switch (action) {
        case 'release':
          return mirror?.change((entry) => (entry.isReleased ? entry : { ...entry, isReleased: true }));
        case 'answer':
          if (mirror) mirror.inquiry = pair?.Inquiry;
          return mirror?.update();
        case 'adopt':
          // The marker may have changed while this change waited for its turn.
          return mirror?.change((entry) =>
            isSameData(entry.marker, marker) ? adopt(entry, pair!, self) : entry,
          );
        case 'replace':
          await this.#delete(mirror!);
          return this.#addSecondary(request, pair!);
        case 'create':
          return this.#addSecondary(request, pair!);
      }
    });
  }

  async #addSecondary({ name, labels, marker }: VolumeRequestOf<'follow-pair'>, pair: Pair): Promise<void> {
    const { engine } = this.#options;
    const other = await engine.volumes.inspect(name);
    if (other?.marker?.Generation === 0) await removeEngineVolume(engine, name);
    else if (other && !(pointerLabel in other.labels))
      throw new ShoalError('already-exists', `the engine has another volume ${name}`);
    const ofPair = { pair, bytes: pair.Bytes, headroom: pair.Headroom, addedIn: pair.AddedIn };
    const mirror = await this.#add({ name, labels, marker, ...ofPair, toCreate: 'blank' });
    await this.#pointers.ensure(mirror.entry);
  }

  #self(): NodeId {
    return this.#options.nodeId() as NodeId;
  }

  #named(name: string): Mirror | undefined {
    for (const mirror of this.#mirrors) if (mirror.entry.name === name) return mirror;
    return undefined;
  }

  async #running(name: string) {
    return (await this.#options.engine.volumes.containersUsing(name)).filter(
      ({ phase }) => phase === 'running',
    );
  }

  #newMirror(entry: MirrorEntry): Mirror {
    return new Mirror(entry, {
      ...this.#options,
      self: () => this.#self(),
      store: (next) => this.#store(entry.id, next),
      runningContainers: (name) => this.#running(name),
      onStatus: () => this.#onChange(true),
    });
  }

  #start(mirror: Mirror): void {
    mirror.start();
    this.#stopWatching ??= this.#options.devices.watch((id) => {
      for (const one of this.#mirrors) if (one.entry.id === id) one.update();
    });
  }

  async #add(fields: Omit<MirrorEntry, 'id' | 'folder' | 'owner'>): Promise<Mirror> {
    const { engine, random } = this.#options;
    const { directories, remappedRoot: { uid = 0, gid = 0 } = {} } = await engine.describe();
    const id = newId(random);
    // The files are on the disk of the engine's volumes, but in no volume, because "docker volume prune" would delete a secondary.
    const entry = {
      ...fields,
      id,
      folder: `${directories?.root ?? ''}/shoal-mirrors/${id}`,
      owner: `${uid}:${gid}`,
    };
    await this.#store(id, entry);
    const mirror = this.#newMirror(entry);
    this.#mirrors.add(mirror);
    this.#start(mirror);
    this.#onChange(false);
    return mirror;
  }

  async #delete(mirror: Mirror): Promise<void> {
    const { clock } = this.#options;
    const { name, id } = mirror.entry;
    await this.#pointers.remove(mirror.entry);
    mirror.end();
    await poll({ clock, everyMs: pollMs, timeoutMs: endTimeoutMs }, () => mirror.hasEnded);
    if (!mirror.hasEnded)
      throw new ShoalError('unavailable', `volume ${name} is still in use: ${mirror.error}`);
    await mirror.delete();
    await this.#store(id, undefined);
    this.#mirrors.delete(mirror);
    if (this.#mirrors.size === 0) this.stop();
    this.#onChange(false);
  }

  #store(id: string, entry: MirrorEntry | undefined): Promise<void> {
    return this.#writes(async () => {
      const entries = new Map(this.#stored);
      if (entry) entries.set(id, entry);
      else entries.delete(id);
      await this.#options.devices.save([...entries.values()]).catch((cause: unknown) => {
        throw new ShoalError(
          'internal',
          `the list of replicated volumes can't be saved: ${messageOf(cause)}`,
          { cause },
        );
      });
      this.#stored = entries;
    });
  }
}

function unpaired(entry: MirrorEntry, fields: Partial<MirrorEntry>): MirrorEntry {
  const wasPaired = entry.wasPaired || entry.pair !== undefined;
  return {
    ...entry,
    wasPaired,
    pair: undefined,
    term: undefined,
    addedIn: undefined,
    isReleased: false,
    isStale: undefined,
    ...fields,
  };
}

function volumeOf({ entry, isUsable }: Mirror): EngineVolume {
  const { name, labels, marker, folder } = entry;
  return {
    name,
    labels,
    isExternal: false,
    mirrorFolder: folder,
    ...(marker && { marker }),
    ...(isUsable && { directory: dataDirectoryOf(entry) }),
  };
}
