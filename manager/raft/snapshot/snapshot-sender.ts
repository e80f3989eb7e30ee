/**
 * Sends a snapshot to another member in chunks over gRPC. A large snapshot is sent from a worker thread.
 *
 * gRPC copies each chunk several times, and every 64 MB of copies makes V8's garbage collector scan the whole heap. With a million objects in the heap,
 * that would stall the leader. The worker thread's heap holds only the chunks.
 */
import { isMainThread, parentPort, workerData } from 'node:worker_threads';
import type { NodeIdentity } from '../../../proto/rpc/grpc.ts';
import { managerChannel } from '../../../proto/rpc/manager-channel.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import { isShared } from '../../event-loop/shared-memory.ts';
import { lowerThreadPriority, runInWorker } from '../../event-loop/worker-thread.ts';
import { splitIntoChunks } from './snapshot.ts';

/** The size of a chunk. Several are in memory at a time, and each is copied several times. */
const chunkBytes = 2 ** 17;
const jobName = 'shoal-snapshot-sender';
/** The worker's heap limit, which is enough for gRPC's modules and the chunks in memory. */
const heapMegabytes = 128;

/** A snapshot for another member. */
export interface SnapshotOffer {
  readonly clusterId: string;
  /** The Raft message that announces the snapshot, encoded by encodeMessages without the snapshot's data. */
  readonly announcement: Uint8Array;
  readonly data: Uint8Array;
  /** The transfer's deadline, in ms since the epoch. */
  readonly deadline: number;
}

/** How to connect to the receiver. */
export interface SnapshotTarget {
  readonly address: string;
  readonly identity: NodeIdentity;
}

interface Job {
  readonly name: typeof jobName;
  readonly target: SnapshotTarget;
  readonly offer: SnapshotOffer;
}

/** Sends a snapshot over a connection of its own. Rejects with an Error that says why it was not accepted. */
export function sendSnapshot(target: SnapshotTarget, offer: SnapshotOffer): Promise<void> {
  return isShared(offer.data) ? sendInWorker(target, offer) : sendOverGrpc(target, offer);
}

async function sendInWorker(target: SnapshotTarget, offer: SnapshotOffer): Promise<void> {
  const job: Job = { name: jobName, target, offer };
  const failure = await runInWorker<string | undefined>(import.meta.url, job, heapMegabytes);
  if (failure !== undefined) throw new Error(failure);
}

function sendOverGrpc({ address, identity }: SnapshotTarget, offer: SnapshotOffer): Promise<void> {
  const { clusterId, announcement, data, deadline } = offer;
  const channel = managerChannel(address, identity);
  return new Promise((resolve, reject) => {
    const call = channel.client('Raft').InstallSnapshot({ deadline }, (error) => {
      channel.close();
      if (error === null) resolve();
      else reject(new Error(error.details));
    });
    const chunks = splitIntoChunks(data, chunkBytes);
    let isFirst = true;
    const push = () => {
      for (let next = chunks.next(); !next.done; next = chunks.next()) {
        const head = isFirst
          ? { message: Buffer.from(announcement), total_bytes: data.length, cluster_id: clusterId }
          : {};
        isFirst = false;
        // Chunks must be Buffers, because the protobuf encoder copies any other type.
        const { offset, data: chunk } = next.value;
        const bytes = Buffer.from(chunk.buffer, chunk.byteOffset, chunk.length);
        if (!call.write({ ...head, data: bytes, offset })) return;
      }
      call.end();
    };
    call.on('error', () => {});
    call.on('drain', push);
    push();
  });
}

/** Resolves with the reason of a failure. */
async function run({ target, offer }: Job): Promise<string | undefined> {
  try {
    await sendOverGrpc(target, offer);
    return undefined;
  } catch (error) {
    return messageOf(error);
  }
}

const input = workerData as Job | null;
if (!isMainThread && input?.name === jobName) {
  lowerThreadPriority();
  void run(input).then((failure) => parentPort?.postMessage(failure));
}
