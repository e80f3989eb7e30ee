/**
 * Imports and exports a volume as a tar archive. The client is connected to one manager, the relay, and its stream can't be
 * replayed. So an interrupted transfer fails the operation and changes nothing.
 */
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { ExportOperation, ImportOperation } from '../../../proto/volumes/operations.ts';
import type { TransferChannel } from '../../../proto/volumes/transfer-requests.ts';
import { sourceOf } from '../../model/volumes/operations.ts';
import type { OperationRun } from './operation-run.ts';
import { replaceData, untilUsersStopped } from './replace-data.ts';

export async function runImport(run: OperationRun<ImportOperation>): Promise<void> {
  await replaceData(run, {
    prepare: async () => ({ program: 'tar', dataBytes: run.operation.DataBytes }),
    async fill(_volume, staging) {
      const onProgress = ({ bytes }: { bytes: number }) => run.report({ Text: 'receiving', Bytes: bytes });
      const request = { staging, channel: channelOf(run) };
      await run.request(run.operation.Target, 'receive-archive', request, { onProgress });
      // If the client's tar fails, the client sends a well-formed archive with files missing, and then aborts the request.
      if (!(await run.until(() => run.operation.IsUploaded === true, run.unreachableMs)))
        throw new ShoalError('unavailable', 'the upload was interrupted');
    },
    finish: () => requireUnwritten(run),
  });
}

/** The client has compared the data too, but only now the tasks have stopped. */
async function requireUnwritten(run: OperationRun<ImportOperation>): Promise<void> {
  const { IfUnwritten, Source } = run.operation;
  if (!IfUnwritten) return;
  const { Spec, Sent } = run.volumes()[0]!;
  const Digests = Sent?.Versions.slice(-1).map(({ Digest }) => Digest) ?? [];
  const { Digest } = await run.request(Source, 'compare', { name: Spec.Name, Digests, ...IfUnwritten });
  if (Digest === undefined)
    throw new ShoalError(
      'conflict',
      'a container has written to it meanwhile, so its data was kept. Repeat the command to see the ways to continue',
    );
}

export async function runExport(run: OperationRun<ExportOperation>): Promise<void> {
  const { Source, StopsUsers, IsLive } = run.operation;
  if (StopsUsers) await untilUsersStopped(run, true);
  const channel = channelOf(run);
  const request = { ...sourceOf(run.volumes()[0]!), channel, isLive: IsLive === true };
  const onProgress = ({ bytes }: { bytes: number }) => run.report({ Text: 'sending', Bytes: bytes });
  await run.request(Source, 'send-archive', request, { onProgress });
}

function channelOf(run: OperationRun<ImportOperation> | OperationRun<ExportOperation>): TransferChannel {
  const { ID, Relay } = run.operation;
  const relay = run.context.members().find(({ nodeId }) => nodeId === Relay);
  if (!relay)
    throw new ShoalError(
      'failed-precondition',
      'the node that the client is connected to is no longer a manager',
    );
  return { address: relay.address, operation: ID, id: ID };
}
