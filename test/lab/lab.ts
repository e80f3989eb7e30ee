/**
 * A lab is a set of hosts that lab.sh creates on this machine. Each host has its own address and Docker Engine, and can run our daemon. down() stops
 * everything that a test starts in the lab.
 */
import { type ChildProcess, execFile, spawn, spawnSync } from 'node:child_process';
import { appendFileSync, closeSync, existsSync, mkdirSync, openSync, readFileSync, rmSync } from 'node:fs';
import { get } from 'node:http';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { daemonPids } from '../../deploy/demo/local-daemon.ts';
import { runWarm } from '../warm-client/warm-client.ts';
import { isSafetyViolation } from './safety.ts';

const run = promisify(execFile);
const clientLimitMs = 120_000;
export const repositoryRoot = join(dirname(fileURLToPath(import.meta.url)), '..', '..', '..');
const script = join(repositoryRoot, 'test', 'lab', 'lab.sh');
// The hosts have a PATH of their own, in which deploy/run-daemon may find an older Node.
process.env.SHOAL_NODE = process.execPath;

/** The folder into which deploy/newer-engine.sh unpacks Debian's newest Docker Engine. */
const newestEngine = join(repositoryRoot, 'deploy', 'engine');

/** The folders with the newest engine's programs, for LAB_ENGINE_BIN; undefined if that engine is not unpacked. */
export const newestEngineFolders = existsSync(join(newestEngine, 'complete'))
  ? ['sbin', 'bin'].map((folder) => join(newestEngine, 'usr', folder)).join(':')
  : undefined;

/** Prefers Debian 12's docker CLI, which starts five times as fast as the newest CLI. Tests query engines thousands of times. */
const quickDocker = existsSync('/usr/bin/docker') ? '/usr/bin/docker' : 'docker';
const observingCommands = new Set(['ps', 'inspect', 'exec', 'logs', 'volume', 'images']);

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

/** The pause between two probes is the longer of these two, between 25 and 500 ms. */
interface Pace {
  /** A multiple of the time that the last probe took. */
  readonly timesProbe: number;
  /** A share of the time since the wait began. */
  readonly shareOfWait: number;
}

/** Quick probes take a quarter of the time at most, and a wait of 5 s has about 30 of them. */
const relaxedPace: Pace = { timesProbe: 3, shareOfWait: 0.15 };
/** Quick probes take half of the time at most. */
const closePace: Pace = { timesProbe: 1, shareOfWait: 0 };

/**
 * Waits until `probe` returns a value other than undefined and false. Rejects after `boundMs`, naming `what`. It probes less
 * often as it waits, to leave CPU time to other tests, so it may return up to half a second late.
 */
export function waitFor<T>(what: string, boundMs: number, probe: Probe<T>): Promise<T> {
  return poll(what, boundMs, probe, relaxedPace);
}

/** Like `waitFor`, but keeps probing often. Use it to measure a time, or to catch a short-lived state. */
export function waitClosely<T>(what: string, boundMs: number, probe: Probe<T>): Promise<T> {
  return poll(what, boundMs, probe, closePace);
}

async function poll<T>(what: string, boundMs: number, probe: Probe<T>, pace: Pace): Promise<T> {
  const startedMs = performance.now();
  let last: unknown = 'nothing yet';
  for (;;) {
    const askedAtMs = performance.now();
    try {
      const answer = await probe();
      if (answer !== undefined && answer !== false) return answer;
    } catch (error) {
      if (isSafetyViolation(error)) throw error;
      last = error instanceof Error ? error.message : error;
    }
    const nowMs = performance.now();
    if (nowMs - startedMs > boundMs)
      throw new Error(`waited ${boundMs} ms for ${what}; last: ${String(last)}`);
    const pauseMs = Math.max(
      25,
      (nowMs - askedAtMs) * pace.timesProbe,
      (nowMs - startedMs) * pace.shareOfWait,
    );
    await new Promise((resolve) => setTimeout(resolve, Math.min(pauseMs, 500)));
  }
}

