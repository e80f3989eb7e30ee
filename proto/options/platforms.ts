/** Compares the platforms of images and nodes, which have different names for one architecture. Pure. */
import type { Platform } from '../objects/objects.ts';

const architectureNames: Record<string, string> = { x86_64: 'amd64', aarch64: 'arm64', armv7l: 'arm' };

/** Empty fields of the requested platform match every value. */
export function isPlatform(requested: Platform, actual: Platform): boolean {
  const fits = (one: string, other: string) => one === '' || one === other;
  return (
    fits(architecture(requested.Architecture), architecture(actual.Architecture)) &&
    fits((requested.OS ?? '').toLowerCase(), (actual.OS ?? '').toLowerCase())
  );
}

export function architecture(name: string | undefined): string {
  const lower = (name ?? '').toLowerCase();
  return architectureNames[lower] ?? lower;
}
