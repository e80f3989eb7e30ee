/** Runs scripts and API requests on one host, through the system's ssh and one shared connection. */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { lookup } from 'node:dns/promises';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { text as readText } from 'node:stream/consumers';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { ApiClient } from '../client/api-client.ts';
import { relayCommand, type SshHost } from '../client/ssh-connection.ts';
import { printNote } from '../output/output.ts';
import { quoted } from './host-scripts.ts';

export interface Outcome {
  readonly status: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

/** Host keys and logins are left to the user's ssh configuration. */
const connectionOptions = [
  'ControlMaster=yes',
  'ControlPersist=no',
  'ConnectTimeout=15',
  'ServerAliveInterval=10',
  'ServerAliveCountMax=6',
];
const sessionOptions = ['ControlMaster=no', 'BatchMode=yes', 'ConnectTimeout=15'];
const commonOptions = ['RemoteCommand=none', 'ClearAllForwardings=yes'];

export class RemoteHost {
  /** The host as messages name it. */
  readonly name: string;
  /** The host as SHOAL_HOST names it. */
  readonly url: string;
  /** The host's daemon, which is called as root. */
  readonly api: ApiClient;
  readonly #ssh: SshHost;
  readonly #socket: string;
  #connection: ChildProcessWithoutNullStreams | undefined;
  #sudo: { readonly password?: string } | undefined;

  constructor(url: string, ssh: SshHost, socket: string) {
    this.name = url.replace(/^ssh:\/\/(.*@)?/, '');
    this.url = url;
    this.#ssh = ssh;
    this.#socket = socket;
    this.api = new ApiClient({ ...ssh, startRelay: () => this.#start(`exec shoal ${relayCommand}`) });
  }

  /** Logs in, and says how the user becomes root. ssh may ask questions on the terminal meanwhile. */
  async connect(): Promise<'root' | 'sudo' | 'password' | 'none'> {
    // The connection lasts until its input closes, so it also ends when this process is killed.
    const script = `if [ "$(id -u)" = 0 ]; then echo ready root
      elif ! command -v sudo >/dev/null; then echo ready none
      elif sudo -k -n true 2>/dev/null; then echo ready sudo
      else echo ready password; fi
      exec cat >/dev/null`;
    this.#connection = this.#spawn(connectionOptions, `sh -c ${quoted(script)}`);
    // ssh may ask there for a touch of a hardware key, or show an address at which to log in.
    if (process.stderr.isTTY)
      this.#connection.stderr.on('data', (chunk) => printNote(String(chunk).replaceAll('\r', '').trimEnd()));
    const access = (await untilReady(this.#connection)) as 'root' | 'sudo' | 'password' | 'none';
    if (access === 'sudo') this.#sudo = {};
    return access;
  }

  /** Returns sudo's complaint, or undefined if it accepts the password. */
  async tryPassword(password: string): Promise<string | undefined> {
    this.#sudo = { password };
    const { status, stderr } = await this.attempt('true');
    return status === 0 ? undefined : stderr.trim().split('\n')[0];
  }

  /** The address that ssh connects to. Undefined if only a jump host can resolve the name. */
  async address(): Promise<string | undefined> {
    const { stdout } = await outcomeOf(this.#spawn([], 'true', ['-G']));
    const name = /^hostname (.+)$/m.exec(stdout)?.[1];
    const found = name ? await lookup(name, { all: true }).catch(() => []) : [];
    return (found.find(({ family }) => family === 4) ?? found[0])?.address;
  }

  /** Runs a script as root. The script appears in sudo's log, so it must not contain secrets. */
  attempt(script: string, input?: Uint8Array): Promise<Outcome> {
    return outcomeOf(this.#start(script), input);
  }

  /** Like `attempt`, but returns the output, and throws if the script fails. */
  async run(script: string, input?: Uint8Array): Promise<string> {
    const { status, stdout, stderr } = await this.attempt(script, input);
    if (status === 0) return stdout;
    throw new ShoalError('unavailable', stderr.trim() || `a command ended with status ${status}`);
  }

  /** Starts a script that prints "ready" and runs until its input closes. Returns the function that ends it. */
  async hold(script: string): Promise<() => Promise<unknown>> {
    const child = this.#start(script);
    const closed = new Promise((resolve) => child.once('close', resolve));
    await untilReady(child);
    return () => {
      child.stdin.end();
      return closed;
    };
  }

  close(): void {
    this.#connection?.kill();
  }

  #start(script: string): ChildProcessWithoutNullStreams {
    const password = this.#sudo?.password;
    // With -k, sudo always reads the password, so that the script never gets it as input.
    const sudo = !this.#sudo ? '' : password === undefined ? 'sudo -n ' : "sudo -k -S -p '' ";
    const environment = 'export LC_ALL=C PATH="$PATH:/usr/sbin:/sbin"; unset SHOAL_HOST';
    const child = this.#spawn(sessionOptions, `${sudo}sh -c ${quoted(`${environment}\n${script}`)}`);
    if (password !== undefined) child.stdin.write(`${password}\n`);
    return child;
  }

  #spawn(options: readonly string[], command: string, flags: readonly string[] = []) {
    const { destination, port } = this.#ssh;
    const child = spawn('ssh', [
      ...[...options, ...commonOptions].flatMap((option) => ['-o', option]),
      ...(port ? ['-p', port] : []),
      ...[...flags, '-S', this.#socket, '-T', '--', destination, command],
    ]);
    // A failed write means that ssh has ended, and its error output says why.
    child.stdin.on('error', () => {});
    return child;
  }
}

async function outcomeOf(child: ChildProcessWithoutNullStreams, input?: Uint8Array): Promise<Outcome> {
  child.stdin.end(input);
  const [stdout, stderr, [status]] = await Promise.all([
    readText(child.stdout),
    readText(child.stderr),
    once(child, 'close'),
  ]);
  return { status, stdout, stderr };
}

/** Returns the rest of the line that begins with "ready". Other lines may come from the user's startup files. */
function untilReady(child: ChildProcessWithoutNullStreams): Promise<string> {
  let errors = '';
  child.stderr.on('data', (chunk) => {
    errors += chunk;
  });
  return new Promise((resolve, reject) => {
    const lines = createInterface({ input: child.stdout });
    const fail = (reason: string) => reject(new ShoalError('unavailable', reason));
    lines.on('line', (line) => /^ready\b/.test(line) && resolve(line.slice('ready '.length)));
    child.once('error', (error) => fail(`ssh can't be started: ${error.message}`));
    child.once('close', (status) => fail(errors.trim() || `ssh ended with status ${status}`));
  });
}
