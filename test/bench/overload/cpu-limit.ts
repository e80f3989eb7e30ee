/** Limits a process and its children to a fraction of one processor, with a separate cgroup (version 1 or 2). */
import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { waitClosely } from '../../lab/lab.ts';

const root = '/sys/fs/cgroup';
const periodMicroseconds = 100_000;
const emptyBoundMs = 5_000;

/** Returns the directory of the cgroup CPU controller; undefined if there is no such controller. */
function hierarchy(): { readonly folder: string; readonly version: 1 | 2 } | undefined {
  const first = join(root, 'cpu');
  if (existsSync(join(first, 'cpu.cfs_quota_us'))) return { folder: first, version: 1 };
  const controllers = join(root, 'cgroup.subtree_control');
  if (existsSync(controllers) && readFileSync(controllers, 'utf8').split(/\s/).includes('cpu')) {
    return { folder: root, version: 2 };
  }
  return undefined;
}

/** Returns why processes can't be limited on this machine; undefined when they can. */
export function cpuLimitMissing(): string | undefined {
  if (hierarchy() === undefined) return `no cgroup controller "cpu" below ${root}`;
  return process.getuid?.() === 0 ? undefined : 'cgroups are made by root only';
}

export class CpuLimit {
  readonly #folder: string;
  readonly #version: 1 | 2;

  /** Moves the process `pid` into a new group, which has no limit yet. Throws when cpuLimitMissing() returns a reason. */
  constructor(pid: number) {
    const found = hierarchy();
    if (found === undefined) throw new Error(cpuLimitMissing());
    this.#version = found.version;
    this.#folder = join(found.folder, `shoal-bench-${pid}`);
    mkdirSync(this.#folder);
    writeFileSync(join(this.#folder, 'cgroup.procs'), String(pid));
  }

  /** Limits the group to `share` of one processor; undefined removes the limit. */
  set(share: number | undefined): void {
    const quota = share === undefined ? undefined : Math.round(share * periodMicroseconds);
    if (this.#version === 1) this.#write('cpu.cfs_quota_us', String(quota ?? -1));
    else this.#write('cpu.max', `${quota ?? 'max'} ${periodMicroseconds}`);
  }

  /** Removes the group. It becomes empty a moment after its last process has exited. */
  async remove(): Promise<void> {
    await waitClosely('the cgroup to be empty', emptyBoundMs, () => {
      try {
        rmdirSync(this.#folder);
        return true;
      } catch {
        return !existsSync(this.#folder);
      }
    });
  }

  #write(file: string, text: string): void {
    writeFileSync(join(this.#folder, file), text);
  }
}
