/**
 * The adapter for restic, from release 0.14 on. In: a target with its credentials, which restic gets only through its
 * environment. Out: the snapshots of one repository, new snapshots, and restored directories.
 */

import { stat } from 'node:fs/promises';
import { isS3Target, type Retention } from '../options/backup-options.ts';
import { ShoalError } from '../runtime/errors.ts';
import { type ProgramOptions, type ProgramResult, runProgram } from '../runtime/run-program.ts';
import type { Clock } from '../runtime/runtime.ts';
import { withTimeout } from '../runtime/runtime.ts';
import type { RepositoryAccess } from './backup-secret.ts';
import { parseSnapshots, type Snapshot, type SnapshotFacts, tagOf, tagsOf } from './snapshot-tags.ts';

/** restic records a host name and an absolute path. They are the same on all nodes, so that a move starts no new series. */
const hostName = 'shoal';
const workingDirectory = '/proc/self/cwd';
const listTimeoutMs = 45_000;
/** restic 0.18 keeps repeating a failed request, even when the server has refused the keys. */
const listRetries = 3;
const partialStatus = 3;
const missingStatus = 10;
const outputLength = 4_000;
/** Without them restic would not find the host's proxy and CA certificates. */
const inheritedVariable = /^((https?|no)_proxy|ssl_cert_(file|dir)|tmpdir)$/i;

export const clusterRepository = 'cluster';
/** The only file in the snapshots of that repository. */
export const clusterEntry = 'cluster.backup';

/** Throws 'invalid-argument' for a name that no volume can have, which might lead to another repository. */
export function volumeRepository(name: string): string {
  if (/^[a-zA-Z0-9][\w.-]{0,254}$/.test(name)) return `volumes/${name}`;
  throw new ShoalError('invalid-argument', `${JSON.stringify(name)} is not the name of a volume`);
}

export interface ResticOptions {
  readonly access: RepositoryAccess;
  /** Below the target. */
  readonly repository: string;
  readonly clock: Clock;
  readonly signal?: AbortSignal | undefined;
  /** Absent: restic uses no cache. */
  readonly cacheDirectory?: string | undefined;
}

export class Restic {
  readonly location: string;
  readonly #options: ResticOptions;

  constructor(options: ResticOptions) {
    this.#options = options;
    this.location = `${options.access.target}/${options.repository}`;
  }

  /** The oldest first; undefined when there is no repository. */
  async snapshots(): Promise<Snapshot[] | undefined> {
    await this.#requireDirectory();
    const silence = `${this.location} did not answer within ${listTimeoutMs / 1000} s: check the address and the firewall`;
    const givenUp = new AbortController();
    const onErrors = (stderr: string): void => {
      const reasons = [...stderr.matchAll(/returned error, retrying after \S+ (.*)\n/g)].map(
        (match) => match[1],
      );
      if (reasons.length >= listRetries)
        givenUp.abort(this.#failureOf({ status: 1, stderr: reasons.join('\n') }));
    };
    const result = await withTimeout(this.#options, listTimeoutMs, silence, (late) =>
      this.#run(['snapshots', '--json', '--no-lock'], {
        signal: AbortSignal.any([late, givenUp.signal]),
        onErrors,
      }),
    );
    if (isMissing(result)) return undefined;
    return parseSnapshots(this.#outputOf(result));
  }

  /** As `snapshots`, but creates a missing repository. */
  async open(): Promise<Snapshot[]> {
    const snapshots = await this.snapshots();
    if (!snapshots) this.#outputOf(await this.#run(['init']));
    return snapshots ?? [];
  }

