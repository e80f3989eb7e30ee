/**
 * Gives each host's data directory a small file system in an image on a loop device, so that it can fill up or fail. The image of
 * a fragile disk is on a small tmpfs. When the tmpfs is full, writes to unallocated blocks of the image fail with EIO, as on a
 * broken disk.
 */
import { execFile } from 'node:child_process';
import { existsSync, mkdirSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { Lab, LabHost } from '../lab.ts';

const run = promisify(execFile);
const imageBytes = 96 * 2 ** 20;
const tmpfsSize = '64m';

/** The disks of a lab's hosts. Call close() after lab.down(). */
export class HostDisks {
  readonly #folder: string;
  readonly #disks = new Map<LabHost, HostDisk>();

  constructor(lab: Lab) {
    this.#folder = `/var/tmp/${lab.name}-disks`;
  }

  /** Creates and mounts the disk of `host`. Only `isFragile` disks can fail. */
  async add(host: LabHost, isFragile: boolean): Promise<HostDisk> {
    const disk = new HostDisk(host, join(this.#folder, host.name), isFragile);
    await disk.create();
    this.#disks.set(host, disk);
    await disk.mount();
    return disk;
  }

  of(host: LabHost): HostDisk {
    return this.#disks.get(host)!;
  }

  /** Removes all loop devices and images. The hosts must be off. */
  async close(): Promise<void> {
    for (const disk of this.#disks.values()) await disk.discard();
    rmSync(this.#folder, { recursive: true, force: true });
  }
}

export class HostDisk {
  readonly isFragile: boolean;
  readonly #host: LabHost;
  readonly #folder: string;
  #device = '';

  constructor(host: LabHost, folder: string, isFragile: boolean) {
    this.#host = host;
    this.#folder = folder;
    this.isFragile = isFragile;
  }

  get #image(): string {
    return join(this.#folder, 'image');
  }

  async create(): Promise<void> {
    await this.discard();
    mkdirSync(this.#folder, { recursive: true });
    if (this.isFragile) await run('mount', ['-t', 'tmpfs', '-o', `size=${tmpfsSize}`, 'tmpfs', this.#folder]);
    writeFileSync(this.#image, '');
    truncateSync(this.#image, imageBytes);
    await run('mkfs.ext4', ['-q', '-F', this.#image]);
    const { stdout } = await run('losetup', ['-f', '--show', this.#image]);
    this.#device = stdout.trim();
  }

  /** Mounts the disk on its host. Call it after every boot. */
  async mount(): Promise<void> {
    mkdirSync(this.#host.dataDir, { recursive: true });
    await this.#host.exec('mount', this.#device, this.#host.dataDir);
  }

  async fill(): Promise<void> {
    await this.#host.exec(
      'sh',
      '-c',
      `dd if=/dev/zero of=${this.#host.dataDir}/ballast bs=64k 2>/dev/null; dd if=/dev/zero of=${this.#host.dataDir}/ballast2 bs=1k 2>/dev/null; true`,
    );
  }

  async makeRoom(): Promise<void> {
    await this.#host.exec('rm', '-f', `${this.#host.dataDir}/ballast`, `${this.#host.dataDir}/ballast2`);
  }

  /** Makes writes fail for blocks that were never written before. */
  async fail(): Promise<void> {
    await run('sh', ['-c', `dd if=/dev/zero of=${join(this.#folder, 'ballast')} bs=64k 2>/dev/null; true`]);
  }

  /** Ends the failure and checks the file system, which no process may be using. */
  async repair(): Promise<void> {
    rmSync(join(this.#folder, 'ballast'), { force: true });
    await this.#host.exec('umount', this.#host.dataDir);
    // Exit codes 1 and 2 mean that errors were corrected.
    await run('e2fsck', ['-fy', this.#device]).catch((error: { code?: number }) => {
      if ((error.code ?? 8) > 2) throw error;
    });
    await this.mount();
  }

  async discard(): Promise<void> {
    if (existsSync(this.#image)) {
      const { stdout } = await run('losetup', ['-j', this.#image, '-n', '-O', 'NAME']);
      for (const device of stdout.split('\n').filter(Boolean)) await run('losetup', ['-d', device]);
    }
    await run('umount', [this.#folder]).catch(() => {});
    rmSync(this.#folder, { recursive: true, force: true });
  }
}
