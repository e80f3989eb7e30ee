/** The headers by which `shoal` differs from other clients. */
import { withPlainCommands } from '../syntax/recommended-commands.ts';

/** `shoal` sends its release in this header with every request, also for its dashboard. Managers apply Shoal's defaults to its services, and Swarm's to those of other clients. */
export const clientHeader = 'shoal-client';

/** A client that sends this header fills in the placeholders of recommended commands itself. */
export const placeholdersHeader = 'shoal-placeholders';

export type RequestHeaders = Readonly<Record<string, unknown>>;

/** Returns the text of a response as the client that sent `headers` can print it. */
export function textFor(headers: RequestHeaders, text: string): string {
  return placeholdersHeader in headers ? text : withPlainCommands(text);
}
