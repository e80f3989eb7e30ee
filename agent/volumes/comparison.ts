/** Tells whether a volume still has the files that a client has sent. */
import { digestOfEntries, digestOfListing, listEntries } from '../../proto/volumes/content-digest.ts';
import { type Comparison, type ComparisonResult, holdsOneFile } from '../../proto/volumes/sent-files.ts';

export async function compareVolume(
  name: string,
  directory: string,
  { Digests, MountPoints }: Comparison,
  signal: AbortSignal,
): Promise<ComparisonResult> {
  try {
    const listed = await listEntries(directory, signal);
    const file = holdsOneFile(name) && listed.length === 2 ? listed[1] : undefined;
    const entries = file ? [{ ...file, name: '' }] : listed;
    const { uid, gid } = entries[0]!.stats;
    const Owner = `${uid}:${gid}`;
    const visible = entries.filter(({ name, stats }) => stats.size > 0 || !MountPoints.includes(name));
    for (const candidate of visible.length < entries.length ? [visible, entries] : [entries]) {
      const listing = digestOfListing(candidate);
      if (!Digests.some((digest) => digest.startsWith(listing))) continue;
      const Digest = await digestOfEntries(candidate, signal);
      if (Digests.includes(Digest)) return { Digest, Owner };
    }
    return { Owner };
  } catch (error) {
    // A file has vanished since it was listed, so a task is writing.
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return {};
    throw error;
  }
}
