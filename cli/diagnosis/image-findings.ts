/** Finds cluster images whose layers are on no manager, or on only one of several managers. Pure. */
import type { ListedImage } from '../../proto/api/images.ts';
import { pushAgain } from '../../proto/images/manifest.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import { type Finding, finding } from './finding.ts';

/** Skips images that are kept only for rollbacks, because nobody can rebuild them. */
export function imageFindings(images: readonly ListedImage[]): Finding[] {
  return images.flatMap(({ Name, Digest, Copies, Services, IsTagged }) => {
    if (!Copies || (Services.length === 0 && !IsTagged)) return [];
    const { Complete, Incomplete, Unknown } = Copies;
    const where = `image ${Name} (${Digest.slice(7, 19)})`;
    if (Complete === 0) {
      const consequence = Services.length > 0 ? `, so ${shortList(Services)} can't start on other nodes` : '';
      const what = `no manager ${Unknown > 0 ? 'that answers ' : ''}has all its layers${consequence}`;
      const update = `if the image has changed since, also run \`shoal service update --image ${Name} ${Services[0]}\``;
      return [
        finding(where, what, { Text: pushAgain(Name) }, ...(Services.length > 0 ? [{ Text: update }] : [])),
      ];
    }
    if (Complete > 1 || Incomplete === 0) return [];
    const Text =
      'a new manager needs some time to fetch the layers; if this persists, check shoald’s log on the other managers for a full disk';
    return [finding(where, 'only one manager has all its layers', { Text })];
  });
}
