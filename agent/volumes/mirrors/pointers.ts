/**
 * Keeps the engine's volumes that point to mirrors. In: the mirrors' entries, and starts of containers. Out: those volumes, containers that
 * get the mirror's data, and a report of what containers have written elsewhere.
 */
import type { UnreplicatedData } from '../../../proto/objects/pair.ts';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { ClockAndLog, Timer } from '../../../proto/runtime/runtime.ts';
import { takingTurns } from '../../../proto/runtime/turns.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { Engine } from '../../engine/engine.ts';
import { removeEngineVolume } from '../../engine/volume-removal.ts';
import { dataDirectoryOf, type MirrorEntry } from './devices.ts';
import type { EngineMount, EngineMounts } from './engine-mounts.ts';

/** The label of the engine's volume that points to a mirror. Its value is the mirror's id. */
export const pointerLabel = 'shoal.volume.mirror';
/** A check is repeated while it fails or finds something, because no event tells that the user has removed the files. */
const checkAgainMs = 5_000;

export interface PointersOptions extends ClockAndLog {
  readonly engine: Pick<Engine, 'volumes' | 'remove'>;
  /** Absent on a simulated engine, which mounts nothing. */
  readonly mounts?: EngineMounts | undefined;
  readonly entryNamed: (name: string) => MirrorEntry | undefined;
  /** Called when a result of `unreplicated` may have changed. */
  readonly onChecked: () => void;
}

export class Pointers {
  readonly #options: PointersOptions;
  /** Starts and checks take turns, because both count the mounts. */
  readonly #inTurn = takingTurns();
  readonly #unreplicated = new Map<string, UnreplicatedData>();
  readonly #nextChecks = new Map<string, Timer>();

  constructor(options: PointersOptions) {
    this.#options = options;
  }

