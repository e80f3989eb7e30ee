/**
 * Several hosts on this machine, each with its own address and its own Docker Engine, made by lab.sh, and our daemons
 * on them. down() ends everything that a test starts here.
 */
import { type ChildProcess, execFile, spawn, spawnSync } from 'node:child_process';
import { appendFileSync, closeSync, existsSync, mkdirSync, openSync, readFileSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { daemonPids } from '../../deploy/demo/local-daemon.ts';

const run = promisify(execFile);
export const repositoryRoot = join(dirname(fileURLToPath(import.meta.url)), '..', '..', '..');
const script = join(repositoryRoot, 'test', 'lab', 'lab.sh');

/** The newest engine that Debian packages, as deploy/newer-engine.sh unpacks it. */
const newestEngine = join(repositoryRoot, 'deploy', 'engine');

/** The folders with its programs, for LAB_ENGINE_BIN; undefined where it is not unpacked. */
export const newestEngineFolders = existsSync(join(newestEngine, 'complete'))
  ? ['sbin', 'bin'].map((folder) => join(newestEngine, 'usr', folder)).join(':')
  : undefined;

/** The output of a command. A command that fails rejects with its standard error in the message. */
export interface Output {
  stdout: string;
  stderr: string;
}

/** Returns why the lab can't run on this machine; undefined when it can. */
export function labMissing(): string | undefined {
  if (process.getuid?.() !== 0) return 'the lab needs root';
  const paths = `${process.env.PATH}:/usr/sbin:/sbin`.split(':');
  const missing = [
    'dockerd',
    'unshare',
    'nsenter',
    'ip',
    'busybox',
    'nft',
    'iptables',
    'curl',
    'dnsmasq',
  ].filter((program) => !paths.some((folder) => existsSync(join(folder, program))));
  return missing.length > 0 ? `the lab needs ${missing.join(', ')}` : undefined;
}

type Probe<T> = () => Promise<T | undefined | false> | T | undefined | false;

/**
 * Waits until `probe` returns a value other than undefined and false. Rejects after `boundMs` with `what`. It probes less
 * often as it waits, to leave CPU time to other tests, and so returns up to 5 % of the wait late.
 */
export function waitFor<T>(what: string, boundMs: number, probe: Probe<T>): Promise<T> {
  return poll(what, boundMs, probe, 0.05);
}

/** As `waitFor`, but it keeps probing often. Use it to measure a time, or to see a state that passes quickly. */
export function waitClosely<T>(what: string, boundMs: number, probe: Probe<T>): Promise<T> {
  return poll(what, boundMs, probe, 0);
}

async function poll<T>(what: string, boundMs: number, probe: Probe<T>, lateness: number): Promise<T> {
  const startedMs = performance.now();
  let last: unknown = 'nothing yet';
  for (;;) {
    const askedAtMs = performance.now();
    try {
      const answer = await probe();
      if (answer !== undefined && answer !== false) return answer;
    } catch (error) {
      last = error instanceof Error ? error.message : error;
    }
    const nowMs = performance.now();
    if (nowMs - startedMs > boundMs)
      throw new Error(`waited ${boundMs} ms for ${what}; last: ${String(last)}`);
    // Pauses for at least as long as the probe took, so that the tested processes get half of the time.
    const pauseMs = Math.max(25, nowMs - askedAtMs, (nowMs - startedMs) * lateness);
    await new Promise((resolve) => setTimeout(resolve, Math.min(pauseMs, 500)));
  }
}

export interface ShoaldOptions {
  /** Added after the lab's own flags. */
  readonly flags?: readonly string[];
  /** Added to the daemon's environment, each as NAME=VALUE. */
  readonly environment?: readonly string[];
  /** Starts it without --listen-addr and --advertise-addr, as the package does. */
  readonly choosesAddresses?: true;
}

/** One host. The address of h1 ends with .11, that of h2 with .12, and so on. */
export class LabHost {
  readonly name: string;
  readonly address: string;
  /** The address of eth1, which hosts have with LAB_SECOND_NET. */
  readonly secondAddress: string | undefined;
  /** The checkout from which the host runs shoald and shoal. */
  release = repositoryRoot;
  readonly #lab: Lab;
  #daemon: ChildProcess | undefined;

  constructor(lab: Lab, number: number) {
    this.#lab = lab;
    this.name = `h${number}`;
    const { LAB_NET, LAB_SECOND_NET } = lab.environment;
    this.address = `${LAB_NET || '10.77.0'}.${10 + number}`;
    this.secondAddress = LAB_SECOND_NET ? `${LAB_SECOND_NET}.${10 + number}` : undefined;
  }

  get dockerSocket(): string {
    return `/run/${this.#lab.name}/${this.name}/docker.sock`;
  }

  /** The socket of our daemon's API. The lab's directory under /run is also visible outside of the host. */
  get shoalSocket(): string {
    return `/run/${this.#lab.name}/${this.name}/shoal.sock`;
  }

  get dataDir(): string {
    return `/var/lib/${this.#lab.name}/${this.name}/shoal`;
  }

  get logPath(): string {
    return `/var/lib/${this.#lab.name}/${this.name}/shoald.log`;
  }

  /** Runs a command in all of the host's namespaces. */
  exec(...command: string[]): Promise<Output> {
    return this.#lab.script('exec', this.name, ...command);
  }

  /**
   * Repeats `command`, which undoes what the agent repairs, until `look` has succeeded. Agents repair most changes
   * within moments, so a single command would not be seen.
   */
  async whileRepeating(command: string, look: () => Promise<void>): Promise<void> {
    const again = `while :; do ${command}; sleep 0.02; done >/dev/null 2>&1 & echo $!`;
    const pid = (await this.exec('sh', '-c', again)).stdout.trim();
    try {
      await look();
    } finally {
      await this.exec('kill', pid);
    }
  }

  /** The command line of shoald. */
  #shoaldProgram(options: ShoaldOptions): string[] {
    const addresses = ['--listen-addr', `${this.address}:2377`, '--advertise-addr', `${this.address}:2377`];
    const flags = [
      ['--data-dir', this.dataDir],
      ['--host', `unix://${this.shoalSocket}`],
      options.choosesAddresses ? [] : addresses,
      ['--engine', `unix://${this.dockerSocket}`],
      ['--metrics-addr', '127.0.0.1:9323'],
    ].flat();
    return [join(this.release, 'deploy/shoald'), ...flags, ...(options.flags ?? [])];
  }

  /** Runs shoald where it must refuse to start. Resolves when it has ended, with its status and output. */
  async shoaldRefusesToStart(): Promise<{ status: number; words: string }> {
    mkdirSync(this.dataDir, { recursive: true });
    try {
      await run(script, ['exec', this.name, ...this.#shoaldProgram({})], {
        env: this.#lab.environment,
        timeout: 30_000,
      });
      return { status: 0, words: '' };
    } catch (error) {
      const { code, stdout, stderr } = error as { code?: unknown; stdout?: string; stderr?: string };
      if (typeof code !== 'number') throw error;
      return { status: code, words: `${stdout}${stderr}` };
    } finally {
      await this.killShoald();
    }
  }

  /** Starts shoald on the host and waits until its API responds. */
  async startShoald(options: ShoaldOptions = {}): Promise<void> {
    mkdirSync(this.dataDir, { recursive: true });
    rmSync(this.shoalSocket, { force: true });
    const log = openSync(this.logPath, 'a');
    const set = options.environment ? ['env', ...options.environment] : [];
    this.#daemon = spawn(script, ['exec', this.name, ...set, ...this.#shoaldProgram(options)], {
      env: this.#lab.environment,
      stdio: ['ignore', log, log],
      detached: true,
    });
    this.#daemon.unref();
    closeSync(log);
    await waitClosely(`shoald on ${this.name} (see ${this.logPath})`, 90_000, () => this.#apiAnswers());
  }

  async #apiAnswers(): Promise<boolean> {
    const { stdout } = await run('curl', [
      '-s',
      '-m',
      '2',
      '--unix-socket',
      this.shoalSocket,
      'http://x/_ping',
    ]);
    return stdout === 'OK';
  }

  /** The process ids of this host's shoald, outside of its namespaces. */
  shoaldPids(): number[] {
    return daemonPids(this.dataDir);
  }

  /** Sends a signal to the host's shoald and waits until it has ended. */
  async killShoald(signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
    for (const pid of this.shoaldPids()) process.kill(pid, signal);
    await waitFor(`shoald on ${this.name} to end`, 20_000, () => this.shoaldPids().length === 0);
  }

  /** Runs the shoal command with this host's daemon. */
  shoal(...args: string[]): Promise<Output> {
    return this.#client(process.execPath, [join(this.release, 'dist/cli/shoal.js'), ...args]);
  }

  /** Runs the shoal command with this standard input. */
  shoalWithInput(input: string, ...args: string[]): Promise<Output> {
    return this.#client(process.execPath, [join(this.release, 'dist/cli/shoal.js'), ...args], input);
  }

  /** Runs the stock docker CLI with this host's shoald. */
  docker(...args: string[]): Promise<Output> {
    return this.#client('docker', ['-H', `unix://${this.shoalSocket}`, ...args]);
  }

  /** Runs the stock docker CLI with this host's shoald and this standard input. */
  dockerWithInput(input: string | Buffer, ...args: string[]): Promise<Output> {
    return this.#client('docker', ['-H', `unix://${this.shoalSocket}`, ...args], input);
  }

  /** Runs the stock docker CLI with this host's engine. */
  engine(...args: string[]): Promise<Output> {
    return this.#client('docker', ['-H', `unix://${this.dockerSocket}`, ...args]);
  }

  #client(program: string, args: string[], input: string | Buffer = ''): Promise<Output> {
    const { LAB_ENGINE_BIN } = this.#lab.environment;
    const PATH = [LAB_ENGINE_BIN, process.env.PATH].filter(Boolean).join(':');
    const env = { ...process.env, PATH, SHOAL_HOST: `unix://${this.shoalSocket}`, NO_COLOR: '1' };
    const running = run(program, args, { env, maxBuffer: 64 * 1024 * 1024, timeout: 120_000 });
    // A program that reads nothing may have ended before this is written.
    running.child.stdin?.on('error', () => {});
    running.child.stdin?.end(input);
    return running;
  }

  /** Simulates a power cut: the network is cut first, so that no connection is closed, then all processes are killed. */
  async powerOff(): Promise<void> {
    await this.#lab.script('kill', this.name);
  }

  /** Boots the host again with its data and its engine. shoald is not started. */
  async powerOn(): Promise<void> {
    await this.#lab.script('start', this.name);
  }
}

