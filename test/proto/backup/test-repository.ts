/** Repositories for tests with the real restic, and file systems that are full, read-only or hung. */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { realClock } from '../../../cli/runtime.ts';
import { Restic } from '../../../proto/backup/restic.ts';
import type { ResticOptions } from '../../../proto/backup/restic-program.ts';
import type { SnapshotFacts } from '../../../proto/backup/snapshot-tags.ts';
import { condaPrograms, isInstalled } from '../../conda-programs.ts';
import { waitClosely } from '../../lab/lab.ts';

export const facts: SnapshotFacts = {
  cluster: 'c1',
  stack: '',
  series: 's1',
  run: 'r1',
  mode: 'pause',
  node: 'h1',
  bytes: 5,
  together: [],
};
const environment = { RESTIC_PASSWORD: 'correct-horse' };

/**
 * Creates an empty repository with the password `correct-horse`. It uses the cheap key in `prepared-repository` (scrypt with N=16, r=1 and p=1), because
 * a key from `restic init` would add half a second to every later call.
 */
export function prepareRepository(location: string): void {
  fs.cpSync('test/proto/backup/prepared-repository', location, { recursive: true });
  for (const folder of ['data/00', 'index', 'locks', 'snapshots'])
    fs.mkdirSync(join(location, folder), { recursive: true });
}

/** Changes four bytes in each of the repository's data files that is larger than `bytes`. */
export function damagePacks(location: string, bytes: number): void {
  const script = `printf abcd | dd of="$0" bs=1 seek=${Math.floor(bytes / 2)} conv=notrunc status=none`;
  const packs = [join(location, 'data'), '-type', 'f', '-size', `+${bytes}c`];
  execFileSync('find', [...packs, '-exec', 'sh', '-c', script, '{}', ';']);
}

/** Kills a prune on `host` while the prune holds its lock. An index file is replaced by a pipe, so that the prune can't finish. */
export async function killPrune(location: string, RESTIC_PASSWORD: string, host: string): Promise<void> {
  const pipe = join(location, 'index', 'f'.repeat(64));
  execFileSync('mkfifo', [pipe]);
  const script = 'echo "$0" >/proc/sys/kernel/hostname && exec restic --no-cache --repo "$1" prune';
  const env = { ...process.env, RESTIC_PASSWORD };
  const prune = spawn('unshare', ['--uts', 'sh', '-c', script, host, location], { env, stdio: 'ignore' });
  try {
    await waitClosely('the lock', 60_000, () =>
      fs.readdirSync(join(location, 'locks')).some((name) => /^[\da-f]{64}$/.test(name)),
    );
  } finally {
    prune.kill('SIGKILL');
  }
  await once(prune, 'exit');
  fs.rmSync(pipe);
}

export class TestRepository {
  readonly root = fs.mkdtempSync(join(tmpdir(), 'shoal-restic-'));
  readonly data = join(this.root, '_data');
  target = join(this.root, 'target');
  readonly #cleanups: (() => unknown)[] = [];

  constructor() {
    for (const directory of [this.data, this.target]) fs.mkdirSync(directory);
  }

  get location(): string {
    return join(this.target, 'db');
  }

  /** The environment for running restic without the adapter. */
  get environment(): NodeJS.ProcessEnv {
    return { ...process.env, ...environment, RESTIC_REPOSITORY: this.location };
  }

  restic(options: Partial<ResticOptions> = {}): Restic {
    return new Restic({
      access: { target: this.target, environment },
      repository: 'db',
      clock: realClock,
      ...options,
    });
  }

  async create(): Promise<void> {
    prepareRepository(this.location);
    await this.restic().open();
  }

  /** The directory with the restored data. */
  async restored(id: string): Promise<string> {
    const directory = fs.mkdtempSync(join(this.root, 'restored-'));
    await this.restic().restore(id, directory);
    return join(directory, '_data');
  }

  /** Replaces the target with the file system that `script` mounts at $0. The mount has its own namespace, so no other test sees it. */
  async mountTarget(script: string): Promise<void> {
    const holder = spawn('unshare', ['--mount', 'sh', '-ec', `${script}; echo; read _`, this.target]);
    this.#cleanups.push(() => holder.kill('SIGKILL'));
    const [first] = await Promise.race([once(holder.stdout, 'data'), once(holder.stderr, 'data')]);
    if (String(first).trim()) throw new Error(String(first));
    this.target = `/proc/${holder.pid}/root${this.target}`;
  }

  /** Makes the target a file system whose server never answers. */
  hangTarget(): Promise<void> {
    return this.mountTarget(
      'exec 7<>/dev/fuse; mount -i -t fuse -o fd=7,rootmode=40000,user_id=0,group_id=0 hung "$0"',
    );
  }

  /** Runs a shell script in the data directory until the test ends. */
  keepRunning(script: string): void {
    const child = spawn('sh', ['-c', script], { cwd: this.data, stdio: 'ignore', detached: true });
    this.#cleanups.push(() => process.kill(-child.pid!, 'SIGKILL') && once(child, 'exit'));
  }

  async remove(): Promise<void> {
    for (const cleanup of this.#cleanups) await cleanup();
    execFileSync('rm', ['-rf', this.root]);
  }
}

/**
 * Declares the tests for the installed restic, which on Debian 12 is the oldest supported release. `--all` also runs them with the newest restic. Each
 * test gets its own repository. The mounts need root.
 */
export function describeReleases(title: string, declare: (repository: () => TestRepository) => void): void {
  for (const folder of [undefined, ...(process.env.SHOAL_ALL_TESTS ? [condaPrograms] : [])]) {
    describe(`${title}, with ${folder ? 'restic 0.18' : 'the installed restic'}`, function () {
      this.timeout(180_000);
      const path = process.env.PATH;
      let repository: TestRepository;
      before(function () {
        if (!isInstalled('restic', folder) || process.getuid?.() !== 0) return this.skip();
        if (folder) process.env.PATH = `${folder}:${path}`;
      });
      after(() => {
        process.env.PATH = path;
      });
      beforeEach(() => {
        repository = new TestRepository();
      });
      afterEach(() => repository.remove());
      declare(() => repository);
    });
  }
}