export interface ShoaldOptions {
  /** Flags that are added after the lab's own flags. */
  readonly flags?: readonly string[];
  /** Additional environment variables for the daemon, each as NAME=VALUE. */
  readonly environment?: readonly string[];
  /** A command that gets the daemon's command line as its arguments. */
  readonly launcher?: readonly string[];
  /** Starts the daemon without --listen-addr and --advertise-addr, as the package does. */
  readonly choosesAddresses?: true;
}

/** One host. h1's address ends with .11, h2's with .12, and so on. */
export class LabHost {
  readonly name: string;
  readonly address: string;
  /** The address of eth1, which exists only with LAB_SECOND_NET. */
  readonly secondAddress: string | undefined;
  /** The checkout from which the host runs shoald and shoal. */
  release = repositoryRoot;
  /** Whether `shoal('swarm', 'init')` keeps its default. */
  encryptsByDefault = false;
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

  /** From outside, such a host's processes are invisible, and its sockets belong to an ssh client. */
  get #hasOwnKernel(): boolean {
    return Boolean(this.#lab.environment.LAB_KERNEL);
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
   * Runs `command` repeatedly until `look` has succeeded. The command breaks something that the agent repairs within moments, so
   * the effect of a single run could not be observed.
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

  /** Runs shoald and expects it to refuse to start. Resolves with its exit status and output. */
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
    if (!this.#hasOwnKernel) rmSync(this.shoalSocket, { force: true });
    const log = openSync(this.logPath, 'a');
    const set = [
      ...(options.environment ? ['env', ...options.environment] : []),
      ...(options.launcher ?? []),
    ];
    this.#daemon = spawn(script, ['exec', this.name, ...set, ...this.#shoaldProgram(options)], {
      env: this.#lab.environment,
      stdio: ['ignore', log, log],
      detached: true,
    });
    this.#daemon.unref();
    closeSync(log);
    await waitClosely(`shoald on ${this.name} (see ${this.logPath})`, 90_000, () => this.#apiAnswers());
  }

