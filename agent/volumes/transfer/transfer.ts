/**
 * Copies and replaces the data of volumes. In: the leader's requests (proto/volumes/transfer-requests.ts). Out: runs of
 * rsync and tar on connections to a manager, staging volumes and old copies. A request names volumes, never a path or
 * an argument of a program.
 */

import { statfs } from 'node:fs/promises';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { type ConnectionOptions, openConnection } from '../../../proto/bulk/connection.ts';
import { clusterDigestOf } from '../../../proto/images/cluster-images.ts';
import { taskIdLabel } from '../../../proto/objects/container-labels.ts';
import { isSameData } from '../../../proto/objects/volume.ts';
import { transferProtocol } from '../../../proto/rpc/link-version.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import { type Timer, untilAborted } from '../../../proto/runtime/runtime.ts';
import { takingTurns } from '../../../proto/runtime/turns.ts';
import { oldCopyLabel, stagingLabel } from '../../../proto/volumes/copy-names.ts';
import type { VolumeRequestOf } from '../../../proto/volumes/requests.ts';
import type {
  DirectoryDigest,
  SourceVolume,
  TransferChannel,
  TransferRequests,
} from '../../../proto/volumes/transfer-requests.ts';
import type { EngineVolume } from '../../engine/engine-volumes.ts';
import type { VolumeContext, VolumeHandlers } from '../handler-types.ts';
import { requireOneFileSystem } from '../host-directories.ts';
import { activate, directoryOf, retire, stagingDirectory } from './data-swap.ts';
import { computeDigest, KeptHashes } from './kept-hashes.ts';
import { flushFileSystem } from './programs.ts';
import { dropHardLinks, hasHardLinks, receiveDirectory, requireRsync, sendDirectory } from './rsync.ts';
import { receiveArchive, requireRemappedOwners, requireTar, sendArchive } from './tar.ts';

const progressIntervalMs = 500;
const flushIntervalMs = 1_000;
/** The safety margin on the required disk space. The engine and the daemon need space too, and sizes vary by file system. */
const spareShare = 0.02;
const spareBytes = 16 * 2 ** 20;

interface Call {
  readonly signal: AbortSignal;
  progress?(progress: { bytes: number }): void;
}

/** Runs `work` while the writers of the volume `name` are paused, and returns the length of the pause. */
type Pausing = (
  pause: { readonly name: string; readonly maxPauseMs: number; readonly signal: AbortSignal },
  work: (signal: AbortSignal) => Promise<void>,
) => Promise<number>;

export function transferHandlers(
  context: VolumeContext,
  pausing: Pausing,
): VolumeHandlers<keyof TransferRequests> {
  const { volumes, engine, clusterImages } = context;
  const transfers = new Transfers(context);
  const inTurn = takingTurns();
  const done = (work: Promise<unknown>) => work.then(() => ({}));
  return {
    'describe-source': (source, { signal }) => transfers.describe(source, signal),
    async 'list-containers'({ name }) {
      const running = (await volumes.containersUsing(name)).filter(({ phase }) => phase === 'running');
      return {
        containers: running.map(({ name, labels, isWriter }) => ({
          name,
          taskId: labels[taskIdLabel],
          isWriter,
        })),
      };
    },
    'pull-image': ({ image, registryAuth }, { signal, progress }) =>
      done(
        clusterImages && clusterDigestOf(image)
          ? clusterImages.ensure(image, signal, (waitsFor) => progress({ waitsFor }))
          : engine.pull(image, registryAuth, signal),
      ),
    'create-staging': (request, { signal }) =>
      done(inTurn(request.staging, () => transfers.createStaging(request, signal))),
    'send-copy': (request, call) => done(transfers.sendCopy(request, { signal: call.signal })),
    'send-paused-copy': (request, { signal }) => transfers.sendPausedCopy(request, pausing, signal),
    'receive-copy': (request, call) => inTurn(request.staging, () => transfers.receiveCopy(request, call)),
    'keep-hashes': ({ name }, { signal }) => done(transfers.keepHashes(name, signal)),
    'hash-files': ({ name }, { signal }) => done(transfers.hashFiles(name, signal)),
    'digest-source': (source, { signal }) => transfers.digestSource(source, signal),
    'digest-staging': ({ staging, isPerFile }, { signal }) =>
      inTurn(staging, async () =>
        transfers.digest(staging, await stagingDirectory(context, staging), isPerFile, signal),
      ),
    'send-archive': (request, call) => done(transfers.sendArchive(request, call)),
    'receive-archive': (request, call) =>
      done(inTurn(request.staging, () => transfers.receiveArchive(request, call))),
    'flush-staging': ({ staging }, { signal }) =>
      done(inTurn(staging, async () => flushFileSystem(await stagingDirectory(context, staging), signal))),
    activate: ({ name, staging, marker }) =>
      done(
        inTurn(staging, () =>
          inTurn(name, async () => {
            // Otherwise a task's last changes would be saved into the new data.
            await context.writtenFiles?.share(name);
            await activate(context, name, staging, marker);
            await volumes.protect(name, context.log);
          }),
        ),
      ),
    retire: ({ name, marker }) => done(inTurn(name, () => retire(context, name, marker))),
    'remove-copy': ({ name }) =>
      done(
        inTurn(name, async () => {
          const { labels = {} } = (await volumes.inspect(name)) ?? {};
          if (stagingLabel in labels || oldCopyLabel in labels || volumes.mirrors?.isReplaced(name))
            await volumes.remove(name);
        }),
      ),
  };
}

