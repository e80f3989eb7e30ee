/** Parses the engine's error messages about networks and the containers on them, because the engine has no codes for these errors. */
import { isShoalError } from '../../proto/runtime/errors.ts';

/** Returns the Shoal bridge that, according to `message`, the engine still uses for another network. */
export function conflictingBridgeIn(message: string): string | undefined {
  return /conflicts with network [0-9a-f]{64} \((shoal\d+)\): networks have /.exec(message)?.[1];
}

/** Returns the Shoal interface that, according to `message`, occupies the name of a bridge that the engine wants to create. */
export function placeholderIn(message: string): string | undefined {
  return /existing interface (shoal\d+) is not a bridge/.exec(message)?.[1];
}

/** Whether the engine rejected a container because one of its networks does not exist. */
export function isMissingNetwork(error: unknown): boolean {
  return isShoalError(error) && /network .*not found/i.test(error.message);
}
