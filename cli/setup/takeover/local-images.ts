/** Gives the cluster a copy of each image that no registry offers, and gives the copies their former names in an undo. */
import type { ListedImage } from '../../../proto/api/images.ts';
import { engineImageName } from '../../../proto/images/cluster-images.ts';
import { ignoring } from '../../../proto/runtime/errors.ts';
import type { Fleet } from '../fleet.ts';
import { takeoverCommand } from '../programs/programs.ts';
import type { LocalImage } from './changes.ts';
import type { Survey, TakeoverRecord } from './record.ts';

/** Takes the images to `manager`, which can push them without this machine's help. This is done before the outage. */
export async function collectImages(
  fleet: Fleet,
  manager: string,
  images: readonly LocalImage[],
): Promise<void> {
  for (const { image, holders, keptName } of images) {
    const holder = holders.includes(manager) ? manager : holders[0]!;
    await fleet.step(holder, `preparing a copy of the image ${image}`, async ({ engine }) => {
      const [repo, tag] = keptName.split(':');
      await engine.post(`/images/${image}/tag`, undefined, { repo, tag });
      if (holder === manager) return;
      const archive = await engine.open('GET', `/images/${keptName}/get`);
      const target = fleet.host(manager).engine;
      await (await target.open('POST', '/images/load', { quiet: 'true' }, archive)).toArray();
      // A failed load has the status 200 too.
      await target.get(`/images/${keptName}/json`);
      await engine.delete(`/images/${keptName}`).catch(ignoring('conflict'));
    });
  }
}

/** Returns the cluster's reference for each image. */
export async function keepImages(
  fleet: Fleet,
  manager: string,
  images: readonly LocalImage[],
): Promise<Map<string, string>> {
  const references = new Map<string, string>();
  for (const { image, keptName } of images) {
    const output = await fleet.step(manager, `keeping the image ${image}`, (remote) =>
      remote.run(takeoverCommand('keep', '', keptName)),
    );
    references.set(image, output.split('\n').at(-1)!);
  }
  return references;
}

export interface PrunedImage {
  readonly host: string;
  /** The Swarm's name for the image, which the host's engine no longer knows. */
  readonly image: string;
  /** The engine's name for the cluster's copy. */
  readonly copy: string;
}

export interface Pruned {
  readonly withCopy: readonly PrunedImage[];
  /** The images that no engine has any more, under either name. */
  readonly lost: readonly string[];
}

/** Once a node has pulled the cluster's copy, `docker image prune -a` removes the name that the Swarm needs. */
export async function prunedImages(
  fleet: Fleet,
  { hosts, cluster }: Survey,
  { images = [] }: TakeoverRecord,
): Promise<Pruned> {
  const withCopy: PrunedImage[] = [];
  const lost: string[] = [];
  if (!cluster || images.length === 0) return { withCopy, lost };
  const stored = await fleet.host(cluster.manager).api.get<ListedImage[]>('/swarm/images');
  const has = (host: string, name: string) =>
    fleet.host(host).engine.get(`/images/${name}/json`).catch(ignoring('not-found'));
  for (const { image, keptName } of images) {
    const reference = stored.find(({ Name }) => Name === keptName)?.Reference;
    const copy = reference && engineImageName(reference);
    let isAnywhere = false;
    for (const { name: host } of hosts) {
      const hasName = await has(host, image);
      const hasOnlyCopy = !hasName && copy && (await has(host, copy));
      if (hasOnlyCopy) withCopy.push({ host, image, copy });
      if (hasName || hasOnlyCopy) isAnywhere = true;
    }
    if (!isAnywhere) lost.push(image);
  }
  return { withCopy, lost };
}

/** An engine can give an image a tag, but no digest. */
export const canBeTagged = ({ image }: PrunedImage) => !image.includes('@');

export async function tagPrunedImages(fleet: Fleet, images: readonly PrunedImage[]): Promise<void> {
  for (const { host, image, copy } of images.filter(canBeTagged))
    await fleet.step(host, `restoring the name ${image}`, ({ engine }) =>
      engine.post(`/images/${copy}/tag`, undefined, { repo: image }),
    );
}
