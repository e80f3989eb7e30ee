/** shoal image: manages the images stored in the cluster. In: command lines, and the user's Docker. Out: requests to /swarm/images. */

import type { Command } from 'commander';
import type { ImageRemoval, ListedImage } from '../../../proto/api/images.ts';
import { clusterNameOf } from '../../../proto/images/cluster-images.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';
import { platformName, platformsOfNodes, runsOn } from '../../../proto/options/platforms.ts';
import { naturalOrder } from '../../../proto/syntax/natural-order.ts';
import { binarySize } from '../../../proto/syntax/quantity.ts';
import { plainShoal, shoal } from '../../../proto/syntax/recommended-commands.ts';
import { type Context, forEach, listCommand, removeCommand } from '../../client/command-context.ts';
import { inspectImage, inspectPlatform, type LocalImage } from '../../client/local-docker.ts';
import { type Column, type ListOptions, print, printList, printNote } from '../../output/output.ts';
import { ago } from '../../output/value-text.ts';
import { UsageError } from '../../usage-error.ts';
import { addHints } from '../docker-command-hints.ts';
import { addOutdated } from './outdated.ts';
import { pushImage } from './push.ts';
import { PushedBlobs } from './pushed-blobs.ts';

const dockerVerbs: Readonly<Record<string, string>> = {
  build: `"${shoal} compose up --build" builds and deploys, and "${shoal} image push" sends an existing image`,
  prune: `the cluster removes untagged images once no service revision needs them, and "${shoal} image rm" removes a tag`,
  pull: 'nodes pull the images of their tasks',
};

export function addImageCommands(program: Command, context: Context): void {
  const image = program
    .command('image')
    .description('manage the images that the cluster keeps without a registry, and find outdated ones');
  image
    .command('push')
    .description('send an image from the local Docker engine to the cluster')
    .argument('<name>', 'NAME[:TAG], as "docker image ls" shows it')
    .option('--stack <stack>', 'the stack that the image belongs to')
    .option('-q, --quiet', 'do not show progress')
    .action((name: string, flags: PushFlags) => push(context, name, flags));
  listCommand(image, 'list the images of the cluster', { quiet: 'image names' }).action(
    (flags: ListOptions) => printImages(context, flags),
  );
  addOutdated(image, context);
  removeCommand(image, 'remove images from the cluster')
    .argument('<name...>', `NAME[:TAG], or a digest as "${plainShoal} image ls" shows it`)
    .action((names: string[]) => forEach(names, (name) => remove(context, name)));
  addHints(image, dockerVerbs, (verb) => `"docker image ${verb}" is for this machine's engine`);
}

interface PushFlags {
  readonly stack?: string;
  readonly quiet?: boolean;
}

async function push(context: Context, Name: string, flags: PushFlags): Promise<void> {
  const needsName = () =>
    new UsageError(
      `"${Name}" is not the name of an image: write NAME[:TAG] in lowercase. "docker tag ID NAME" gives an image a name`,
    );
  if (Name.includes('@') || clusterNameOf(Name) === undefined) throw needsName();
  const inspected = inspectImage(Name);
  // Docker works in parallel with the ssh login.
  const pushing = inspected.then((local) => new PushedBlobs(context.clock, local));
  try {
    const [local, begun, nodes] = await Promise.all([
      inspected,
      pushing,
      context.client().get<ClusterNode[]>('/nodes'),
    ]);
    if (/^(sha256:|[0-9a-f]{4})/.test(Name) && local.id.includes(Name)) throw needsName();
    const image = await forNodes(local, Name, platformsOfNodes(nodes));
    const request = { Name, IsTagged: true, ...(flags.stack !== undefined && { Stack: flags.stack }) };
    print((await pushImage(context, image, request, { ...flags, begun })).Reference);
  } finally {
    await pushing.then(
      (begun) => begun.close(),
      () => {},
    );
  }
}

/** Selects the variant of a multi-platform image that the nodes can run. By default, Docker selects the local platform. */
async function forNodes(image: LocalImage, name: string, platforms: readonly string[]): Promise<LocalImage> {
  if (platforms.length === 0 || platforms.includes(platformName(image.platform))) return image;
  for (const platform of image.isIndex ? platforms : []) {
    const other = await inspectPlatform(image, platform);
    if (other) return other;
  }
  if (platforms.some((one) => runsOn(platformName(image.platform), one))) return image;
  printNote(
    `Warning: no node can run ${name}, which is for ${platformName(image.platform)}. Build or pull it with --platform ${platforms[0]}.`,
  );
  return image;
}

async function printImages(context: Context, flags: ListOptions): Promise<void> {
  const { quiet, format = '' } = flags;
  const isPlain = ['', 'table'].includes(format);
  const showsCopies = isPlain ? !quiet : /json|Copies/.test(format);
  const images = await context
    .client()
    .get<ListedImage[]>('/swarm/images', { copies: showsCopies ? 'true' : undefined });
  images.sort((a, b) => naturalOrder(a.Name, b.Name) || b.PushedAt.localeCompare(a.PushedAt));
  const rows = quiet && isPlain ? images.filter(({ Name }, at) => images[at - 1]?.Name !== Name) : images;
  printList(rows, imageColumns(context.clock.now()), ({ Name }) => Name, flags);
}

function imageColumns(nowMs: number): Column<ListedImage>[] {
  return [
    { heading: 'NAME', field: 'Name', value: (row) => row.Name },
    { heading: 'DIGEST', field: 'Digest', value: (row) => row.Digest.slice(7, 19), raw: (row) => row.Digest },
    { heading: 'REFERENCE', field: 'Reference', value: (row) => row.Reference, hidden: true },
    {
      heading: 'TAGGED',
      field: 'Tagged',
      value: (row) => (row.IsTagged ? 'yes' : 'no'),
      raw: (row) => row.IsTagged,
      hidden: true,
    },
    { heading: 'KEPT', field: 'Kept', value: (row) => (row.IsTagged ? 'until removed' : 'while used') },
    { heading: 'STACK', field: 'Stack', value: (row) => row.Stack ?? '' },
    { heading: 'PLATFORM', field: 'Platform', value: (row) => platformName(row.Platform) },
    { heading: 'SIZE', field: 'Size', value: (row) => binarySize(row.Size) },
    {
      heading: 'PUSHED',
      field: 'PushedAt',
      value: (row) => ago(row.PushedAt, nowMs),
      raw: (row) => row.PushedAt,
    },
    { heading: 'COPIES', field: 'Copies', value: copiesText },
    {
      heading: 'USED BY',
      field: 'UsedBy',
      value: ({ Services, History }) =>
        [...Services, ...History.map((name) => `${name} (history)`)].join(', '),
    },
  ];
}

function copiesText({ Copies }: ListedImage): string {
  if (!Copies) return '';
  const { Complete, Incomplete, Unknown } = Copies;
  return `${Complete}/${Complete + Incomplete + Unknown}${Unknown > 0 ? ` (${Unknown} unknown)` : ''}`;
}

async function remove(context: Context, name: string): Promise<void> {
  const client = context.client();
  const { Removed, Kept } = await client.delete<ImageRemoval>('/swarm/images', { name });
  for (const reference of Removed) print(`Removed: ${reference}`);
  for (const { Reference, History } of Kept)
    print(`Untagged: ${Reference} (kept for a rollback of ${History.join(', ')})`);
}