/** The labs that still exist of those in the file `list`, by default the one in SHOAL_LAB_LIST. */
export function listedLabs(list = process.env.SHOAL_LAB_LIST): string[] {
  if (!list || !existsSync(list)) return [];
  const names = new Set(readFileSync(list, 'utf8').split('\n').filter(Boolean));
  return [...names].filter((name) => existsSync(`/run/${name}`));
}

/** Removes these labs. */
export function endListedLabs(list?: string): void {
  for (const name of listedLabs(list)) {
    const options = { env: { ...process.env, LAB_NAME: name }, encoding: 'utf8', timeout: 180_000 } as const;
    const { status, stderr } = spawnSync(script, ['down'], options);
    if (status !== 0) console.error(`the lab ${name} could not be ended: ${stderr}`);
  }
}

/** A running lab. Only one with the same name can run at a time. */
export class Lab {
  readonly name: string;
  readonly hosts: LabHost[];
  readonly environment: NodeJS.ProcessEnv;

  private constructor(name: string, count: number, environment: NodeJS.ProcessEnv) {
    this.name = name;
    this.environment = {
      LAB_ENGINE_BIN: newestEngineFolders,
      ...process.env,
      ...environment,
      LAB_NAME: name,
    };
    this.hosts = Array.from({ length: count }, (_, index) => new LabHost(this, index + 1));
  }

