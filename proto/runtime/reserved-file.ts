/**
 * Replaces a small JSON file atomically and durably, also on a full disk. The file is a hard link to one of two slots beside it. A write overwrites the
 * other slot and moves the link, so it neither needs a block nor frees one that another program could take. Readers need not know of the slots.
 */
import { constants } from 'node:fs';
import { type FileHandle, link, mkdir, open, rm, stat } from 'node:fs/promises';
import { dirname } from 'node:path';
import { flushDirectory, renameDurably, temporarySuffix } from './durable-file.ts';

/** While the disk has room, slots are padded so that the content can grow to this multiple of its size. */
const growthFactor = 4;
/** JSON may end with any amount of white space. */
const padding = ' ';

/** Creates or replaces the file. Throws Node's errors. Two calls for the same path must not overlap. */
export async function writeReservedFile(path: string, value: unknown): Promise<void> {
  const content = Buffer.from(JSON.stringify(value));
  const { first, second, newLink } = namesBeside(path);
  await mkdir(dirname(path), { recursive: true, mode: 0o700 });
  await rm(newLink, { force: true });
  // If the last write ended before its flush, a power cut could still bring back the slot that is overwritten now.
  await flushDirectory(dirname(path));
  const free = (await linksOf(first)) > 1 ? second : first;
  await reserve(free, content).catch(() => {});
  await overwrite(free, content);
  await link(free, newLink);
  await renameDurably(newLink, path);
  await reserve(free === first ? second : first, content).catch(() => {});
}

export async function removeReservedFile(path: string): Promise<void> {
  for (const name of [path, ...Object.values(namesBeside(path))]) await rm(name, { force: true });
}

function namesBeside(path: string) {
  return { first: `${path}.slot1`, second: `${path}.slot2`, newLink: `${path}.link${temporarySuffix}` };
}

async function linksOf(slot: string): Promise<number> {
  try {
    return (await stat(slot)).nlink;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return 0;
    throw error;
  }
}

/** A slot with a second name is never overwritten. That name may be a file that a user has moved away to keep it. */
async function openSlot(slot: string): Promise<FileHandle> {
  if ((await linksOf(slot)) > 1) await rm(slot);
  return open(slot, constants.O_RDWR | constants.O_CREAT | constants.O_NOFOLLOW, 0o600);
}

async function overwrite(slot: string, content: Buffer): Promise<void> {
  const file = await openSlot(slot);
  try {
    const padded = Buffer.alloc(Math.max((await file.stat()).size, content.length), padding);
    content.copy(padded);
    await file.writeFile(padded);
    await file.sync();
  } finally {
    await file.close();
  }
}

/** Makes room for later writes. Callers ignore a failure, because the present content may fit anyway. */
async function reserve(slot: string, content: Buffer): Promise<void> {
  const file = await openSlot(slot);
  try {
    const { size } = await file.stat();
    const lackingBytes = growthFactor * content.length - size;
    if (lackingBytes <= 0) return;
    await file.write(padding.repeat(lackingBytes), size);
    await file.sync();
  } finally {
    await file.close();
  }
}
