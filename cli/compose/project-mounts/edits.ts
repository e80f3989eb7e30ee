/**
 * Decides whether the client's edits of a file or directory replace the data in its volume. In: the client's files, the versions that the volume has
 * had, and what its node says. Out: the next step. Each step asks only for the facts that it needs, so an unchanged path is neither read nor compared.
 */
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { SentState } from '../../../proto/volumes/sent-files.ts';
import { type CopiedPath, quoted } from './survey.ts';

export interface EditFacts {
  readonly sent: SentState;
  /** Identifies the client's machine and path. */
  readonly checkout: string;
  /** The latest change of any of the client's files. */
  readonly changedAtMs: number;
  /** Whether the volume was created from this directory, so that the times of the files say what has happened since. */
  readonly isFirstCheckout: boolean;
  /** The start of the digest, which is known without reading any file. */
  readonly listing: string;
  readonly digest?: string | undefined;
  /** Whether the volume has the client's files, the last version that was sent, or something else. */
  readonly cluster?: 'local' | 'sent' | 'written' | undefined;
}

export type Verdict =
  | 'unchanged'
  /** Nothing is sent, but the client's files become the version that later edits are compared with. */
  | 'record'
  | 'send'
  | 'conflict'
  /** Another client has sent newer files. */
  | 'older'
  /** The volume's data is not known to come from these files. */
  | 'unrelated';

export function judgeEdits(facts: EditFacts): Verdict | 'needs-digest' | 'needs-comparison' {
  const { sent, checkout, changedAtMs, listing, digest, cluster } = facts;
  const last = sent.Versions.at(-1);
  if (!last) return judgeWithoutVersion(facts);
  const own = sent.Versions.findLast(({ Checkout }) => Checkout === checkout);
  if (own?.ChangedAtMs === changedAtMs) return own.Digest === last.Digest ? 'unchanged' : 'older';
  const isUntouched = !own && changedAtMs < Date.parse(last.At);
  if (isUntouched && !last.Digest.startsWith(listing)) return 'older';
  if (digest === undefined) return 'needs-digest';
  if (digest === last.Digest) return 'record';
  // A checkout that has sent files may also go back to an earlier version. Any other checkout with that version just hasn't caught up.
  const isKnown = (own ? [own] : sent.Versions).some(({ Digest }) => Digest === digest);
  if (isUntouched || isKnown) return 'older';
  if (cluster === undefined) return 'needs-comparison';
  return ({ local: 'record', sent: 'send', written: 'conflict' } as const)[cluster];
}

/** The volume began empty, or was filled by `volume import` or by the previous release. */
function judgeWithoutVersion({ sent, changedAtMs, isFirstCheckout, digest, cluster }: EditFacts) {
  if (sent.ImportedAt === undefined) return 'unrelated';
  if (digest === undefined) return 'needs-digest';
  if (changedAtMs < Date.parse(sent.ImportedAt)) return 'record';
  if (cluster === undefined) return 'needs-comparison';
  if (cluster === 'local') return 'record';
  return isFirstCheckout ? 'conflict' : 'unrelated';
}

/** Returns what the user must know about a verdict, as a sentence about the path. */
export function describeVerdict(
  verdict: Verdict,
  { source, volume, fileName }: CopiedPath,
): string | undefined {
  const path = quoted(source.relative);
  const useLocal = `\`--use-local ${path}\` to \`${shoal} compose up\`, which keeps the replaced data as an old copy for a week`;
  const useCluster = `\`--use-cluster ${path}\``;
  const merged = fileName ? `, which writes DIRECTORY/${fileName}` : '';
  const replaces = fileName ? '' : ' in place of all files there';
  switch (verdict) {
    case 'send':
      return `${source.relative} has changed on this machine, and replaces the data in volume ${volume}`;
    case 'conflict':
      return `${source.relative} has changed on this machine, but sending it could overwrite what containers have written to volume ${volume}. To send this machine’s version${replaces}, add ${useLocal}. To keep the cluster’s data for good, and never send this path again, add ${useCluster}. To merge them, get the cluster’s version with \`${shoal} volume export --live ${volume} DIRECTORY\`${merged}, and then send the result`;
    case 'older':
      return `${source.relative} is not sent, because volume ${volume} has got a newer version from elsewhere. To send it anyway, add ${useLocal}`;
    case 'unrelated':
      return `${source.relative} on this machine is not used, because volume ${volume} has other data. To replace that data, add ${useLocal}. To end this warning, add ${useCluster}`;
    default:
      return undefined;
  }
}
