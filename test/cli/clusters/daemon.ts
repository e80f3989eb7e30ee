/** Runs a real shoald with simulated containers on loopback, and its client. The daemon is stopped by its pid. */
import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, existsSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { clearRunDirectory } from '../../../cli/daemon/directory/run-directory.ts';
import { freePort, waitFor } from '../../../deploy/demo/local-daemon.ts';
import { runWarm } from '../../warm-client/warm-client.ts';

/** The directory with the programs of this build. */
export const programs = join(dirname(fileURLToPath(import.meta.url)), '..', '..', '..', 'cli');
const startBoundMs = 120_000;
const commandBoundMs = 120_000;

export interface Result {
  readonly status: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

interface RunOptions {
  readonly input?: string;
  readonly env?: Record<string, string>;
}

/** A command that names no host must not use the developer's saved connection or contexts. Tests of those set HOME. */
function environmentOf({ env }: RunOptions): NodeJS.ProcessEnv {
  const connection = { SHOAL_HOST: env?.HOME ? '' : 'unix:///nowhere/shoal.sock', SHOAL_CONTEXT: '' };
  const store = env?.HOME ? {} : { DOCKER_CONFIG: '/nowhere/docker' };
  return { ...store, ...process.env, NO_COLOR: '1', ...connection, ...env };
}

/** Runs a client command in a reused process. Use `runProgram` to test the process itself. */
export async function runShoal(args: readonly string[], options: RunOptions = {}): Promise<Result> {
  // Some commands read file descriptor 0, which can only be set for a new process.
  if (options.input) return runProgram('shoal', args, options);
  const env = environmentOf(options);
  const result = await runWarm({ args, env }, commandBoundMs);
  if (result.status !== null) return result;
  throw new Error(`shoal ${args.join(' ')} did not end; it said: ${result.stdout}\n${result.stderr}`);
}

/** Runs a program in a new process until it exits. If it does not exit in time, it is killed and the test fails. */
export function runProgram(
  name: 'shoal' | 'shoald',
  args: readonly string[],
  options: RunOptions & {
    /** The program gets SIGINT once its standard error matches. */
    readonly interruptAt?: RegExp;
    readonly programs?: string;
  } = {},
): Promise<Result> {
  const child = spawn(process.execPath, [join(options.programs ?? programs, `${name}.js`), ...args], {
    env: environmentOf(options),
  });
  let stdout = '';
  let stderr = '';
  let interrupted = false;
  child.stdout.on('data', (chunk: Buffer) => {
    stdout += chunk.toString();
  });
  child.stderr.on('data', (chunk: Buffer) => {
    stderr += chunk.toString();
    if (options.interruptAt?.test(stderr) && !interrupted) interrupted = child.kill('SIGINT');
  });
  // On a busy machine, a program that reads no input may have exited already.
  child.stdin.on('error', () => {});
  child.stdin.end(options.input ?? '');
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => {
      child.kill('SIGKILL');
      reject(new Error(`${name} ${args.join(' ')} did not end; it said: ${stdout}\n${stderr}`));
    }, commandBoundMs);
    child.on('close', (status) => {
      clearTimeout(timer);
      resolve({ status, stdout, stderr });
    });
  });
}

export { freePort, waitFor };

export class TestDaemon {
  readonly name: string;
  readonly folder: string;
  readonly port: number;
  readonly metricsPort: number;
  readonly #env: Record<string, string>;
  /** The directory with the programs. Set it to another release's directory to run that release from the next start on. */
  programs = programs;
  #launcher = process.execPath;
  #process: ChildProcess | undefined;

  private constructor(
    name: string,
    folder: string,
    port: number,
    metricsPort: number,
    env: Record<string, string>,
  ) {
    this.name = name;
    this.folder = folder;
    this.port = port;
    this.metricsPort = metricsPort;
    this.#env = env;
  }