  /**
   * Boots `count` hosts with engines, and loads the image `busybox:lab` into each. The engines are of the newest release
   * that is unpacked; with an empty LAB_ENGINE_BIN they are the installed one. They get `environment` in addition to this
   * process's own. SHOAL_LAB_SUFFIX separates two runs on one machine. The lab's name is added to the file in
   * SHOAL_LAB_LIST, for endListedLabs().
   */
  static async up(count: number, name = 'shoal-lab', environment: NodeJS.ProcessEnv = {}): Promise<Lab> {
    const lab = new Lab(`${name}${process.env.SHOAL_LAB_SUFFIX ?? ''}`, count, environment);
    const list = process.env.SHOAL_LAB_LIST;
    if (list) appendFileSync(list, `${lab.name}\n`);
    await lab.script('down');
    await lab.script('up', String(count));
    await lab.script('busybox', 'busybox:lab');
    return lab;
  }

  /** The path of lab.sh, for processes that tests start themselves with `environment`. */
  get scriptPath(): string {
    return script;
  }

  host(number: number): LabHost {
    const host = this.hosts[number - 1];
    if (!host) throw new Error(`the lab has no host ${number}`);
    return host;
  }

  /** Runs one of lab.sh's commands. */
  script(...args: string[]): Promise<Output> {
    return run(script, args, { env: this.environment, maxBuffer: 64 * 1024 * 1024, timeout: 180_000 });
  }

  /** Opens ports such as `9443` or `5000/udp` in the firewall of every host, where the docs tell users to do so. */
  async allow(...ports: (number | string)[]): Promise<void> {
    for (const port of ports) await this.script('allow', String(port));
  }

  /** Sets what the hosts' resolver answers for `name`. Without addresses it answers NXDOMAIN again. */
  async setName(name: string, ...addresses: string[]): Promise<void> {
    await this.script('name', name, ...addresses);
  }

  /** Ends all processes of the lab and removes it. */
  async down(): Promise<void> {
    await this.script('down');
  }
}