  /**
   * Saves `entry` of `directory` with its owner and mode, and returns the snapshot's id. `isCopy`: the files' times
   * don't show whether they have changed. Leaves no snapshot when a file could not be read.
   */
  async backup(directory: string, entry: string, facts: SnapshotFacts, isCopy: boolean): Promise<string> {
    const flags = ['--json', '--host', hostName, '--tag', tagsOf(facts).join(','), '--one-file-system'];
    let output = '';
    const result = await this.#runLocking(['backup', ...flags, ...(isCopy ? ['--force'] : []), entry], {
      directory,
      onOutput: (text) => {
        output = (output + text).slice(-outputLength);
      },
    });
    const id = /"snapshot_id":"([\da-f]+)"/.exec(output)?.[1];
    if (result.status === partialStatus && id) {
      const left = await this.forget([id]).then(
        () => '',
        () => `; remove the incomplete snapshot with "restic forget ${id}"`,
      );
      throw new ShoalError(
        'failed-precondition',
        `restic could not read all files: ${this.#reasonOf(result)}${left}`,
      );
    }
    this.#outputOf(result);
    if (!id) throw new ShoalError('internal', `restic reported no snapshot in ${this.location}`);
    return id;
  }

  async forget(ids: readonly string[]): Promise<void> {
    this.#outputOf(await this.#runLocking(['forget', '--quiet', ...ids]));
  }

  /** Removes the snapshots of this cluster, stack and series that no rule keeps, and then the data that only they had. */
  async applyRetention(retention: Retention, { cluster, stack, series }: SnapshotFacts): Promise<void> {
    const rules = Object.entries(retention).map(([rule, count]) => `--keep-${rule}=${count}`);
    if (rules.length === 0) return;
    const tags = [tagOf('cluster', cluster), tagOf('stack', stack), tagOf('series', series)];
    const own = ['--tag', tags.join(','), '--group-by', 'host'];
    this.#outputOf(await this.#runLocking(['forget', '--quiet', '--prune', ...own, ...rules]));
  }

  /** Writes a snapshot's entry into `directory`, and reads it again to verify it. */
  async restore(id: string, directory: string): Promise<void> {
    this.#outputOf(await this.#runLocking(['restore', '--quiet', '--verify', '--target', directory, id]));
  }

  /** restic would create the directory, and then fill the node's own disk while a share is not mounted. */
  async #requireDirectory(): Promise<void> {
    const { target } = this.#options.access;
    if (isS3Target(target) || (await stat(target).catch(() => undefined))?.isDirectory()) return;
    const message = `the backup target ${target} is not a directory on this machine: mount or create it`;
    throw new ShoalError('failed-precondition', message);
  }

  /** `unlock` removes only stale locks: those of ended processes of this host, and those not renewed for 30 minutes. */
  async #runLocking(args: string[], options: Partial<ProgramOptions> = {}): Promise<ProgramResult> {
    const result = await this.#run(args, options);
    if (result.status === 0 || !/already locked/.test(result.stderr)) return result;
    await this.#run(['unlock']);
    return this.#run(args, options);
  }

  #run(args: string[], options: Partial<ProgramOptions> = {}): Promise<ProgramResult> {
    const { access, clock, signal, cacheDirectory } = this.#options;
    const inherited = Object.entries(process.env).filter(([name]) => inheritedVariable.test(name));
    const environment = {
      ...(Object.fromEntries(inherited) as Record<string, string>),
      ...access.environment,
      RESTIC_REPOSITORY: this.location,
      RESTIC_PROGRESS_FPS: '0.1',
      PWD: workingDirectory,
    };
    const cache = cacheDirectory ? ['--cache-dir', cacheDirectory, '--cleanup-cache'] : ['--no-cache'];
    return runProgram(['restic', ...cache, ...args], { clock, signal, environment, ...options });
  }

  /** Throws when restic has failed. */
  #outputOf(result: ProgramResult): string {
    if (result.status === 0) return result.stdout;
    throw this.#failureOf(result);
  }

  #failureOf(result: Omit<ProgramResult, 'stdout'>): ShoalError {
    if (/wrong password/.test(result.stderr)) {
      const message = `RESTIC_PASSWORD does not open ${this.location}: use the password with which it was created`;
      return new ShoalError('failed-precondition', message);
    }
    const code = /no space left/i.test(result.stderr) ? 'disk-full' : 'failed-precondition';
    return new ShoalError(code, `restic failed for ${this.location}: ${this.#reasonOf(result)}`);
  }

  /** restic's last lines. A server may repeat a key in its error. */
  #reasonOf({ status, stderr }: Omit<ProgramResult, 'stdout'>): string {
    const lines = stderr.split('\n').map(textOfLine).filter(Boolean);
    let reason = [...new Set(lines)].slice(-4).join('; ') || `it exited with status ${status}`;
    for (const [name, value] of Object.entries(this.#options.access.environment)) {
      if (name !== 'AWS_DEFAULT_REGION') reason = reason.replaceAll(value, `<${name}>`);
    }
    return reason.slice(0, 600);
  }
}

/** Before release 0.17 the status is 1 for every error. */
function isMissing({ status, stderr }: ProgramResult): boolean {
  const missing = /unable to open config file: .*(no such file or directory|(key|bucket) does not exist)/i;
  return status === missingStatus || (status === 1 && missing.test(stderr));
}

/** With --json, some lines are JSON. */
function textOfLine(line: string): string {
  try {
    const { message, error, item } = JSON.parse(line);
    return String(message ?? error?.message ?? item).replaceAll('\n', ' ');
  } catch {
    return line.trim();
  }
}
