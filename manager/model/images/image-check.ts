/** What the leader's daily check of the services' tags stores, and the notes that follow from that for `doctor` and webhooks. Pure. */
import type { CheckedImage } from '../../../proto/api/images.ts';
import type { Problem } from '../../../proto/api/problems.ts';
import type { ImageCheck, MovedTag } from '../../../proto/objects/objects.ts';
import { checksImages } from '../../../proto/options/cluster-settings.ts';
import { readOnly } from '../../../proto/problems/remedies.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { plural, shortList } from '../../../proto/syntax/wording.ts';
import { problemOf } from '../problem.ts';
import type { View } from '../view.ts';
import { digestOf, tagOf, updateRemedy } from './moved-tags.ts';

const listCommand = `${shoal} image outdated`;
/** A chat message shows three remedies, and the last one lists all services. */
const shownUpdates = 2;

/** A moved tag stays until it moves again or no service uses it. So neither a failed look-up nor a rollback causes a second notification. */
export function nextImageCheck(
  before: ImageCheck | undefined,
  verdicts: readonly CheckedImage[],
  At: number,
): ImageCheck {
  const formerByTag = Map.groupBy(before?.Moved ?? [], ({ Tag }) => Tag);
  const Moved = [...Map.groupBy(verdicts, ({ Image }) => Image)].flatMap(([Tag, ofTag]) => {
    const digests = new Set(ofTag.flatMap(({ TagDigest }) => TagDigest ?? []));
    const former = formerByTag.get(Tag) ?? [];
    if (digests.size === 0) return former;
    // A tag has several digests if stacks have pushed their own images under it.
    return [...digests].flatMap((Digest): MovedTag[] => {
      const known = former.find((one) => one.Digest === Digest);
      const outdated = ofTag.filter(({ Status, TagDigest }) => Status === 'outdated' && TagDigest === Digest);
      if (outdated.length === 0) return known ? [known] : [];
      const OldDigests = [...new Set(outdated.map((one) => one.Digest!))];
      return [
        { Tag, Digest, OldDigests, NeedsLogin: outdated[0]!.NeedsLogin === true, Since: known?.Since ?? At },
      ];
    });
  });
  const Failed = [...new Set(verdicts.filter(({ HasFailed }) => HasFailed).map(({ Image }) => Image))];
  return { At, Moved, Failed };
}

/** Returns one note for each moved tag. The note is planned while no service has an old digest, so that webhooks remember it and are not told again. */
export function movedTagNotes(view: View): Problem[] {
  const moved = lastCheck(view)?.Moved ?? [];
  if (moved.length === 0) return [];
  const byTag = Map.groupBy(view.list('service'), tagOf);
  return moved.map(({ Tag, Digest, OldDigests, NeedsLogin, Since }) => {
    const outdated = (byTag.get(Tag) ?? []).filter((service) => OldDigests.includes(digestOf(service) ?? ''));
    const names = outdated.map(({ Spec }) => Spec.Name).sort();
    return problemOf({ Type: 'image', ID: '', Name: Tag }, 'image-outdated', {
      topic: Digest,
      Cause: `the tag now points to ${Digest.slice(7, 19)}, and ${shortList(names)} still ${plural(names.length, 'has', 'have')} an older image`,
      Advice: [
        ...outdated.slice(0, shownUpdates).map((service) => updateRemedy(service, NeedsLogin)),
        readOnly('to list all outdated services', listCommand),
      ],
      sinceMs: Since,
      isPlanned: outdated.length === 0,
      isNote: true,
    });
  });
}

/** Returns the notes for `doctor`, which also says where the check could not tell. */
export function imageCheckNotes(view: View): Problem[] {
  const notes = movedTagNotes(view).filter(({ IsPlanned }) => !IsPlanned);
  const { Failed = [], At = 0 } = lastCheck(view) ?? {};
  const failures = Failed.map((Name) =>
    problemOf({ Type: 'image', ID: '', Name }, 'unchecked', {
      Cause: 'the daily check could not look up this tag',
      Advice: [readOnly('to see the reason', listCommand)],
      sinceMs: At,
      isNote: true,
    }),
  );
  return [...notes, ...failures];
}

function lastCheck(view: View): ImageCheck | undefined {
  const cluster = view.cluster();
  return checksImages(cluster) ? cluster?.ImageCheck : undefined;
}
