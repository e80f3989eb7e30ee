/** Handlers for /swarm/images, the images stored in the cluster. The requests and responses are in proto/api/images.ts. */

import type { Request, Router } from 'express';
import { z } from 'zod';
import { retryOnConflict } from '../../../../proto/api/conflict-retry.ts';
import type { ImagePush, ListedImage, MissingBlobsRequest } from '../../../../proto/api/images.ts';
import { clusterHost, clusterNameOf, isDigest } from '../../../../proto/images/cluster-images.ts';
import { blobsOf, formatManifest, manifestType, pushAgain } from '../../../../proto/images/manifest.ts';
import type { Caller } from '../../../../proto/objects/access.ts';
import type { Image } from '../../../../proto/objects/objects.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { shoal } from '../../../../proto/syntax/recommended-commands.ts';
import { hasStack } from '../../../model/access/ownership.ts';
import { removalChanges } from '../../../model/images/image-changes.ts';
import {
  imagesFor,
  isTrusted,
  referenceOf,
  taggedImages,
  usersOfImage,
} from '../../../model/images/image-use.ts';
import { stackByLabel } from '../../../model/kinds/kind.ts';
import type { View } from '../../../model/view.ts';
import type { ApiHost } from '../../api-host.ts';
import { commit, jsonBody, managedCluster, query, scopeOf, strictFlag } from '../../http/request.ts';
import { check } from '../../validation/fields.ts';
import { visibleStore } from '../volumes/volume-lookup.ts';
import { missingBlobs, storeImage } from './push.ts';

const digest = z.string().refine(isDigest, 'write sha256: and 64 hex digits');
const missingSchema = z.strictObject({ Digests: z.array(digest).max(1000) });
const pushSchema = z.strictObject({
  Name: z.string(),
  Stack: z.string().optional(),
  Config: digest,
  IsTagged: z.boolean(),
});

export function addImageHandlers(router: Router, host: ApiHost): void {
  router.get('/swarm/images', async (request, response) => {
    const { store, images } = await managedCluster(host, request);
    const copiesOf =
      strictFlag(request, 'copies') && store.count('image') > 0 && (await images.countCopies());
    const { caller } = scopeOf(request);
    const entryOf = (image: Image) => ({
      ...listed(store, caller, image),
      ...(copiesOf && { Copies: copiesOf(image) }),
    });
    response.json(store.list('image').map(entryOf));
  });
  router.post('/swarm/images/missing', async (request, response) => {
    const { Digests } = check<MissingBlobsRequest>(missingSchema, jsonBody(request), 'the request');
    response.json({ Missing: await missingBlobs(host, request, Digests) });
  });
  router.post('/swarm/images', async (request, response) => {
    const push = check<ImagePush>(pushSchema, jsonBody(request), 'the request');
    const { cluster, image } = await storeImage(host, request, response, {
      ...push,
      Name: nameIn(push.Name),
    });
    response.json(listed(visibleStore(cluster, request), scopeOf(request).caller, image));
  });
  router.delete('/swarm/images', async (request, response) => {
    response.json(await retryOnConflict(() => remove(host, request)));
  });
  router.get(`/distribution/${clusterHost}/*name/json`, async (request, response) => {
    const { store } = await managedCluster(host, request);
    const given = `${clusterHost}/${(request.params.name as string[]).join('/')}`;
    const name = nameIn(given);
    const images = given.includes('@') ? imagesFor(store, given) : taggedImages(store, name);
    const image = images.find((one) => isTrusted(scopeOf(request).caller, one)) ?? images[0];
    if (!image) throw new ShoalError('not-found', `the cluster keeps no image ${name}: ${pushAgain(name)}`);
    response.json({
      Descriptor: { mediaType: manifestType, digest: image.Digest, size: formatManifest(image).length },
      Platforms: [{ architecture: image.Platform.Architecture, os: image.Platform.OS }],
    });
  });
}

function nameIn(text: string): string {
  const name = clusterNameOf(text);
  if (name !== undefined) return name;
  throw new ShoalError(
    'invalid-argument',
    `${JSON.stringify(text)} is not the name of an image: write it in lower case, such as shop/web:1.2`,
  );
}

function listed(view: View, caller: Caller, image: Image): ListedImage {
  const { Spec, Digest, Platform, Volumes, PushedAt } = image;
  const Stack = stackByLabel(image);
  const IsTagged = taggedImages(view, Spec.Name).some(({ ID }) => ID === image.ID);
  return {
    Name: Spec.Name,
    Digest,
    Reference: referenceOf(image),
    ...(Stack !== undefined && { Stack }),
    Platform,
    Volumes,
    Size: blobsOf(image).reduce((sum, { Size }) => sum + Size, 0),
    PushedAt,
    IsTagged,
    IsDefault: IsTagged && isTrusted(caller, image),
    ...usersOfImage(view, image),
  };
}

/** Removes images by name. If the name includes a digest or a digest prefix, only the image with that digest is removed. */
async function remove(host: ApiHost, request: Request) {
  const cluster = await managedCluster(host, request);
  const given = query(request, 'name');
  const own = cluster.store
    .list('image')
    .filter((image) => hasStack(scopeOf(request).caller, stackByLabel(image)));
  const hex = /^(?:sha256:)?([0-9a-f]{12,64})$/.exec(given)?.[1];
  const byDigest = own.filter(({ Digest }) => hex !== undefined && Digest.startsWith(`sha256:${hex}`));
  const name = nameIn(given);
  const isNamed = ({ Spec, Digest }: Image) =>
    Spec.Name === name && (!given.includes('@') || given.endsWith(`@${Digest}`));
  const images = byDigest.length > 0 ? byDigest : own.filter(isNamed);
  if (images.length === 0)
    throw new ShoalError(
      'not-found',
      `the cluster keeps no image ${given}: \`${shoal} image ls\` lists the stored images`,
    );
  const { answer, changes } = removalChanges(cluster.store, images, visibleStore(cluster, request));
  if (changes.length > 0) await commit(cluster, changes);
  return answer;
}
