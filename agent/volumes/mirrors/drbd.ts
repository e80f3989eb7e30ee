/** The adapter for mirrors on this host: files, loop devices, DRBD, ext4 and the WireGuard tunnel. The scripts are in drbd-text.ts. */
import { existsSync, readFileSync } from 'node:fs';
import { readFile, rm, statfs } from 'node:fs/promises';
import { hostname } from 'node:os';
import { join } from 'node:path';
import type { NodeId } from '../../../proto/objects/ids.ts';
import { mirrorTunnel } from '../../../proto/options/ports.ts';
import { replaceFile } from '../../../proto/runtime/durable-file.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { writeJsonFile } from '../../../proto/runtime/json-file.ts';
import { runProgram } from '../../../proto/runtime/run-program.ts';
import { type Clock, delay } from '../../../proto/runtime/runtime.ts';
import type { DeviceState, DeviceStep, FileSystemUse, MirrorDevices, MirrorEntry } from './devices.ts';
import {
  configOf,
  environmentOf,
  loopScript,
  minorOf,
  moduleScript,
  parseDevice,
  resourceOf,
  scriptHead,
  scriptOf,
} from './drbd-text.ts';
import { runningKernelFault } from './kernel-modules.ts';

const drbdMajor = 147;
const sectorBytes = 512;
const watchAgainMs = 1_000;
/** The configuration is written before these steps. It has the loop devices, the term and the host's name, which the kernel's handler needs too. */
const configuredSteps: ReadonlySet<DeviceStep> = new Set(['attach', 'connect', 'promote-alone']);

/** A container's cgroup has its id in the path. The second round finds processes that were being forked. */
const killScript = `for round in 1 2; do for id; do
  for file in $(grep -ls "$id" /proc/[0-9]*/cgroup); do pid=\${file#/proc/}; kill -9 \${pid%/*} 2>/dev/null || true; done
done; done`;

export class Drbd implements MirrorDevices {
  readonly #clock: Clock;
  /** Like the markers of volumes, this file is kept when the node leaves its cluster. */
  readonly #file: string;

  constructor(dataDir: string, clock: Clock) {
    this.#clock = clock;
    this.#file = join(dataDir, 'mirrors.json');
  }

  hasTools(): boolean {
    // The kernel calls drbdadm at this path.
    return ['/sbin/drbdadm', '/usr/bin/wg', '/sbin/mkfs.ext4'].every(existsSync);
  }

  kernelFault() {
    return runningKernelFault();
  }

  load(): MirrorEntry[] {
    try {
      return existsSync(this.#file) ? JSON.parse(readFileSync(this.#file, 'utf8')) : [];
    } catch (cause) {
      throw new ShoalError(
        'corrupted',
        `${this.#file} is damaged (${messageOf(cause)}): the copies that it listed are not affected. Follow the steps at the end of docs/replicated-volumes.md`,
        { cause },
      );
    }
  }

  save(entries: readonly MirrorEntry[]): Promise<void> {
    return entries.length > 0 ? writeJsonFile(this.#file, entries) : rm(this.#file, { force: true });
  }

  async look(entry: MirrorEntry): Promise<DeviceState | undefined> {
    if (!existsSync('/proc/drbd')) return undefined;
    const script = `drbdsetup events2 --now --statistics "$1"; echo "key $(wg show ${mirrorTunnel} public-key 2>/dev/null)"`;
    const events = await this.#shell(script, [resourceOf(entry)]);
    const device = parseDevice(events);
    if (!device) return undefined;
    const [sectors, mounts] = await Promise.all([
      readFile(`/sys/block/drbd${minorOf(entry)}/size`, 'utf8').catch(() => '0'),
      readFile('/proc/self/mountinfo', 'utf8'),
    ]);
    const isMounted = mounts.includes(` ${drbdMajor}:${minorOf(entry)} `);
    return {
      ...device,
      bytes: Number(sectors) * sectorBytes,
      isMounted,
      key: /^key (.*)/m.exec(events)?.[1] ?? '',
    };
  }

  async use({ folder }: MirrorEntry): Promise<FileSystemUse | undefined> {
    const found = await statfs(join(folder, 'mount')).catch(() => undefined);
    return found && { freeBytes: found.bavail * found.bsize, freeInodeShare: found.ffree / found.files };
  }

  async run(step: DeviceStep, entry: MirrorEntry, self: NodeId): Promise<void> {
    const inFolder = (script: string) =>
      this.#shell(`${scriptHead}\n${script}`, [], environmentOf(entry, self));
    if (step === 'create' || step === 'attach') await inFolder(moduleScript);
    if (configuredSteps.has(step)) {
      const loops = (await inFolder(loopScript)).trim().split('\n');
      // The file needs no flush, because `attach` writes it again after a reboot.
      await replaceFile(join(entry.folder, 'config'), configOf(entry, self, hostname(), loops), {
        flush: false,
      });
    }
    await inFolder(scriptOf(step));
  }

  async kill(containerIds: readonly string[]): Promise<void> {
    if (containerIds.length > 0) await this.#shell(killScript, containerIds);
  }

  watch(onChange: () => void): () => void {
    const stopped = new AbortController();
    const { signal } = stopped;
    const watch = async () => {
      // The program fails until the first mirror has loaded the module.
      for (; !signal.aborted; await delay(this.#clock, watchAgainMs)) {
        const options = { clock: this.#clock, signal, onOutput: onChange };
        if (existsSync('/proc/drbd')) await runProgram(['drbdsetup', 'events2'], options).catch(() => {});
      }
    };
    void watch();
    return () => stopped.abort();
  }

  async #shell(
    script: string,
    args: readonly string[],
    environment: Record<string, string> = {},
  ): Promise<string> {
    const options = { clock: this.#clock, environment };
    const command = ['sh', '-ec', `PATH=$PATH:/usr/sbin:/sbin\n${script} `, 'sh', ...args];
    const { status, stdout, stderr } = await runProgram(command, options, 'drbd-utils').catch(
      (cause: unknown) => {
        const message =
          'a program is missing: install the packages drbd-utils, wireguard-tools, nftables and e2fsprogs';
        throw new ShoalError('failed-precondition', message, { cause });
      },
    );
    if (status === 0) return stdout;
    throw new ShoalError(
      'failed-precondition',
      stderr.split('\n').slice(-3).join('; ') || `exit status ${status}`,
    );
  }
}
