/** What Shoal records about a snapshot, as restic's tags NAME=VALUE. Pure. */

export interface SnapshotFacts {
  /** The id of the cluster. Retention leaves the snapshots of other clusters and stacks alone. */
  readonly cluster: string;
  /** The volume's stack. Empty when the volume belongs to no stack. */
  readonly stack: string;
  /**
   * Identifies one continuous history of a volume's data. Retention ignores other series. So if a volume starts again empty, its new backups never
   * displace the backups of its former data.
   */
  readonly series: string;
  /** Identifies one backup run. Volumes that are backed up together share this id, and a new leader's retry reuses it. */
  readonly run: string;
  /** `pause`, `live`, `dump` or `cluster`; empty for a snapshot that Shoal did not make. */
  readonly mode: string;
  /** The name of the node that made the snapshot. */
  readonly node: string;
  /** The total size of the snapshot's files. */
  readonly bytes: number;
  /** The other volumes of the same run. */
  readonly together: readonly string[];
}

export interface Snapshot extends SnapshotFacts {
  readonly id: string;
  /** When the snapshot was made, in RFC 3339. */
  readonly time: string;
}

/** restic splits tags at commas. */
export function formatTag(name: keyof SnapshotFacts, value: string | number): string {
  return `${name}=${encodeURIComponent(value)}`;
}

export function formatTags({ together, ...facts }: SnapshotFacts): string[] {
  return [
    ...Object.entries(facts).map(([name, value]) => formatTag(name as keyof SnapshotFacts, value)),
    ...together.map((name) => formatTag('together', name)),
  ];
}

/** Reads the output of `restic snapshots --json`. The oldest comes first. */
export function parseSnapshots(json: string): Snapshot[] {
  const listed = (JSON.parse(json) ?? []) as { id: string; time: string; tags?: string[] | null }[];
  return listed
    .map(({ id, time, tags }) => {
      const values = new URLSearchParams((tags ?? []).join('&'));
      const text = (name: keyof SnapshotFacts) => values.get(name) ?? '';
      return {
        id,
        time: new Date(time).toISOString(),
        cluster: text('cluster'),
        stack: text('stack'),
        series: text('series'),
        run: text('run'),
        mode: text('mode'),
        node: text('node'),
        bytes: Number(text('bytes')) || 0,
        together: values.getAll('together'),
      };
    })
    .sort((left, right) => left.time.localeCompare(right.time));
}

/** Shortens a snapshot's id as restic does. */
export function shortId(id: string): string {
  return id.slice(0, 8);
}

/** Returns the newest snapshot if `wanted` is `latest`, and otherwise the snapshots whose id begins with `wanted`. */
export function snapshotsMatching<T extends { readonly id: string }>(all: readonly T[], wanted: string): T[] {
  return wanted === 'latest' ? all.slice(-1) : all.filter(({ id }) => wanted !== '' && id.startsWith(wanted));
}
