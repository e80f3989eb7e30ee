/** Finds cluster images whose layers are on no manager, or on only one of several managers. Pure. */
import type { ListedImage } from '../../../proto/api/images.ts';
import type { Problem } from '../../../proto/api/problems.ts';
import type { Image } from '../../../proto/objects/image.ts';
import { shoal, shoalLine } from '../../../proto/syntax/recommended-commands.ts';
import { shortList } from '../../../proto/syntax/wording.ts';
import { taggedImages, usersOfImage } from '../../model/images/image-use.ts';
import type { View } from '../../model/view.ts';
import { faultOf } from './faults.ts';

export type CopiesOf = (image: Image) => NonNullable<ListedImage['Copies']>;

export function imageProblems(view: View, copiesOf: CopiesOf): Problem[] {
  return view.list('image').flatMap((image) => {
    const { Complete, Incomplete, Unknown } = copiesOf(image);
    if (Complete > 1 || (Complete === 1 && Incomplete === 0)) return [];
    const { Name } = image.Spec;
    const { Services } = usersOfImage(view, image);
    // Nobody can rebuild an image that is kept only for rollbacks.
    if (Services.length === 0 && !taggedImages(view, Name).includes(image)) return [];
    const object = { Type: 'image', ID: image.ID, Name: `${Name} (${image.Digest.slice(7, 19)})` } as const;
    if (Complete === 1) {
      const Text =
        'a new manager needs some time to fetch the layers; if this persists, check shoald’s log on the other managers for a full disk';
      return faultOf(object, 'image-copies', {
        Cause: 'only one manager has all its layers',
        Advice: [{ Text }],
      });
    }
    const consequence = Services.length > 0 ? `, so ${shortList(Services)} can't start on other nodes` : '';
    return faultOf(object, 'image-copies', {
      Cause: `no manager ${Unknown > 0 ? 'that answers ' : ''}has all its layers${consequence}`,
      Advice: [
        { Text: 'on a machine that has the image', Command: shoalLine(['image', 'push', Name]) },
        { Text: 'or, in the image’s project', Command: `${shoal} compose up --build` },
        ...Services.slice(0, 1).map((service) => ({
          Text: 'then, if the image has changed since',
          Command: shoalLine(['service', 'update', '--image', Name, service]),
        })),
      ],
    });
  });
}
