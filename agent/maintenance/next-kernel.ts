/** Finds out whether the kernel that the host will boot can keep copies of replicated volumes. In: GRUB's files and the kernel's lists of modules. */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { FaultyKernel } from '../../proto/volumes/drbd-kernel.ts';
import { installedKernelFault } from '../volumes/mirrors/kernel-modules.ts';

/** Returns undefined if that kernel has no fault, and also if the files don't tell. `root` is the host's root directory. */
export async function nextKernelFault(root = '/'): Promise<FaultyKernel | undefined> {
  const read = (path: string) => readFile(join(root, path), 'utf8').catch(() => '');
  // GRUB's files may be left over on a host that another loader boots. GRUB always passes BOOT_IMAGE.
  if (!(await read('proc/cmdline')).includes('BOOT_IMAGE=')) return undefined;
  // systemd may start a kernel that kexec has loaded, without the boot loader.
  if ((await read('sys/kernel/kexec_loaded')).trim() === '1') return undefined;
  const release = defaultRelease(await read('boot/grub/grub.cfg'), await read('boot/grub/grubenv'));
  const fault = release === undefined ? undefined : installedKernelFault(release, root);
  return fault === 'unknown' ? undefined : fault;
}

/** Returns the kernel's release in the first entry of GRUB's menu, unless GRUB_DEFAULT, `grub-set-default` or `grub-reboot` has chosen another entry. */
function defaultRelease(config: string, environment: string): string | undefined {
  const variable = (name: string) => new RegExp(`^${name}=(.+)$`, 'm').exec(environment)?.[1];
  const setting = [...config.matchAll(/^\s*set\s+default="?(.*?)"?$/gm)].at(-1)?.[1];
  const usual = setting?.includes('saved_entry') ? (variable('saved_entry') ?? '0') : setting;
  if ((variable('next_entry') ?? usual) !== '0') return undefined;
  const [, kind, entry = ''] = /^\s*(menuentry|submenu|blscfg)\s([\s\S]*?)^\s*\}/m.exec(config) ?? [];
  return kind === 'menuentry' ? /^\s*linux\s+\S*\/vmlinu[xz]-([\w.+~-]+)/m.exec(entry)?.[1] : undefined;
}