  /** Creates a directory for a daemon, which `run` starts. */
  static async create(
    name: string,
    env: Record<string, string> = {},
    launcher = process.execPath,
  ): Promise<TestDaemon> {
    const folder = mkdtempSync(join(tmpdir(), 'shoal-cli-'));
    const daemon = new TestDaemon(name, folder, await freePort(), await freePort(), env);
    daemon.#launcher = launcher;
    return daemon;
  }

  /** Creates a directory and starts a daemon in it. `env` is added to its environment; `launcher` replaces Node. */
  static async start(
    name: string,
    flags: readonly string[] = [],
    env: Record<string, string> = {},
    launcher = process.execPath,
  ): Promise<TestDaemon> {
    const daemon = await TestDaemon.create(name, env, launcher);
    try {
      await daemon.run(flags);
    } catch (error) {
      await daemon.destroy();
      throw error;
    }
    return daemon;
  }

  get pid(): number | undefined {
    return this.#process?.pid;
  }

  get dataDir(): string {
    return join(this.folder, 'data');
  }

  get socket(): string {
    return join(this.folder, 'shoal.sock');
  }

  get address(): string {
    return `127.0.0.1:${this.port}`;
  }

  /** Everything that the daemon has logged. */
  get log(): string {
    return readFileSync(join(this.folder, 'log'), 'utf8');
  }

  /** The daemon's command line flags. */
  get flags(): string[] {
    return [
      ...['--data-dir', this.dataDir, '--host', `unix://${this.socket}`, '--engine', 'simulated'],
      ...['--listen-addr', this.address, '--advertise-addr', this.address, '--name', this.name],
      ...['--metrics-addr', `127.0.0.1:${this.metricsPort}`, '--log-level', 'debug'],
    ];
  }

  /** Starts or restarts the daemon, and waits until its socket responds. */
  async run(flags: readonly string[] = []): Promise<void> {
    const log = openSync(join(this.folder, 'log'), 'a');
    const child = spawn(this.#launcher, [join(this.programs, 'shoald.js'), ...this.flags, ...flags], {
      stdio: ['ignore', 'ignore', log],
      env: { ...process.env, ...this.#env },
    });
    closeSync(log);
    this.#process = child;
    await waitFor(`${this.name} to serve its API`, startBoundMs, async () => {
      if (child.exitCode !== null) throw new Error(`shoald ended: ${this.log}`);
      return existsSync(this.socket) && (await this.shoal('version')).status === 0;
    });
  }

  /** Stops the process and waits until it has exited. */
  async end(signal: 'SIGTERM' | 'SIGKILL' = 'SIGTERM'): Promise<void> {
    const child = this.#process;
    this.#process = undefined;
    if (!child || child.exitCode !== null || child.signalCode !== null) return;
    const ended = new Promise((resolve) => child.once('exit', resolve));
    child.kill(signal);
    await ended;
  }

  /** Stops the process and removes its folder. */
  async destroy(): Promise<void> {
    await this.end('SIGKILL');
    clearRunDirectory(this.dataDir);
    rmSync(this.folder, { recursive: true, force: true });
  }

  /** Runs the client against this daemon. */
  shoal(...args: string[]): Promise<Result> {
    return this.shoalWith('', ...args);
  }

  /** Runs the client, and interrupts it like Ctrl-C once its standard error matches `at`. */
  shoalUntil(at: RegExp, ...args: string[]): Promise<Result> {
    return runProgram('shoal', ['-H', `unix://${this.socket}`, ...args], { interruptAt: at });
  }

  /** Runs the client with `input` on standard input. */
  shoalWith(input: string, ...args: string[]): Promise<Result> {
    const words = ['-H', `unix://${this.socket}`, ...args];
    if (this.programs === programs) return runShoal(words, { input });
    return runProgram('shoal', words, { input, programs: this.programs });
  }

  /** The trimmed standard output of a command that must succeed. */
  async out(...args: string[]): Promise<string> {
    const { status, stdout, stderr } = await this.shoal(...args);
    if (status !== 0) throw new Error(`shoal ${args.join(' ')} ended with ${status}: ${stdout}\n${stderr}`);
    return stdout.trim();
  }
}
