/** What Shoal records about a snapshot, as restic's tags NAME=VALUE. Pure. */

export interface SnapshotFacts {
  /** The id of the cluster. Retention leaves the snapshots of other clusters and stacks alone. */
  readonly cluster: string;
  /** Empty outside of stacks. */
  readonly stack: string;
  /**
   * The same while a volume's data continues. Retention leaves other series alone, so that the backups of a volume
   * that started empty again never replace those with its former data.
   */
  readonly series: string;
  /** The same for the snapshots of volumes that were backed up together, and for a backup that a new leader repeats. */
  readonly run: string;
  /** `pause`, `live`, `dump` or `cluster`; empty for a snapshot that Shoal did not make. */
  readonly mode: string;
  /** The name of the node that made it. */
  readonly node: string;
  /** The total length of its files. */
  readonly bytes: number;
  /** The other volumes of its run. */
  readonly together: readonly string[];
}

export interface Snapshot extends SnapshotFacts {
  readonly id: string;
  /** RFC 3339. */
  readonly time: string;
}

/** restic splits tags at commas. */
export function tagOf(name: keyof SnapshotFacts, value: string | number): string {
  return `${name}=${encodeURIComponent(value)}`;
}

export function tagsOf({ together, ...facts }: SnapshotFacts): string[] {
  return [
    ...Object.entries(facts).map(([name, value]) => tagOf(name as keyof SnapshotFacts, value)),
    ...together.map((name) => tagOf('together', name)),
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

/** The form that restic shows. */
export function shortId(id: string): string {
  return id.slice(0, 8);
}

/** The newest snapshot for `latest`, else those whose id begins with `wanted`. */
export function snapshotsMatching<T extends { readonly id: string }>(all: readonly T[], wanted: string): T[] {
  return wanted === 'latest' ? all.slice(-1) : all.filter(({ id }) => wanted !== '' && id.startsWith(wanted));
}
