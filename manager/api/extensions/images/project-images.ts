/** Handlers for /stacks/NAME/images, the images that a Compose project's tags stand for. Not part of Docker's API. */
import type { Request, Router } from 'express';
import { z } from 'zod';
import { checkStackName, type RememberedImage } from '../../../../proto/api/stacks.ts';
import { isClusterImage } from '../../../../proto/images/cluster-images.ts';
import type { PinnedImage, ProjectImage, Stack } from '../../../../proto/objects/objects.ts';
import { imagesFor, isTrusted } from '../../../model/images/image-use.ts';
import { withImages } from '../../../model/images/project-images.ts';
import type { View } from '../../../model/view.ts';
import { newStack } from '../../../stack/deployments.ts';
import type { ApiHost } from '../../api-host.ts';
import {
  idMaker,
  jsonBody,
  managedCluster,
  pathParameter,
  scopeOf,
  unrestrictedCluster,
} from '../../http/request.ts';
import { check } from '../../validation/fields.ts';
import { commitPlanned } from '../stacks.ts';

const platform = z.object({
  Architecture: z.string().max(50).default(''),
  OS: z.string().max(50).default(''),
});
const image = z.string().regex(/^[\w.:/-]{1,400}@sha256:[0-9a-f]{64}$/, 'write NAME:TAG@DIGEST');
const imagesSchema = z.array(z.object({ Image: image, Platforms: z.array(platform).max(50) })).max(500);

export function addProjectImageHandlers(router: Router, host: ApiHost): void {
  const stackOf = (view: View, request: Request): Stack => {
    const Name = pathParameter(request, 'name');
    checkStackName(Name);
    const empty = newStack(idMaker(host)(), Name, '');
    return view.find('stack', 'name', Name)[0] ?? empty;
  };
  router.get('/stacks/:name/images', async (request, response) => {
    const { store } = await managedCluster(host, request);
    const { caller } = scopeOf(request);
    // Without the trust, a user could choose the code of a service that only an admin may deploy.
    const isUsable = (name: string) =>
      !isClusterImage(name) || imagesFor(store, name).some((one) => isTrusted(caller, one));
    const { Tags = [] } = withImages(store, stackOf(store, request)).Images ?? {};
    const listed = ({ ChosenBy, ...one }: ProjectImage): RememberedImage => ({
      ...one,
      ...(ChosenBy && ChosenBy !== caller.Name && { ChosenBy }),
      IsUsable: isUsable(one.Image),
    });
    response.json(Tags.map(listed));
  });
  router.post('/stacks/:name/images', async (request, response) => {
    const given = check<PinnedImage[]>(imagesSchema, jsonBody(request), 'the request');
    const { Role, Name } = scopeOf(request).caller;
    const chosen = given.map((one) => ({ ...one, ...(Role !== 'admin' && { ChosenBy: Name }) }));
    // The caller may not see the users whose deploys are recorded along with these images.
    const whole = await unrestrictedCluster(host);
    await commitPlanned(host, request, ({ store }) => {
      const stack = stackOf(store, request);
      const object = withImages(whole.store, stack, chosen);
      const op = stack.Version.Index === 0 ? 'create' : 'update';
      return { changes: object === stack ? [] : [{ op, kind: 'stack', object } as const] };
    });
    response.json({});
  });
}