class Transfers {
  readonly #context: VolumeContext;
  /** The staging volumes whose last rsync pass completed and left no hard links. */
  readonly #withoutLinks = new Set<string>();
  readonly #hashes = new Map<string, KeptHashes>();

  constructor(context: VolumeContext) {
    this.#context = context;
  }

  async source({ name, marker }: SourceVolume): Promise<EngineVolume> {
    await this.#context.writtenFiles?.share(name);
    const volume = await this.#context.volumes.inspect(name);
    if (!volume) throw new ShoalError('not-found', `volume ${name} is missing`);
    directoryOf(volume);
    if (volume.isFile)
      throw new ShoalError(
        'failed-precondition',
        `${volume.hostPath} is a single file, which can't be moved, copied or exported. Back it up, and restore it with --node NODE or with --as NAME`,
      );
    await requireOneFileSystem(volume);
    this.#context.volumes.mirrors?.requireAllWrites(name);
    if (!marker || isSameData(volume.marker, marker)) return volume;
    throw new ShoalError(
      'failed-precondition',
      `volume ${name} is not the one that had the data: it was replaced`,
    );
  }

  async describe(source: SourceVolume, signal: AbortSignal) {
    const { labels } = await this.source(source);
    await requireRsync(signal);
    const size = await this.#context.volumes.measure(source.name, signal);
    const { bytes = 0, diskBytes = 0, files = 0 } = size ?? {};
    return { labels, bytes, diskBytes, files, remap: await this.#remap() };
  }

  async createStaging(request: VolumeRequestOf<'create-staging'>, signal: AbortSignal): Promise<void> {
    const { name, staging, labels, program, freeBytes = 0, remap } = request;
    const { volumes } = this.#context;
    if (program) await (program === 'rsync' ? requireRsync : requireTar)(signal);
    if (remap !== undefined && remap !== (await this.#remap())) {
      throw new ShoalError(
        'failed-precondition',
        `the engines differ in userns-remap: root in a container is ${await this.#remap()} here and ${remap} on the volume's node, so the files would have the wrong owners. Give both engines the same setting`,
      );
    }
    if (request.mirror || volumes.mirrors?.has(name)) await this.#requireOnlyTasks(name);
    const created = await volumes.createStaging(staging, { ...labels, [stagingLabel]: name }, request);
    if (program) await volumes.directories?.setStagedKind(staging, 'directory');
    // A mirror has reserved its space.
    if (created.mirrorFolder) return;
    const { bavail, bsize } = await statfs(directoryOf({ ...created, name }));
    const needed = freeBytes * (1 + spareShare) + spareBytes;
    if (bavail * bsize >= needed) return;
    const mebibytes = (bytes: number) => `${Math.round(bytes / 2 ** 20)} MiB`;
    throw new ShoalError(
      'disk-full',
      `the disk with the volumes has ${mebibytes(bavail * bsize)} free, and ${mebibytes(needed)} are needed`,
    );
  }

  async sendCopy({ channel, isFinal, ...source }: VolumeRequestOf<'send-copy'>, call: Call): Promise<void> {
    const directory = directoryOf(await this.source(source));
    if (isFinal) await this.#requireNoWriter(source.name);
    // After a flush, the next write through mmap updates the file's mtime, so a later pass detects the change.
    else await flushFileSystem(directory, call.signal);
    await this.#connected(channel, call, (connection, signal) =>
      sendDirectory(directory, connection, this.#context, signal),
    );
    if (!isFinal) return;
    await this.#requireNoWriter(source.name);
    await this.source(source);
  }

  /** The pause begins only once the receiver has connected. */
  async sendPausedCopy(request: VolumeRequestOf<'send-paused-copy'>, pausing: Pausing, signal: AbortSignal) {
    const { name, channel, maxPauseMs, isPerFile } = request;
    const directory = directoryOf(await this.source(request));
    let digest!: DirectoryDigest;
    const pausedMs = await this.#connected(channel, { signal }, (connection) =>
      pausing({ name, maxPauseMs, signal }, async (pauseSignal) => {
        [digest] = await Promise.all([
          untilAborted(this.digest(name, directory, isPerFile, pauseSignal), pauseSignal),
          sendDirectory(directory, connection, this.#context, pauseSignal),
        ]);
      }),
    );
    await this.source(request);
    return { digest, pausedMs };
  }

  async receiveCopy(request: VolumeRequestOf<'receive-copy'>, call: Call) {
    const { staging, channel, isFinal, repair } = request;
    const directory = await stagingDirectory(this.#context, staging);
    if (repair === 'links') await dropHardLinks(directory, call.signal);
    const isInPlace = this.#withoutLinks.delete(staging) && !repair;
    const options = { isFinal, isInPlace, comparesContent: repair !== undefined, clock: this.#context.clock };
    const interruption = await this.#connected(channel, call, (connection, signal) =>
      this.#whileFlushing(directory, signal, () =>
        receiveDirectory(directory, connection, { ...options, signal }),
      ),
    ).catch((error: unknown) => this.#explainFull(staging, error));
    if (interruption !== undefined) return { interruption };
    if (!isFinal && !(await hasHardLinks(directory, call.signal))) this.#withoutLinks.add(staging);
    return {};
  }

  async keepHashes(name: string, signal: AbortSignal): Promise<void> {
    if (this.#hashes.has(name)) return;
    const hashes = new KeptHashes(this.#context.clock, signal);
    this.#hashes.set(name, hashes);
    await untilAborted(hashes.ended, signal).finally(() => this.#hashes.delete(name));
  }

  async hashFiles(name: string, signal: AbortSignal): Promise<void> {
    await this.#hashes.get(name)?.update(directoryOf(await this.source({ name })), signal);
  }

  async digest(name: string, directory: string, isPerFile: boolean, signal: AbortSignal) {
    const fromKept = isPerFile ? await this.#hashes.get(name)?.digest(directory) : undefined;
    return fromKept ?? computeDigest(directory, signal, isPerFile);
  }

  async digestSource(
    source: VolumeRequestOf<'digest-source'>,
    signal: AbortSignal,
  ): Promise<DirectoryDigest> {
    const directory = directoryOf(await this.source(source));
    const digest = await this.digest(source.name, directory, source.isPerFile, signal);
    await this.#requireNoWriter(source.name);
    return digest;
  }

  async sendArchive(
    { channel, isLive, ...source }: VolumeRequestOf<'send-archive'>,
    call: Call,
  ): Promise<void> {
    const directory = directoryOf(await this.source(source));
    await requireTar(call.signal);
    if (!isLive) await this.#requireNoWriter(source.name);
    await this.#connected(channel, call, (connection, signal) =>
      sendArchive(directory, connection, isLive, signal),
    );
    if (!isLive) await this.#requireNoWriter(source.name);
  }

  async receiveArchive({ staging, channel }: VolumeRequestOf<'receive-archive'>, call: Call): Promise<void> {
    const directory = await stagingDirectory(this.#context, staging);
    await this.#connected(channel, call, (connection, signal) =>
      this.#whileFlushing(directory, signal, () => receiveArchive(directory, connection, signal)),
    ).catch((error: unknown) => this.#explainFull(staging, error));
    const { remappedRoot } = await this.#context.engine.describe();
    if (remappedRoot) await requireRemappedOwners(directory, remappedRoot, call.signal);
  }

  /** A mirror has its own file system, which can be full while the host's disk is not. */
  #explainFull(staging: string, cause: unknown): never {
    const status = this.#context.volumes.mirrors?.statusOf(staging);
    if (!status || !isShoalError(cause, 'disk-full')) throw cause;
    const reason = status.Error
      ? `the replicated volume can't grow: ${status.Error}`
      : 'the data arrived faster than the replicated volume grew. Import a directory, whose size is known in advance, or first raise the label shoal.volume.headroom of its service to the size of the data';
    throw new ShoalError('disk-full', reason, { cause });
  }

  async #remap(): Promise<string> {
    const { uid = 0, gid = 0 } = (await this.#context.engine.describe()).remappedRoot ?? {};
    return `${uid}:${gid}`;
  }

  /** The engine's volume is replaced when the data enters or leaves a mirror, and even a stopped container prevents that. */
  async #requireOnlyTasks(name: string): Promise<void> {
    const containers = await this.#context.volumes.containersUsing(name);
    const other = containers.find(({ labels }) => !(taskIdLabel in labels));
    if (other)
      throw new ShoalError(
        'in-use',
        `container ${other.name} mounts volume ${name}: remove it with "docker rm ${other.name}"`,
      );
  }

  async #requireNoWriter(name: string): Promise<void> {
    const containers = await this.#context.volumes.containersUsing(name);
    const writer = containers.find(({ phase, isWriter }) => phase === 'running' && isWriter);
    if (writer)
      throw new ShoalError('in-use', `container ${writer.name} writes to volume ${name}: stop it first`);
  }

  /** Runs `work` with the channel's connection, and reports how many bytes it has carried. */
  async #connected<T>(
    channel: TransferChannel,
    { signal, progress }: Call,
    work: (connection: Duplex, signal: AbortSignal) => Promise<T>,
  ): Promise<T> {
    const { clock, identity } = this.#context;
    const connection = await openTransfer(channel, { identity: identity(), clock, signal });
    let timer: Timer | undefined;
    const report = (): void => {
      const { bytesRead, bytesWritten } = connection as Socket;
      progress?.({ bytes: Math.max(bytesRead, bytesWritten) });
      timer = clock.after(progressIntervalMs, report);
    };
    if (progress) report();
    try {
      return await work(connection, signal);
    } catch (error) {
      connection.destroy();
      throw error;
    } finally {
      timer?.cancel();
    }
  }

  /** Flushes periodically while data arrives, so that the last flush is short and a Raft log on the same disk never waits for gigabytes of writes. */
  async #whileFlushing<T>(directory: string, signal: AbortSignal, work: () => Promise<T>): Promise<T> {
    const { clock } = this.#context;
    let isDone = false;
    let flushed: Promise<void> | undefined;
    const flush = (): void => {
      flushed = flushFileSystem(directory, signal).then(() => {
        if (!isDone) timer = clock.after(flushIntervalMs, flush);
      });
      flushed.catch(() => {});
    };
    let timer = clock.after(flushIntervalMs, flush);
    try {
      return await work();
    } finally {
      isDone = true;
      timer.cancel();
      // Linux reports a write error to only one flush, so a later flush would succeed.
      await flushed;
    }
  }
}

/**
 * Opens a connection for a volume's data, and resolves when the other end has connected. Rejects with the manager's error or
 * 'unavailable'.
 */
export async function openTransfer(
  { address, operation, id }: TransferChannel,
  options: ConnectionOptions,
): Promise<Duplex> {
  return (await openConnection(address, transferProtocol, { operation, id }, options)).socket;
}
