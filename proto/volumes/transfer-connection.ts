/** A connection for the data of a volume. The manager answers when the other end is there; bytes flow in both directions. */
import type { Duplex } from 'node:stream';
import { type ConnectionOptions, openConnection } from '../bulk/connection.ts';
import { transferProtocol } from '../rpc/link-version.ts';
import type { TransferChannel } from './transfer-requests.ts';

/** Rejects with the manager's error, or with 'unavailable'. */
export async function openTransfer(
  { address, operation, id }: TransferChannel,
  options: ConnectionOptions,
): Promise<Duplex> {
  return (await openConnection(address, transferProtocol, { operation, id }, options)).socket;
}
