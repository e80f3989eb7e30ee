/** Identifies the options of volumes, and the volumes that replace bind mounts. Pure. Managers and agents both use it. */
import type { Labels } from '../objects/service-spec.ts';
import { isLocalDriver } from '../options/volume-mounts.ts';
import { hashOf, isDirectoryName } from '../syntax/host-directory.ts';

/** No prune of Docker removes a volume that has an option. This one means "no quota", and changes nothing else. */
export const unprunableOptions: Labels = { size: '0' };

/** Whether the name is one that `compose up` gives to a relative path, such as `shop_data-d888200a`. A long project name leaves room only for the hash. */
export function replacesBindMount(name: string): boolean {
  return /(_[^_]+-|^.{55,56})[0-9a-f]{8}(\.file|\.written)?$/.test(name) && !isDirectoryName(name);
}

/** Returns undefined for a plain local volume. Nodes report only this short hash, because options can contain a password. */
export function hashOfOptions(driver: string | undefined, options: Labels = {}): string | undefined {
  const effective = Object.entries(options).filter(([key, value]) => unprunableOptions[key] !== value);
  if (isLocalDriver(driver) && effective.length === 0) return undefined;
  return hashOf(JSON.stringify([driver || 'local', effective.sort()]));
}
