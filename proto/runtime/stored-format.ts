/** Format numbers of stored files. Files of a newer version are rejected before anything is written. Pure. */
import { ShoalError } from './errors.ts';

/** Throws 'not-supported' when `file` has a newer format than `known`, which is the newest format that this release can read. */
export function refuseNewerFormat(file: string, format: unknown, known = 1): void {
  if (typeof format !== 'number' || format <= known) return;
  throw new ShoalError(
    'not-supported',
    `${file} has format ${format}, and this shoald reads formats up to ${known}: run the version that wrote it, or a newer one. Nothing was changed`,
    { details: { reason: 'newer-format', file } },
  );
}

/**
 * Reads the format number from a file's first bytes, which must equal `magic` except for a final digit. Returns undefined for
 * other files.
 */
export function formatOfMagic(file: Uint8Array, magic: Uint8Array): number | undefined {
  const digitAt = magic.length - 1;
  const isKind =
    file.length >= magic.length && magic.every((byte, at) => at === digitAt || file[at] === byte);
  const digit = isKind ? file[digitAt]! - 0x30 : -1;
  return digit >= 0 && digit <= 9 ? digit : undefined;
}
