/**
 * Imports and exports volumes as tar archives. The request or response body is streamed through the node's connection to this
 * manager. The operation is cancelled when its client disconnects.
 */
import { once } from 'node:events';
import type { Duplex } from 'node:stream';
import type { Request, Router } from 'express';
import { retryOnConflict } from '../../../../proto/api/conflict-retry.ts';
import type { VolumeId } from '../../../../proto/objects/ids.ts';
import { nodeName } from '../../../../proto/objects/node.ts';
import type { Volume } from '../../../../proto/objects/objects.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { type Clock, untilAborted, within } from '../../../../proto/runtime/runtime.ts';
import {
  type ImportOperation,
  operationHeader,
  type StartedOperation,
} from '../../../../proto/volumes/operations.ts';
import type { Change } from '../../../model/change.ts';
import { volumesOfOperation, withOperation } from '../../../model/volumes/operations.ts';
import type { ApiHost, ManagedCluster } from '../../api-host.ts';
import { lookupNode } from '../../http/lookup.ts';
import { commit, idMaker, managedCluster, pathParameter, query, strictFlag } from '../../http/request.ts';
import { type ResponseStream, streamResponse } from '../../http/response-stream.ts';
import { type ArchiveStart, exportChange, importChange } from './archive-plan.ts';
import { cancelOperation } from './moves.ts';
import { importCondition } from './sent-files.ts';
import { volumeNameOf } from './volume-lookup.ts';

const outcomeWaitMs = 3_000;

/** These handlers must be installed before the middleware that limits and reads request bodies. */
export function addVolumeArchiveHandlers(router: Router, host: ApiHost): void {
  router.post('/swarm/volumes/:name/import', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const start = startOf(host, cluster, request);
    const node = query(request, 'node') ? lookupNode(cluster, query(request, 'node')) : undefined;
    const options = {
      node,
      isForced: strictFlag(request, 'force'),
      dataBytes: sizeOf(request),
      ifUnwritten: importCondition(cluster.store, query(request, 'if-unwritten')),
      newId: idMaker(host)<VolumeId>(),
    };
    await streamResponse(response, async (stream) => {
      const transfer = new ClientTransfer(cluster, host.clock, start.id, stream);
      const started = await transfer.run(
        () => importChange(cluster.store, start, options),
        (socket) => upload(request, socket, transfer),
      );
      stream.begin('application/json');
      await stream.send(`${JSON.stringify(started)}\n`);
    });
  });
  router.post('/swarm/volumes/:name/export', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const start = startOf(host, cluster, request);
    const options = { stopsUsers: strictFlag(request, 'stop'), isLive: strictFlag(request, 'live') };
    await streamResponse(response, async (stream) => {
      const transfer = new ClientTransfer(cluster, host.clock, start.id, stream);
      await transfer.run(
        () => exportChange(cluster.store, start, options),
        async (socket) => {
          response.setHeader(operationHeader, start.id);
          stream.begin('application/x-tar');
          for await (const bytes of socket) await stream.send(bytes);
          // Wait for the operation's outcome, because only that shows whether tar has read all files.
          await transfer.ended;
        },
      );
    });
  });
}

function sizeOf(request: Request): number {
  const size = query(request, 'size') || '0';
  if (/^\d{1,15}$/.test(size)) return Number(size);
  throw new ShoalError('invalid-argument', 'size must be a number of bytes');
}

function startOf(host: ApiHost, { store, nodeId }: ManagedCluster, request: Request): ArchiveStart {
  const name = volumeNameOf(store, pathParameter(request, 'name'));
  return { name, id: idMaker(host)(), relay: nodeId, now: host.clock.now() };
}

/** Resolves only when the node has unpacked everything, so that a faulty archive makes this request fail. */
async function upload(request: Request, socket: Duplex, transfer: ClientTransfer): Promise<void> {
  try {
    request.pipe(socket.resume());
    await transfer.during(once(request, 'end'));
  } finally {
    request.unpipe().resume();
  }
  socket.end();
  await transfer.update({ IsUploaded: true });
  const volume = await transfer.until(({ Operation }) => (Operation as ImportOperation)?.Step !== 'copy');
  if (!volume?.Operation) await transfer.ended;
}

/** Tracks an import or export while its client is connected. */
class ClientTransfer {
  /** Resolves when the operation has succeeded, and rejects with its error. */
  ended: Promise<void> = Promise.resolve();
  readonly #cluster: ManagedCluster;
  readonly #clock: Clock;
  readonly #id: string;
  readonly #stream: ResponseStream;
  #volumeId: VolumeId | undefined;

  constructor(cluster: ManagedCluster, clock: Clock, id: string, stream: ResponseStream) {
    this.#clock = clock;
    this.#cluster = cluster;
    this.#id = id;
    this.#stream = stream;
  }

  /** Stores the operation, and calls `carry` with the node's connection. */
  async run(start: () => Change, carry: (socket: Duplex) => Promise<void>): Promise<StartedOperation> {
    const cluster = this.#cluster;
    const connected = new Promise<Duplex>((resolve) => {
      const stop = cluster.volumeTransfers.expect(this.#id, (socket) => {
        this.#stream.onEnd(() => socket.destroy());
        resolve(socket);
      });
      this.#stream.onEnd(stop);
    });
    const { ID, Spec, Operation } = await retryOnConflict(async () => {
      const change = start();
      await commit(cluster, [change]);
      return (change as { object: Volume }).object;
    });
    this.#volumeId = ID;
    this.ended = this.#outcome(Spec.Name, Operation!.Kind);
    try {
      await carry(await this.during(connected));
    } catch (error) {
      // Prefer the node's own error, which is more informative than the error about the closed connection.
      const cause = await within(this.#clock, outcomeWaitMs, this.ended).catch((failure: unknown) => failure);
      await cancelOperation(cluster, this.#id).catch(() => {});
      throw cause ?? error;
    }
    const { Target } = Operation as ImportOperation;
    const node = cluster.store.get('node', Target);
    return { ID: this.#id, Volumes: [Spec.Name], Node: node ? nodeName(node) : Target };
  }

  /** Resolves with the result of `work`, unless the operation fails or the client disconnects first. */
  during<T>(work: Promise<T>): Promise<T> {
    return untilAborted(Promise.race([work, this.ended.then(() => work)]), this.#stream.signal);
  }

  /** Resolves with the volume's record once `condition` holds, or with undefined once the record is removed. */
  until(condition: (volume: Volume) => boolean): Promise<Volume | undefined> {
    const { store } = this.#cluster;
    const reached = new Promise<Volume | undefined>((resolve) => {
      const check = (): void => {
        const volume = store.get('volume', this.#volumeId);
        if (!volume || condition(volume)) resolve(volume);
      };
      this.#stream.onEnd(store.onCommit(check));
      check();
    });
    return untilAborted(reached, this.#stream.signal);
  }

  update(fields: Partial<ImportOperation>): Promise<void> {
    return retryOnConflict(async () => {
      const volumes = volumesOfOperation(this.#cluster.store, this.#id);
      const operation = volumes[0]?.Operation;
      if (operation) await commit(this.#cluster, withOperation(volumes, { ...operation, ...fields }));
    });
  }

  async #outcome(name: string, kind: string): Promise<void> {
    const { Outcome } = (await this.until(({ Operation }) => Operation?.ID !== this.#id)) ?? {};
    const error = Outcome?.ID === this.#id ? Outcome.Error : 'the volume was removed';
    if (error !== undefined)
      throw new ShoalError('failed-precondition', `the ${kind} of volume ${name} failed: ${error}`);
  }
}
