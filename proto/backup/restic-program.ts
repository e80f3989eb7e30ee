/**
 * Runs restic for one repository. In: a target with its credentials, which restic gets only through its environment. Out:
 * restic's result, or an error with the cause. A call that makes no progress is ended.
 */
import { readFile } from 'node:fs/promises';
import { ShoalError } from '../runtime/errors.ts';
import { type ProgramOptions, type ProgramResult, runProgram } from '../runtime/run-program.ts';
import type { Clock, Timer } from '../runtime/runtime.ts';
import type { RepositoryAccess } from './backup-secret.ts';

/** restic records an absolute path. This one is the same on all nodes, so that a move starts no new series. */
const workingDirectory = '/proc/self/cwd';
/** Without them restic would not find the host's proxy and CA certificates. */
const inheritedVariable = /^((https?|no)_proxy|ssl_cert_(file|dir)|tmpdir)$/i;
/** Longer than restic, from release 0.17 on, waits before it repeats a stuck request. */
const stallMinutes = 10;
/** More than restic's status lines and the renewals of its lock amount to in that time. */
const progressBytes = 256 * 1024;
/** A function of Go, or the file and line below it. */
const stackLine = /^(\t.*\.(go|s):\d+.*|[\w./-]+\.[\w.()*[\]]+)$/;
/** restic's errors for a file of the repository whose content has changed. */
export const wrongContent = /invalid data returned|ciphertext verification failed|nonce is invalid/;

export interface ResticOptions {
  readonly access: RepositoryAccess;
  /** Below the target. */
  readonly repository: string;
  readonly clock: Clock;
  readonly signal?: AbortSignal | undefined;
  /** Absent: restic uses no cache. */
  readonly cacheDirectory?: string | undefined;
  /** The names of hosts that the cluster has lost. Their locks are removed. */
  readonly lostHosts?: readonly string[] | undefined;
}

export interface CallOptions
  extends Pick<ProgramOptions, 'signal' | 'directory' | 'onOutput' | 'onErrorLine'> {
  /** A command that gets restic's command as further arguments, and replaces itself with it. */
  readonly wrapper?: readonly string[];
  /** Changes while restic works without reading or writing much. */
  readonly position?: () => string;
}

export class ResticProgram {
  readonly location: string;
  readonly options: ResticOptions;

  constructor(options: ResticOptions) {
    this.options = options;
    this.location = `${options.access.target}/${options.repository}`;
  }

  run(args: readonly string[], { wrapper = [], ...call }: CallOptions = {}): Promise<ProgramResult> {
    const { access, cacheDirectory } = this.options;
    const inherited = Object.entries(process.env).filter(([name]) => inheritedVariable.test(name));
    const environment = {
      ...(Object.fromEntries(inherited) as Record<string, string>),
      ...access.environment,
      RESTIC_REPOSITORY: this.location,
      RESTIC_PROGRESS_FPS: '0.1',
      PWD: workingDirectory,
    };
    const cache = cacheDirectory ? ['--cache-dir', cacheDirectory, '--cleanup-cache'] : ['--no-cache'];
    return this.#watched([...wrapper, 'restic', ...cache, ...args], { ...call, environment });
  }

  /** Runs a script for a repository in a directory, whose path is $0. */
  shell(script: string, ...args: string[]): Promise<ProgramResult> {
    return this.#watched(['/bin/sh', '-c', script, this.location, ...args], {});
  }

  async #watched(
    command: readonly string[],
    { position, signal = this.options.signal, ...options }: CallOptions & Pick<ProgramOptions, 'environment'>,
  ): Promise<ProgramResult> {
    const { clock } = this.options;
    const stalled = new AbortController();
    const message = `restic made no progress with ${this.location} for ${stallMinutes} minutes: check the connection to the target`;
    let watch: Timer | undefined;
    try {
      return await runProgram(command, {
        ...options,
        clock,
        signal: signal ? AbortSignal.any([signal, stalled.signal]) : stalled.signal,
        onStart(pid) {
          watch = watchProgress(clock, pid, position, () =>
            stalled.abort(new ShoalError('timeout', message)),
          );
        },
      });
    } finally {
      watch?.cancel();
    }
  }

  /** Throws when restic has failed. */
  outputOf(result: ProgramResult): string {
    if (result.status === 0) return result.stdout;
    throw this.failureOf(result);
  }

  failureOf(result: Omit<ProgramResult, 'stdout'>): ShoalError {
    const { location } = this;
    if (/wrong password/.test(result.stderr)) {
      const message = `RESTIC_PASSWORD does not open ${location}: use the password with which it was created`;
      return new ShoalError('failed-precondition', message);
    }
    const holder = /already locked (?:exclusively )?by (PID \d+ on \S+)/.exec(result.stderr)?.[1];
    if (holder) {
      const message = `${location} is already locked by a restic with ${holder}: try again when it has ended. If it was killed, its lock expires within 30 minutes`;
      return new ShoalError('failed-precondition', message);
    }
    const code = /no space left|quota exceeded/i.test(result.stderr) ? 'disk-full' : 'failed-precondition';
    const advice = wrongContent.test(result.stderr)
      ? '. The repository is damaged: make a backup with --repair'
      : '';
    return new ShoalError(code, `restic failed for ${location}: ${this.reasonOf(result)}${advice}`);
  }

  /** restic's last lines, without stack traces and repeated attempts. A server may repeat a key in its error. */
  reasonOf({ status, stderr }: Omit<ProgramResult, 'stdout'>): string {
    const lines = stderr
      .split('\n')
      .filter((line) => !stackLine.test(line))
      .map((line) => line.replace(/^.* returned error, retrying after \S+ /, '').trim())
      .filter(Boolean);
    let reason = [...new Set(lines)].slice(-4).join('; ') || `it exited with status ${status}`;
    for (const [name, value] of Object.entries(this.options.access.environment)) {
      if (name !== 'AWS_DEFAULT_REGION') reason = reason.replaceAll(value, `<${name}>`);
    }
    return reason.slice(0, 600);
  }
}

/**
 * Before release 0.17 restic waits forever for a server, and every release does for a share. Most of its commands report
 * no progress, so the kernel's count of the bytes that it has read and written decides.
 */
function watchProgress(clock: Clock, pid: number, position = () => '', onStall = () => {}): Timer {
  let last = { bytes: 0, position: '' };
  let isCancelled = false;
  const look = async (): Promise<void> => {
    const counters = await readFile(`/proc/${pid}/io`, 'utf8').catch(() => undefined);
    if (isCancelled || counters === undefined) return;
    const counts = [...counters.matchAll(/^[rw]char: (\d+)/gm)].map((match) => Number(match[1]));
    const now = { bytes: counts.reduce((sum, count) => sum + count, 0), position: position() };
    if (now.bytes - last.bytes < progressBytes && now.position === last.position) return onStall();
    last = now;
    timer = wait();
  };
  const wait = () => clock.after(stallMinutes * 60_000, () => void look());
  let timer = wait();
  return {
    cancel() {
      isCancelled = true;
      timer.cancel();
    },
  };
}
