/**
 * Runs commands and API requests on one host, through the system's ssh and one shared connection. The user's login shell may be any shell, and
 * its start-up files may print anything. So that shell only starts /bin/sh, which reads the command from its input and marks the command's output.
 */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { lookup } from 'node:dns/promises';
import { existsSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { Readable } from 'node:stream';
import { text as readText } from 'node:stream/consumers';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { type Clock, delay, within } from '../../proto/runtime/runtime.ts';
import { formatDurationMs } from '../../proto/syntax/duration.ts';
import { shellLine } from '../../proto/syntax/shell-line.ts';
import { ApiClient, enginePrefix } from '../client/api-client.ts';
import { engineRelay, relayCommand, SshError, type SshHost, sshOptions } from '../client/ssh-connection.ts';
import { printNote } from '../output/output.ts';
import type { HostCommand } from './programs/programs.ts';

/** Host keys and logins are left to the user's ssh configuration. */
const connectionOptions = [
  'ControlMaster=yes',
  'ControlPersist=no',
  'ConnectTimeout=15',
  'ServerAliveInterval=10',
  'ServerAliveCountMax=6',
];
const sessionOptions = ['ControlMaster=no', 'BatchMode=yes', 'ConnectTimeout=15'];
/** The status with which ssh reports its own failures. */
const sshFailure = 255;
/** A login can take 25 s if systemd-logind does not answer. */
const silentLoginSeconds = 45;
const shownLines = 15;
/** `ufw limit` has forgotten a login after this time. */
export const loginLimitMs = 31_000;

export const moreSessions =
  'sshd allows too few sessions on one connection, so that steps need their own logins: set MaxSessions to 4 or more in sshd’s configuration, and run "systemctl reload ssh"';

const beginMark = 'shoal-setup-begin';
const endMark = 'shoal-setup-end ';
const activityMark = 'shoal-setup-activity ';
const environment =
  'export LC_ALL=C PATH="$PATH:/usr/bin:/bin:/usr/sbin:/sbin"; unset SHOAL_HOST SHOAL_CONTEXT; umask 022';
/** `read` takes no more than one line, so the rest of the input is left for the command. */
const readCommand = 'read -r line && eval "$(printf %b "$line")"';

export class RemoteHost {
  /** The host as messages name it. */
  readonly name: string;
  /** The host as SHOAL_HOST names it. */
  readonly url: string;
  /** The host's daemon, which is called as root. */
  readonly api: ApiClient;
  readonly engine: ApiClient;
  /** What the current step does or waits for, if that is known. */
  activity = '';
  readonly #ssh: SshHost;
  readonly #socket: string;
  #connection: ChildProcessWithoutNullStreams | undefined;
  #clock: Clock | undefined;
  #sudo: { readonly password: string | undefined } | undefined;

  constructor(url: string, ssh: SshHost, socket: string) {
    this.name = url.replace(/^ssh:\/\/(.*@)?/, '');
    this.url = url;
    this.#ssh = ssh;
    this.#socket = socket;
    this.api = new ApiClient(
      { ...ssh, startRelay: () => this.#start('api', `exec shoal ${relayCommand}`) },
      undefined,
      undefined,
      { keepsPlaceholders: true },
    );
    this.engine = new ApiClient(
      { ...ssh, isEngine: true, startRelay: () => this.#start('engine', `exec ${engineRelay}`) },
      enginePrefix,
    );
  }

  /** Logs in, and says how the user becomes root. ssh may ask questions on the terminal meanwhile. */
  async connect(clock: Clock): Promise<'root' | 'sudo' | 'none'> {
    // The connection lasts until its input closes, so it also ends when this process is killed.
    const script = `${environment}; ${marked('{ id -u; command -v sudo || true; }')}; exec cat >/dev/null`;
    const child = this.#spawn(connectionOptions, `/bin/sh -c '${script}'`);
    this.#connection = child;
    this.#clock = clock;
    // ssh may ask there for a touch of a hardware key, or show an address at which to log in.
    if (process.stderr.isTTY)
      child.stderr.on('data', (chunk) => printNote(String(chunk).replaceAll('\r', '').trimEnd()));
    const answer = outputOf(child).catch((error) => {
      const said = new SshError(messageOf(error), this.#ssh).message;
      const isUserRefused = child.pid && (child.exitCode !== sshFailure || said.includes('(publickey'));
      throw new Error(`${said}${isUserRefused ? '\nTo log in as another user, write USER@HOST.' : ''}`);
    });
    // ssh creates the socket when the user has answered its questions.
    for (let seconds = 0; seconds < silentLoginSeconds; seconds += existsSync(this.#socket) ? 1 : 0) {
      const [userId, sudo] = (await within(clock, 1_000, answer))?.split('\n') ?? [];
      if (userId !== undefined) return userId === '0' ? 'root' : sudo ? 'sudo' : 'none';
    }
    throw new Error(
      `the login worked, but its shell ran no command within ${silentLoginSeconds} s. If a start-up file such as ~/.bashrc waits for input or starts another shell, let it do so only in interactive shells`,
    );
  }

  /** Returns sudo's complaint, or undefined if it runs commands with this password, or without one. */
  trySudo(password?: string): Promise<string | undefined> {
    this.#sudo = { password };
    const child = this.#asRoot('check', marked('true'));
    child.stdin.end();
    return outputOf(child).then(() => undefined, messageOf);
  }

  /** The address that ssh connects to. Undefined if only a jump host can resolve the name. */
  async address(): Promise<string | undefined> {
    const name = /^hostname (.+)$/m.exec(await readText(this.#spawn([], 'true', ['-G']).stdout))?.[1];
    const found = name ? await lookup(name, { all: true }).catch(() => []) : [];
    return (found.find(({ family }) => family === 4) ?? found[0])?.address;
  }

  /** Runs a command as root, and returns its output and its errors. Throws with both unless the host reports success. `input` may be read twice. */
  run(command: HostCommand, input: Iterable<Uint8Array> = []): Promise<string> {
    return this.#retryingLogin(() => this.#run(command, input));
  }

  /** Starts a command that prints "ready" and runs until its input closes. Returns the function that ends it. */
  hold(command: HostCommand): Promise<() => Promise<unknown>> {
    return this.#retryingLogin(() => {
      const child = this.#startMarked(command);
      return new Promise((resolve, reject) => {
        const end = () => {
          child.stdin.end();
          return ended.finally(() => child.kill());
        };
        const ended = outputOf(child, (line) => line === 'ready' && resolve(end)).catch(reject);
      });
    });
  }

  /** If the shared connection has no free session, ssh logs in again, which a firewall may limit. The command has not started in that case. */
  async #retryingLogin<T>(start: () => Promise<T>): Promise<T> {
    try {
      return await start();
    } catch (error) {
      const isLimited = /Session open refused.*ssh: connect to host .*Connection refused/s.test(
        messageOf(error),
      );
      if (!isLimited || !this.#clock) throw error;
      printNote(`${this.name}: waiting ${formatDurationMs(loginLimitMs)}, because it refuses another login`);
      await delay(this.#clock, loginLimitMs);
      return start();
    }
  }

  async #run(command: HostCommand, input: Iterable<Uint8Array>): Promise<string> {
    const child = this.#startMarked(command);
    // Ending the input would send what is held back for sudo.
    child.stdin.write('', () => Readable.from(input, { highWaterMark: 1 }).pipe(child.stdin));
    try {
      return await outputOf(child, (line) => {
        if (line.startsWith(activityMark)) this.activity = line.slice(activityMark.length).trim();
      });
    } finally {
      this.activity = '';
      // A program that a start-up file left in the background would keep the session open.
      child.kill();
    }
  }

  close(): void {
    this.#connection?.kill();
  }

  #startMarked({ name, words }: HostCommand): ChildProcessWithoutNullStreams {
    return this.#start(name, marked(shellLine(words)));
  }

  #start(name: string, script: string): ChildProcessWithoutNullStreams {
    const hasPassword = this.#sudo?.password !== undefined;
    const child = this.#asRoot(name, `${hasPassword ? `echo; echo ${beginMark}; ` : ''}${readCommand}`);
    // sudo-rs discards the input that arrives together with the password, so that input waits until the shell runs.
    if (hasPassword) {
      child.stdin.cork();
      let seen = '';
      child.stdout.on('data', function look(chunk) {
        seen += chunk;
        if (!seen.includes(beginMark)) return;
        child.stdout.off('data', look);
        child.stdin.uncork();
      });
    }
    child.stdin.write(`${environment}; ${script.replaceAll('\\', '\\\\').replaceAll('\n', '\\n')}\n`);
    return child;
  }

  /** Shells agree on the meaning of single quotes only if `script` has no quote, backslash, exclamation mark or line break. */
  #asRoot(name: string, script: string): ChildProcessWithoutNullStreams {
    const password = this.#sudo?.password;
    // With -k, sudo always reads the password, so that the script never gets it as input.
    const flags = password === undefined ? '-k -n' : '-k -S -p ""';
    const sudo = this.#sudo ? `/bin/sh -c '${environment}; exec sudo ${flags} "$@"' sh ` : '';
    const child = this.#spawn(sessionOptions, `${sudo}/bin/sh -c '${script}' shoal-setup ${name}`);
    if (password !== undefined) child.stdin.write(`${password}\n`);
    return child;
  }

  #spawn(options: readonly string[], command: string, flags: readonly string[] = []) {
    const { destination, port } = this.#ssh;
    const child = spawn('ssh', [
      ...[...options, ...sshOptions].flatMap((option) => ['-o', option]),
      ...(port ? ['-p', port] : []),
      ...[...flags, '-S', this.#socket, '-T', '--', destination, command],
    ]);
    // A failed write means that ssh has ended, and its error output says why.
    child.stdin.on('error', () => {});
    return child;
  }
}

/** The status comes with the output, because ssh reports that of the login shell, which may succeed without running anything. */
function marked(command: string): string {
  return `echo; echo ${beginMark}; ${command} 2>&1; status=$?; echo; echo ${endMark}$status`;
}

/** Returns the output between the marks. If they don't arrive, the error has what ssh and the host said instead. */
function outputOf(child: ChildProcessWithoutNullStreams, onLine?: (line: string) => void): Promise<string> {
  let said = '';
  let output: string | undefined;
  child.stderr.on('data', (chunk) => {
    said += chunk;
  });
  return new Promise((resolve, reject) => {
    const fail = (text: string, otherwise: string) => {
      const lines = text.split(/[\r\n]+/).filter((line) => line.trim() !== '');
      reject(new ShoalError('unavailable', lines.slice(-shownLines).join('\n') || otherwise));
    };
    createInterface({ input: child.stdout }).on('line', (line) => {
      if (line === beginMark) output = '';
      else if (output === undefined) said += `${line}\n`;
      else if (line === `${endMark}0`) resolve(output.trim());
      else if (line.startsWith(endMark))
        fail(output, `a command ended with status ${line.slice(endMark.length)}`);
      else {
        onLine?.(line);
        if (!line.startsWith(activityMark)) output += `${line}\n`;
      }
    });
    child.once('error', (error) => fail('', `ssh can't be started: ${error.message}`));
    child.once('close', (status) => {
      const cause = status === 0 ? 'the login shell ended without running the command' : '';
      const advice =
        status === sshFailure && said.includes('Session open refused') ? `The host’s ${moreSessions}.` : '';
      fail(`${said}\n${cause}${advice}`, `ssh ended with status ${status}`);
    });
  });
}
