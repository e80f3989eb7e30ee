/** Compares the platforms of images and nodes, which use different names for the same architecture. Pure. */
import type { Platform } from '../objects/objects.ts';

const architectureNames: Record<string, string> = { x86_64: 'amd64', aarch64: 'arm64', armv7l: 'arm' };

/** Whether an image for `requested` runs on `actual`. Empty fields of `requested` match every value, and 64-bit ARM also runs 32-bit ARM. */
export function isPlatform(requested: Platform, actual: Platform): boolean {
  const fits = (one: string, other: string) => one === '' || one === other;
  const [wanted, found] = [architecture(requested.Architecture), architecture(actual.Architecture)];
  return (
    (fits(wanted, found) || (wanted === 'arm' && found === 'arm64')) &&
    fits((requested.OS ?? '').toLowerCase(), (actual.OS ?? '').toLowerCase())
  );
}

/** Like isPlatform, for platforms as users write them. */
export function runsOn(image: string, node: string): boolean {
  return isPlatform(parsePlatform(image), parsePlatform(node));
}

export function architecture(name: string | undefined): string {
  const lower = (name ?? '').toLowerCase();
  return architectureNames[lower] ?? lower;
}

/** Returns the name of a node's or image's platform, such as `linux/amd64`. */
export function platformName({ OS, Architecture }: Platform): string {
  return `${OS.toLowerCase()}/${architecture(Architecture)}`;
}

/** Reads `[OS/]ARCHITECTURE[/VARIANT]`. */
export function parsePlatform(text: string): Platform {
  const [OS = '', Architecture = ''] = text.includes('/') ? text.split('/') : ['linux', text];
  return { Architecture: architecture(Architecture), OS };
}

/** Converts a platform as a user wrote it to the form of platformName. */
export function normalizedPlatform(text: string): string {
  return platformName(parsePlatform(text));
}

/** The names of the nodes' platforms, the most frequent first. A node that has not registered yet has none. */
export function platformsOfNodes(nodes: readonly { Description: { Platform: Platform } }[]): string[] {
  const names = nodes
    .map(({ Description }) => Description.Platform)
    .filter(({ Architecture }) => Architecture)
    .map(platformName);
  const count = (name: string) => names.filter((one) => one === name).length;
  return [...new Set(names)].sort((a, b) => count(b) - count(a) || a.localeCompare(b));
}