  #apiAnswers(): Promise<boolean> {
    return new Promise((resolve, reject) => {
      const options = {
        socketPath: this.shoalSocket,
        path: '/_ping',
        agent: false,
        signal: AbortSignal.timeout(2_000),
      };
      get(options, (response) => resolve(response.resume().statusCode === 200)).on('error', reject);
    });
  }

  /** The process ids of this host's shoald, as seen from outside of the host's namespaces. */
  shoaldPids(): number[] {
    if (this.#hasOwnKernel)
      throw new Error(`${this.name} has its own kernel: signal its processes with exec()`);
    return daemonPids(this.dataDir);
  }

  async whileShoaldHangs(action: () => Promise<unknown>): Promise<void> {
    const pid = this.shoaldPids()[0]!;
    const nsenter = Number(/^PPid:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))![1]);
    process.kill(pid, 'SIGSTOP');
    try {
      await action();
    } finally {
      // nsenter suspends itself when its child is suspended.
      for (const stopped of [pid, nsenter]) process.kill(stopped, 'SIGCONT');
    }
  }

  /** Sends a signal to the host's shoald and waits until it has exited. */
  async killShoald(signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
    for (const pid of this.shoaldPids()) process.kill(pid, signal);
    await waitFor(`shoald on ${this.name} to end`, 20_000, () => this.shoaldPids().length === 0);
  }

  /**
   * Runs the shoal command against this host's daemon. `swarm init` declines encryption unless the test chooses, or sets
   * `encryptsByDefault`: most hosts have only wireguard-go, which is slow, and many tests look at the vxlan packets.
   */
  async shoal(...words: string[]): Promise<Output> {
    const isInit = words[0] === 'swarm' && words[1] === 'init';
    const hasChosen =
      this.encryptsByDefault || words.some((word) => /^--(encrypt|force-new-cluster)/.test(word));
    const args = isInit && !hasChosen ? [...words, '--encrypt=false'] : words;
    if (this.release !== repositoryRoot) return this.shoalWithInput('', ...args);
    const { status, ...output } = await runWarm({ args, env: this.#clientEnvironment }, clientLimitMs);
    if (status === 0) return output;
    const error = new Error(`Command failed: shoal ${args.join(' ')}\n${output.stderr}`);
    throw Object.assign(error, { code: status, ...output });
  }

  /** Runs the shoal command with `input` as its standard input. */
  shoalWithInput(input: string, ...args: string[]): Promise<Output> {
    return this.#client(process.execPath, [join(this.release, 'dist/cli/shoal.js'), ...args], input);
  }

  /** Runs the stock docker CLI against this host's shoald. */
  docker(...args: string[]): Promise<Output> {
    return this.#client('docker', ['-H', `unix://${this.shoalSocket}`, ...args]);
  }

  /** Runs the stock docker CLI against this host's shoald, with `input` as its standard input. */
  dockerWithInput(input: string | Buffer, ...args: string[]): Promise<Output> {
    return this.#client('docker', ['-H', `unix://${this.shoalSocket}`, ...args], input);
  }

  /** Runs the stock docker CLI against this host's engine. */
  engine(...args: string[]): Promise<Output> {
    const program = observingCommands.has(args[0]!) ? quickDocker : 'docker';
    return this.#client(program, ['-H', `unix://${this.dockerSocket}`, ...args]);
  }

  get #clientEnvironment(): NodeJS.ProcessEnv {
    const { LAB_ENGINE_BIN } = this.#lab.environment;
    const PATH = [LAB_ENGINE_BIN, process.env.PATH].filter(Boolean).join(':');
    return { ...process.env, PATH, SHOAL_HOST: `unix://${this.shoalSocket}`, NO_COLOR: '1' };
  }

  #client(program: string, args: string[], input: string | Buffer = ''): Promise<Output> {
    const env = this.#clientEnvironment;
    const running = run(program, args, { env, maxBuffer: 64 * 1024 * 1024, timeout: clientLimitMs });
    // A program that reads no input may have exited before the input is written.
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

/** Returns the labs in the file `list` that still exist. The default file is named by SHOAL_LAB_LIST. */
export function listedLabs(list = process.env.SHOAL_LAB_LIST): string[] {
  if (!list || !existsSync(list)) return [];
  const names = new Set(readFileSync(list, 'utf8').split('\n').filter(Boolean));
  return [...names].filter((name) => existsSync(`/run/${name}`));
}

/** Removes the labs that listedLabs() returns. */
export function endListedLabs(list?: string): void {
  for (const name of listedLabs(list)) {
    const options = { env: { ...process.env, LAB_NAME: name }, encoding: 'utf8', timeout: 180_000 } as const;
    const { status, stderr } = spawnSync(script, ['down'], options);
    if (status !== 0) console.error(`the lab ${name} could not be ended: ${stderr}`);
  }
}

/** A running lab. Two labs with the same name can't run at the same time. */
export class Lab {
  /** The total CPU time of the labs that this process has removed. `exec` commands are not counted, because they are children of this process. */
  static usedCpuMs = 0;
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
   * Boots `count` hosts with engines, and loads the image `busybox:lab` into each. The hosts run the newest unpacked engine, or
   * the installed engine if LAB_ENGINE_BIN is empty. The engines get `environment` in addition to this process's environment.
   * SHOAL_LAB_SUFFIX separates two runs on one machine. The lab's name is added to the file in SHOAL_LAB_LIST, for
   * endListedLabs().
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

  /** Opens ports such as `9443` or `5000/udp` in every host's firewall. Use it only where the docs tell users to open a port. */
  async allow(...ports: (number | string)[]): Promise<void> {
    for (const port of ports) await this.script('allow', String(port));
  }

  /** Sets what the hosts' resolver answers for `name`. Without addresses it answers NXDOMAIN again. */
  async setName(name: string, ...addresses: string[]): Promise<void> {
    await this.script('name', name, ...addresses);
  }

  /** Stops all processes of the lab and removes it. */
  async down(): Promise<void> {
    const usedMs = (group: string) => {
      const path = `/sys/fs/cgroup/cpuacct/${this.name}/${group}/cpuacct.usage`;
      return existsSync(path) ? Number(readFileSync(path, 'utf8')) / 1e6 : 0;
    };
    Lab.usedCpuMs += this.hosts.reduce((sum, { name }) => sum - usedMs(`${name}/_exec`), usedMs('.'));
    await this.script('down');
  }
}