  stop(): void {
    for (const timer of this.#nextChecks.values()) timer.cancel();
    this.#nextChecks.clear();
  }

  unreplicated(name: string): UnreplicatedData | undefined {
    return this.#unreplicated.get(name);
  }

  /** Throws while a container writes somewhere else than to the mirror, because a copy of the mirror would lack those writes. */
  requireAllWrites(name: string): void {
    requireNoBareUser(name, this.unreplicated(name)?.Containers ?? []);
  }

  /** Creates the engine's volume for a mirror. Users may have pruned it, and the engine would then give a container an empty volume. */
  async ensure(entry: MirrorEntry): Promise<void> {
    const { engine, mounts } = this.#options;
    const { name, id, labels } = entry;
    const present = await engine.volumes.inspect(name);
    if (present?.labels[pointerLabel] === id) {
      if (!mounts) return;
      // Without a mount point, the engine has lost the volume's options, as older engines can in a power cut.
      if (present.mountPoint) return mounts.ensureMountPoint({ entry, mountPoint: present.mountPoint });
    }
    if (present && !(pointerLabel in present.labels))
      throw new ShoalError(
        'failed-precondition',
        `the engine has another volume ${name}, which hides the replicated volume: save its files, and remove it with "docker volume rm ${name}"`,
      );
    if (present) await this.remove(entry);
    const options = { type: 'none', o: 'bind', device: dataDirectoryOf(entry) };
    await engine.volumes.create(name, { ...labels, [pointerLabel]: id }, options);
    this.checkIn(0, name);
  }

  /** Removes the engine's volume, but keeps the files of its bare directory. Throws 'in-use' while a container needs the volume. */
  async remove(entry: MirrorEntry): Promise<void> {
    await this.#check(entry);
    this.requireAllWrites(entry.name);
    const { engine, mounts } = this.#options;
    const { mountPoint, labels = {} } = (await engine.volumes.inspect(entry.name)) ?? {};
    // After a forced unmount, the engine still unmounts the volume first, which fails without the mount point.
    if (mountPoint && pointerLabel in labels) await mounts?.ensureMountPoint({ entry, mountPoint });
    await removeEngineVolume(engine, entry.name);
  }

  /** Runs `start` while the engine's mount point shows the mirror, so that the container gets the data even if the engine mounts nothing. */
  whileMounted(entry: MirrorEntry, containerId: string, start: () => Promise<void>): Promise<void> {
    const { engine, mounts } = this.#options;
    if (!mounts) return start();
    const { name } = entry;
    return this.#inTurn(name, async () => {
      const mountPoint = (await engine.volumes.inspect(name))?.mountPoint;
      if (!mountPoint)
        throw new ShoalError('failed-precondition', `volume ${name} was removed from the engine`);
      const mount = { entry, mountPoint };
      // A new mount would also appear in such a container, whose program would then mix both sets of data.
      requireNoBareUser(name, await this.#usersOfBareDirectory(mounts, mount));
      let mustUnbind = await mounts.bind(mount);
      try {
        await start();
      } catch (error) {
        // An engine that didn't answer may still start the container.
        if (isShoalError(error, 'unavailable')) mustUnbind = false;
        throw error;
      } finally {
        if (mustUnbind) await mounts.unbind(mount, containerId).catch((error) => this.#warn(name, error));
        this.checkIn(checkAgainMs, name);
      }
    });
  }

  /** Looks for containers and files on the volume's bare directory after a delay. */
  checkIn(delayMs: number, name: string): void {
    const { clock, mounts, entryNamed } = this.#options;
    if (!mounts) return;
    this.#nextChecks.get(name)?.cancel();
    const timer = clock.after(delayMs, async () => {
      const entry = entryNamed(name);
      let isSettled = false;
      try {
        if (entry) await this.#check(entry);
        else this.#unreplicated.delete(name);
        isSettled = !this.#unreplicated.has(name);
      } catch (error) {
        if (!isShoalError(error, 'unavailable')) this.#warn(name, error);
      }
      if (this.#nextChecks.get(name) !== timer) return;
      if (isSettled) this.#nextChecks.delete(name);
      else this.checkIn(checkAgainMs, name);
    });
    this.#nextChecks.set(name, timer);
  }

  async #check(entry: MirrorEntry): Promise<void> {
    const { engine, mounts, onChecked } = this.#options;
    if (!mounts) return;
    await this.#inTurn(entry.name, async () => {
      const volume = await engine.volumes.inspect(entry.name);
      const mountPoint = volume?.labels[pointerLabel] && (volume.mountPoint ?? volume.directory);
      let Containers: string[] = [];
      if (mountPoint) {
        const mount = { entry, mountPoint };
        await mounts.leaveOneMount(mount);
        Containers = await this.#usersOfBareDirectory(mounts, mount);
        if (Containers.length === 0) await mounts.keepFiles(mount);
      }
      const Directories = await mounts.keptDirectories(entry);
      if (Containers.length + Directories.length === 0) this.#unreplicated.delete(entry.name);
      else this.#unreplicated.set(entry.name, { Containers, Directories });
    });
    onChecked();
  }

  /** Returns the names of the containers that run on the bare directory. */
  async #usersOfBareDirectory(mounts: EngineMounts, mount: EngineMount): Promise<string[]> {
    const containers = await this.#options.engine.volumes.containersUsing(mount.entry.name);
    const runningIds = containers.filter(({ phase }) => phase === 'running').map(({ id }) => id);
    const userIds = runningIds.length > 0 ? await mounts.usersOfBareDirectory(mount, runningIds) : [];
    return containers.filter(({ id }) => userIds.includes(id)).map(({ name }) => name);
  }

  #warn(volume: string, error: unknown): void {
    this.#options.log.warn(
      { volume, reason: messageOf(error) },
      'the engine’s mount of a replicated volume can’t be checked; trying again',
    );
  }
}

function requireNoBareUser(name: string, [container]: readonly string[]): void {
  if (!container) return;
  throw new ShoalError(
    'in-use',
    `container ${container} runs without the data of volume ${name}, and its writes are not in the volume: "${shoal} doctor" shows what to do`,
  );
}
