/** Reads whether the host's kernels have what mirrors need. It loads no module. `root` is the host's root directory. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { type FaultyKernel, faultOfModules, type KernelFault } from '../../../proto/volumes/drbd-kernel.ts';

/** Returns undefined if the kernel has no fault, and `unknown` if it has no list of modules on this host. */
export function installedKernelFault(release: string, root = '/'): FaultyKernel | 'unknown' | undefined {
  const modules = modulesOf(release, root);
  if (!modules) return 'unknown';
  const fault = faultOfModules(modules) ?? (isDisabled(['drbd', 'wireguard'], root) ? 'blocked' : undefined);
  return fault && described(fault, release, root);
}

/** A module that is loaded or built in counts, whatever is installed now. */
export function runningKernelFault(root = '/'): FaultyKernel | undefined {
  const release = textOf(root, 'proc/sys/kernel/osrelease').trim();
  const drbd = textOf(root, 'proc/drbd');
  if (drbd && !drbd.startsWith('version: 8.4')) return described('drbd-9', release, root);
  const toLoad = [
    ...(drbd ? [] : ['drbd']),
    ...(existsSync(join(root, 'sys/module/wireguard')) ? [] : ['wireguard']),
  ];
  if (toLoad.length === 0) return undefined;
  const installed = modulesOf(release, root).split('\n');
  const modules = ['drbd', 'wireguard'].flatMap((name) =>
    toLoad.includes(name) ? installed.filter((line) => line.includes(`/${name}`)) : `/${name}.ko`,
  );
  const isBlocked =
    textOf(root, 'proc/sys/kernel/modules_disabled').trim() === '1' || isDisabled(toLoad, root);
  const fault = faultOfModules(modules.join('\n')) ?? (isBlocked ? 'blocked' : undefined);
  return fault && described(fault, release, root);
}

function modulesOf(release: string, root: string): string {
  const folder = join(root, 'lib/modules', release);
  const loadable = textOf(folder, 'modules.dep');
  return loadable && loadable + textOf(folder, 'modules.builtin');
}

/** Hardened hosts disable a module with a line such as `install drbd /bin/false`. */
function isDisabled(names: readonly string[], root: string): boolean {
  const folder = join(root, 'etc/modprobe.d');
  const rule = new RegExp(`^install\\s+(${names.join('|')})\\s+\\S*(false|true)\\s*$`, 'm');
  const files = existsSync(folder) ? readdirSync(folder) : [];
  return files.some((name) => name.endsWith('.conf') && rule.test(textOf(folder, name)));
}

function described(fault: KernelFault, release: string, root: string): FaultyKernel {
  const text = textOf(root, 'etc/os-release');
  const field = (name: string) => new RegExp(`^${name}=["']?([\\w.-]*)`, 'm').exec(text)?.[1] ?? '';
  return { fault, release, system: field('ID'), systemVersion: field('VERSION_ID') };
}

function textOf(folder: string, path: string): string {
  try {
    return readFileSync(join(folder, path), 'utf8');
  } catch {
    return '';
  }
}
