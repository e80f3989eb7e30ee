/** Gives the cluster a copy of each image that no registry offers. In: the plan's images. Out: kept images, and their references. */
import { ignoring } from '../../../proto/runtime/errors.ts';
import type { Fleet } from '../fleet.ts';
import { takeoverCommand } from '../programs/programs.ts';
import type { LocalImage } from './changes.ts';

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
