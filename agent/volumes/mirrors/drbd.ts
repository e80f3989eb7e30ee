/** The adapter for mirrors on this host: files, loop devices, DRBD, ext4 and the WireGuard tunnel. It runs the steps of drbd.sh, each with a time limit. */
import { existsSync, readFileSync } from 'node:fs';
import { readFile, statfs } from 'node:fs/promises';
import { join } from 'node:path';
import type { NodeId } from '../../../proto/objects/ids.ts';
import { remedyLine } from '../../../proto/problems/remedies.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import { runProgram } from '../../../proto/runtime/run-program.ts';
import { type Clock, delay, withTimeout } from '../../../proto/runtime/runtime.ts';
import { formatDurationMs } from '../../../proto/syntax/duration.ts';
import { type FaultyKernel, kernelFaultText, kernelRemedy } from '../../../proto/volumes/drbd-kernel.ts';
import type { DeviceState, DeviceStep, FileSystemUse, MirrorDevices, MirrorEntry } from './devices.ts';
import {
  drbdMajor,
  minorOf,
  mirrorIdIn,
  namesOfMirror,
  parseDevice,
  reservationWarning,
  type ScriptStep,
  timeLimitMs,
  variablesOfHost,
  variablesOfMirror,
} from './drbd-text.ts';
import { runningKernelFault } from './kernel-modules.ts';
import { readMirrorFile, writeMirrorFile } from './mirror-file.ts';

const sectorBytes = 512;
const watchAgainMs = 1_000;

export class Drbd implements MirrorDevices {
  readonly #dataDir: string;
  readonly #clock: Clock;
  readonly #root: string;
  /** The scripts are read only once, because an upgrade replaces their files while this process runs. */
  #script: string | undefined;
  #flusher: string | undefined;
  /** How often each step has reached its limit since it last succeeded. The key has the volume's name, because a failed creation starts with a new id. */
  readonly #timeouts = new Map<string, number>();
  /** The results of `check-reservation`, by id. */
  readonly #warnings = new Map<string, string | undefined>();

  /** `root` is the directory with the host's /proc, /sys, /run and /lib/modules. */
  constructor(dataDir: string, clock: Clock, root = '/') {
    this.#dataDir = dataDir;
    this.#clock = clock;
    this.#root = root;
  }

  hasTools(): boolean {
    // The kernel calls drbdadm at this path.
    return ['/sbin/drbdadm', '/usr/bin/wg', '/sbin/mkfs.ext4'].every(existsSync);
  }

  kernelFault(): FaultyKernel | undefined {
    return runningKernelFault(this.#root);
  }

  load(): MirrorEntry[] {
    return readMirrorFile(this.#dataDir);
  }

  save(entries: readonly MirrorEntry[]): Promise<void> {
    return writeMirrorFile(this.#dataDir, entries);
  }

  async look(entry: MirrorEntry): Promise<DeviceState | undefined> {
    if (!this.#isLoaded()) return undefined;
    const events = await this.#run('look', entry, { ...namesOfMirror(entry), FOLDER: entry.folder });
    const device = parseDevice(events);
    if (!device) return undefined;
    if (!this.#warnings.has(entry.id)) void this.#checkReservation(entry);
    const [sectors, mounts] = await Promise.all([
      readFile(join(this.#root, `sys/block/drbd${minorOf(entry)}/size`), 'utf8').catch(() => '0'),
      readFile('/proc/self/mountinfo', 'utf8'),
    ]);
    return {
      ...device,
      bytes: Number(sectors) * sectorBytes,
      isMounted: mounts.includes(` ${drbdMajor}:${minorOf(entry)} `),
      key: /^key (.*)/m.exec(events)?.[1] ?? '',
      tick: Number(/^tick (\d+)$/m.exec(events)?.[1] ?? 0),
      warning: this.#warnings.get(entry.id),
    };
  }

  async use({ folder }: MirrorEntry): Promise<FileSystemUse | undefined> {
    const found = await statfs(join(folder, 'mount')).catch(() => undefined);
    return found && { freeBytes: found.bavail * found.bsize, freeInodeShare: found.ffree / found.files };
  }

  async run(step: DeviceStep, entry: MirrorEntry, self: NodeId): Promise<void> {
    await this.#run(step, entry, variablesOfMirror(entry, self));
    if (step === 'delete') this.#warnings.delete(entry.id);
  }

  async kill(entry: MirrorEntry, containerIds: readonly string[]): Promise<void> {
    await this.#run('kill', entry, namesOfMirror(entry), containerIds);
  }

  watch(onChange: (id: string) => void): () => void {
    const stopped = new AbortController();
    const { signal } = stopped;
    let unfinished = '';
    const onOutput = (text: string) => {
      const lines = (unfinished + text).split('\n');
      unfinished = lines.pop()!;
      for (const id of new Set(lines.map(mirrorIdIn))) if (id) onChange(id);
    };
    const watch = async () => {
      // The program fails until the first mirror has loaded the module. It begins by listing all devices, so no change is missed.
      for (; !signal.aborted; await delay(this.#clock, watchAgainMs)) {
        const options = { clock: this.#clock, signal, onOutput };
        unfinished = '';
        if (this.#isLoaded()) await runProgram(['drbdsetup', 'events2'], options).catch(() => {});
      }
    };
    void watch();
    return () => stopped.abort();
  }

  #isLoaded(): boolean {
    return existsSync(join(this.#root, 'proc/drbd'));
  }

  /** A look doesn't wait for this check, because it reads the folder's disk, which may hang. */
  async #checkReservation(entry: MirrorEntry): Promise<void> {
    this.#warnings.set(entry.id, undefined);
    const fileSystem = await this.#run('check-reservation', entry, { FOLDER: entry.folder }).catch(() => '');
    if (fileSystem) this.#warnings.set(entry.id, reservationWarning(fileSystem.trim()));
  }

  async #run(
    step: ScriptStep,
    { name, bytes }: MirrorEntry,
    variables: Record<string, string>,
    args: readonly string[] = [],
  ): Promise<string> {
    this.#script ??= readFileSync(new URL('./drbd.sh', import.meta.url), 'utf8');
    this.#flusher ??= readFileSync(new URL('./flusher.sh', import.meta.url), 'utf8');
    const command = ['sh', '-c', this.#script, 'drbd.sh', step, ...args];
    const scripts = { FLUSHER: this.#flusher, DRBD_SCRIPT: this.#script };
    const environment = { ...variablesOfHost(this.#root), ...variables, ...scripts };
    const options = { clock: this.#clock, environment };
    const key = `${name} ${step}`;
    const timeouts = this.#timeouts.get(key) ?? 0;
    const limitMs = timeLimitMs(step, bytes, timeouts);
    const late = `it did not end within ${formatDurationMs(limitMs)}: run "dmesg" on the host to see why`;
    const { status, stdout, stderr } = await withTimeout(options, limitMs, late, (signal) =>
      runProgram(command, { ...options, signal }),
    ).catch((error: unknown) => {
      if (isShoalError(error, 'timeout')) this.#timeouts.set(key, timeouts + 1);
      throw error;
    });
    if (status !== 0) throw new ShoalError('failed-precondition', this.#reasonOf(status, stderr));
    this.#timeouts.delete(key);
    return stdout;
  }

  #reasonOf(status: number, stderr: string): string {
    const kernel = this.kernelFault();
    if (kernel) return `${kernelFaultText(kernel)}; ${remedyLine(kernelRemedy(kernel))}`;
    return stderr.split('\n').slice(-3).join('; ') || `exit status ${status}`;
  }
}
