/** What `shoal doctor` looks at, and what it reports. */
import type { NodeId } from '../../proto/objects/ids.ts';

export interface ExaminedUser {
  readonly Name: string;
  readonly ExpiresAt: string;
}

export interface Finding {
  /** A node's name, `service NAME`, `volume NAME`, `user NAME`, or `cluster`. */
  readonly where: string;
  readonly what: string;
  /** Commands or sentences, one a line. */
  readonly remedy: string;
  /** What `--fix` does about it. */
  readonly fix?: { readonly action: 'renew-certificate' | 'prune-images'; readonly nodeId: NodeId };
}

/** The first few of many names. */
export function someOf(names: readonly string[]): string {
  return names.length > 6 ? `${names.slice(0, 5).join(', ')} and ${names.length - 5} more` : names.join(', ');
}
