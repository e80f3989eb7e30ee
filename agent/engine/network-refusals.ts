/** Recognizes the engine's network errors by their messages, because these errors have no codes. */
import { isShoalError } from '../../proto/runtime/errors.ts';

/** Returns the name of a Shoal bridge if `message` says that the engine still uses that bridge for another network. */
export function conflictingBridgeIn(message: string): string | undefined {
  return /conflicts with network [0-9a-f]{64} \((shoal\d+)\): networks have /.exec(message)?.[1];
}

/** Returns the name of a Shoal interface if `message` says that the engine can't create a bridge because that interface has its name. */
export function placeholderIn(message: string): string | undefined {
  return /existing interface (shoal\d+) is not a bridge/.exec(message)?.[1];
}

/** Whether the engine rejected a container because one of its networks does not exist. */
export function isMissingNetwork(error: unknown): boolean {
  return isShoalError(error) && /network .*not found/i.test(error.message);
}
