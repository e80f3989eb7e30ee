/** How `shoal dashboard` tells the page which cluster it shows. */

/** A header of each forwarded response. Its value is a `Connection` as URI-encoded JSON. */
export const connectionHeader = 'shoal-connection';

export interface Connection {
  /** The name of the cluster's context. */
  readonly name?: string | undefined;
  /** The values of `x-shoal-context` that stand for this cluster. */
  readonly aliases: readonly string[];
  /** The manager in use, as a value for -H. */
  readonly url: string;
  /** The flags with which `shoal` reaches this cluster. */
  readonly flags: string;
}
