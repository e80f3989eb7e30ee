/** Starts labs whose hosts run User-mode Linux. Such a host loses its unflushed writes in a power cut, and has DRBD and WireGuard. */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { sshServerPackages } from '../images/real-images.ts';
import { Lab, labMissing, repositoryRoot } from '../lab.ts';

export const kernelScript = join(repositoryRoot, 'test/lab/power/build-kernel.sh');

/** Returns why such a lab can't run on this machine; undefined when it can. */
export function ownKernelsMissing(): string | undefined {
  return process.arch === 'x64' ? labMissing() : 'User-mode Linux runs only on x86';
}

/** Like `Lab.up`. Builds the kernel first, unless it is cached. */
export async function labWithOwnKernels(
  count: number,
  name: string,
  environment: NodeJS.ProcessEnv = {},
): Promise<Lab> {
  const [kernel, ssh] = await Promise.all([promisify(execFile)(kernelScript), sshServerPackages()]);
  return Lab.up(count, name, {
    ...environment,
    LAB_KERNEL: kernel.stdout.trim(),
    LAB_SSHD: ssh,
    LAB_NODE: process.execPath,
  });
}
