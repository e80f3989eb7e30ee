/** Reads the messages with which the engine rejects networks and containers on them. It has no codes for these. */
import { isShoalError } from '../../proto/runtime/errors.ts';

/** The bridge of ours that the engine still has for another network. */
export function conflictingBridgeIn(message: string): string | undefined {
  return /conflicts with network [0-9a-f]{64} \((shoal\d+)\): networks have /.exec(message)?.[1];
}

/** The interface of ours that has the name of the bridge that the engine wants to create. */
export function placeholderIn(message: string): string | undefined {
  return /existing interface (shoal\d+) is not a bridge/.exec(message)?.[1];
}

/** Whether the engine rejected a container because one of its networks does not exist. */
export function isMissingNetwork(error: unknown): boolean {
  return isShoalError(error) && /network .*not found/i.test(error.message);
}
