/** Compares the platforms of nodes, which have the kernel's names, with those of images, which have Go's. Pure. */
import type { Platform } from '../objects/objects.ts';

const architectures: Readonly<Record<string, string>> = {
  x86_64: 'amd64',
  aarch64: 'arm64',
  armv7l: 'arm',
  i686: '386',
};

/** Such as `linux/amd64`, for a node or an image. */
export function platformName({ OS, Architecture }: Platform): string {
  return `${OS.toLowerCase()}/${architectures[Architecture] ?? Architecture}`;
}

/** Reads `[OS/]ARCHITECTURE[/VARIANT]`. */
export function parsePlatform(text: string): Platform {
  const [OS = '', Architecture = ''] = text.includes('/') ? text.split('/') : ['linux', text];
  return { Architecture: architectures[Architecture] ?? Architecture, OS };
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
