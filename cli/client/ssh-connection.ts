/** Connects to the daemon on another machine by running that machine's `shoal` through `ssh`. */

import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { once } from 'node:events';
import { Agent } from 'node:http';
import type { Socket } from 'node:net';
import { Duplex } from 'node:stream';
import { movedEngineSocket, usualSocket } from '../../proto/engine/socket-paths.ts';
import { within } from '../../proto/runtime/runtime.ts';
import { realClock } from '../runtime.ts';
import { lendingTerminal } from './waiting-line.ts';

/** The argument with which ssh runs `shoal` on the remote machine. cli/shoal.ts then starts connect-program.ts. */
export const relayCommand = '__connect';
export const engineRelay = `docker -H unix://$(test -S ${movedEngineSocket} && echo ${movedEngineSocket} || echo ${usualSocket}) system dial-stdio`;

export interface SshHost {
  readonly kind: 'ssh';
  /** HOST or USER@HOST. */
  readonly destination: string;
  readonly port: string | undefined;
  /** Whether the connection leads to the host's Docker Engine instead of shoald. */
  readonly isEngine?: true;
  /** Starts the remote relay in another way, such as through sudo. */
  readonly startRelay?: () => ChildProcessWithoutNullStreams;
}

/** Parses `ssh://[USER@]HOST[:PORT]`. Returns undefined for anything else, including destinations that look like ssh options. */
export function parseSshHost(text: string): SshHost | undefined {
  const match =
    /^ssh:\/\/((?:[^@/\s-][^@/\s]*@)?(?:\[[0-9a-fA-F:]+\]|[^@:/\s-][^@:/\s]*))(?::(\d+))?\/?$/.exec(text);
  return match ? { kind: 'ssh', destination: match[1]!.replace(/[[\]]/g, ''), port: match[2] } : undefined;
}

/** Overrides the settings of ~/.ssh/config that are meant for interactive logins or tunnels, or hide why a login failed. Each entry is a value for -o. */
export const sshOptions = [
  ...['RemoteCommand=none', 'ClearAllForwardings=yes', 'RequestTTY=no', 'LogLevel=INFO'],
  // OpenSSH knows these since 8.7. The first IgnoreUnknown wins, so this one has to cover the user's too.
  ...['IgnoreUnknown=*', 'SessionType=default', 'StdinNull=no', 'ForkAfterAuthentication=no'],
];

/** With these, ssh ends about 20 s after its host has died. */
const keepAliveOptions = ['ServerAliveInterval=5', 'ServerAliveCountMax=3'];

/**
 * Any login shell passes this on unchanged, because it has no backslash, exclamation mark or line break. It repairs what start-up
 * files may have done to PATH and SHOAL_HOST. The empty line tells the client that the login is over.
 */
const remoteCommand = ({ isEngine }: SshHost) =>
  `/bin/sh -c 'PATH=$PATH:/usr/local/bin:/usr/bin; case $SHOAL_HOST in unix:*|/*) ;; *) unset SHOAL_HOST;; esac; echo; exec ${isEngine ? engineRelay : `shoal ${relayCommand}`}'`;

/** `ufw limit` refuses the sixth connection in 30 s, and counts each refused one twice. Attempts at shorter intervals would keep its block alive. */
const retryAfterMs = 11_000;
/** ssh normally exits right after its output ends, but stays while other sessions share its connection. */
const exitWaitMs = 1_000;
/** Most logins are over by then, and need no second ssh process to look for a shared connection. */
const quickLoginMs = 1_000;

/** The status of a shell that doesn't find its command. */
const notFoundStatus = 127;

export class SshError extends Error {
  readonly kind: 'changed-key' | 'no-access' | 'other';

  /** `output` is what ssh and the host have printed. */
  constructor(output: string, { destination, port, isEngine }: SshHost, status?: number | null) {
    super(output);
    const login = `${port ? `-p ${port} ` : ''}${destination}`;
    this.kind = 'other';
    if (output.includes('REMOTE HOST IDENTIFICATION HAS CHANGED')) this.kind = 'changed-key';
    else if (output.includes('connect EACCES')) {
      this.kind = 'no-access';
      this.message = `the user may not open the daemon's socket (EACCES). If the host is a manager, add the user to the group docker, which amounts to root on that host: ssh -t ${login} 'sudo usermod -aG docker $USER'`;
    } else if (status === notFoundStatus && !isEngine)
      this.message =
        'Shoal is not installed there. To add the host to a cluster, name it and a manager in "shoal setup"';
    else if (output.endsWith('Host key verification failed.'))
      this.message += ` To check and accept the key, run "ssh ${login} true" in a terminal`;
    else if (output.endsWith('Connection refused'))
      this.message +=
        '. If sshd is running, "ufw limit" may have refused the sixth login in 30 s: wait 30 s. ControlMaster avoids that (docs/contexts.md#ssh)';
  }
}

/** Keeps connections open for later requests, because each new connection needs a login, perhaps with a password or a hardware key. */
export class SshAgent extends Agent {
  /** The default is the docker CLI's. Time spent at a password prompt does not count. */
  connectTimeoutMs = 30_000;
  /** Resolves once the newest connection can't ask the user anything. */
  login: Promise<unknown> | undefined;
  readonly #host: SshHost;
  #mayShare = true;
  #failure: { readonly error: Error; readonly atMs: number } | undefined;

  constructor(host: SshHost) {
    super({ keepAlive: true });
    this.#host = host;
  }

  get hasIdleConnection(): boolean {
    return Object.keys(this.freeSockets).length > 0;
  }

  /** Whether sessions use a connection of the user's ControlMaster setting. ssh's timeouts don't apply to such sessions. */
  async isShared(): Promise<boolean> {
    if (this.#host.startRelay || !this.#mayShare) return false;
    const check = spawn('ssh', this.#words('-O', 'check'), { stdio: 'ignore' });
    return (await once(check, 'exit').catch(() => []))[0] === 0;
  }

  /** A shared connection keeps the groups that the user had at its login. Returns true if a new login may therefore overcome `error`. */
  leavesSharedConnection(error: Error): boolean {
    if (!(error instanceof SshError && error.kind === 'no-access' && this.#mayShare)) return false;
    this.#mayShare = false;
    this.#failure = undefined;
    return true;
  }

  override keepSocketAlive(connection: Socket): boolean {
    connection.unref();
    return true;
  }

  override createConnection(): Duplex {
    if (this.#host.startRelay) return streamOf(this.#host.startRelay(), this.#host);
    const failure = this.#failure;
    if (failure && realClock.monotonicMs() - failure.atMs < retryAfterMs) {
      const failed = new Duplex({ read() {}, write() {} });
      realClock.after(0, () => failed.destroy(failure.error));
      return failed;
    }
    const child = spawn('ssh', [...this.#words(), remoteCommand(this.#host)]);
    const stream = streamOf(child, this.#host);
    this.login = new Promise((resolve) => {
      const timer = realClock.after(quickLoginMs, async () => (await this.isShared()) && resolve(true));
      const end = () => resolve(timer.cancel());
      child.stdout.once('data', end);
      stream.once('close', end);
    });
    void lendingTerminal('Logging in', () => this.login);
    return stream.once('error', (error) => {
      if (error instanceof SshError && stream.bytesRead === 0)
        this.#failure = { error, atMs: realClock.monotonicMs() };
    });
  }

  #words(...flags: string[]): string[] {
    const { destination, port } = this.#host;
    const options = [
      ...sshOptions,
      ...keepAliveOptions,
      `ConnectTimeout=${Math.ceil(this.connectTimeoutMs / 1000)}`,
    ];
    if (!this.#mayShare) options.push('ControlPath=none');
    return [
      ...flags,
      ...options.flatMap((one) => ['-o', one]),
      ...(port ? ['-p', port] : []),
      '-T',
      '--',
      destination,
    ];
  }
}

/** Turns ssh's input and output into a connection. If ssh fails, the stream's error contains what ssh and the host have printed. */
function streamOf(child: ChildProcessWithoutNullStreams, host: SshHost) {
  // An idle connection must not keep this process running. When this process exits, ssh exits too, because its input closes.
  const handles = [child, child.stdin, child.stdout, child.stderr] as unknown as Socket[];
  const duplex = new Duplex({
    allowHalfOpen: false,
    read: () => void child.stdout.resume(),
    // Write errors are ignored. They mean that ssh has failed, and ssh reports a better error when it exits.
    write: (chunk, _encoding, done) => {
      stream.bytesWritten += chunk.length;
      child.stdin.write(chunk, () => done());
    },
    // Don't wait for the input to close. After ssh has ended, that would never be reported, and the agent would reuse this stream.
    final: (done) => {
      child.stdin.end();
      done();
    },
  });
  // Node's HTTP agent expects these members of a socket.
  const stream = Object.assign(duplex, {
    bytesRead: 0,
    bytesWritten: 0,
    ref: () => handles.map((handle) => handle.ref()),
    unref: () => handles.map((handle) => handle.unref()),
  });
  let errors = '';
  /** What the login shell's start-up files, or a forced command, have printed before the first response. */
  let preamble = Buffer.alloc(0);
  child.stdin.on('error', () => {});
  child.stderr.on('data', (chunk) => {
    errors += chunk;
  });
  child.stdout.on('data', (chunk: Buffer) => {
    let bytes = chunk;
    if (stream.bytesRead === 0) {
      preamble = Buffer.concat([preamble, chunk]);
      const start = preamble.toString('latin1').search(/HTTP\/1\.[01] \d{3}/);
      if (start < 0) return;
      [bytes, preamble] = [preamble.subarray(start), Buffer.alloc(0)];
    }
    stream.bytesRead += bytes.length;
    if (!stream.push(bytes)) child.stdout.pause();
  });
  child.once('error', (error) => stream.destroy(new Error(`ssh can't be started: ${error.message}`)));
  const closed = new Promise<number | null>((resolve) => child.once('close', resolve));
  child.stdout.once('end', async () => {
    const status = await (stream.bytesRead > 0 ? within(realClock, exitWaitMs, closed) : closed);
    const output = `${preamble}\n${errors}`.replaceAll('\r', '').trim();
    if (stream.bytesRead > 0 && (status === 0 || status === undefined)) stream.push(null);
    else stream.destroy(new SshError(output || `ssh ended with status ${status}`, host, status));
  });
  stream.once('close', () => {
    // After a login, ssh is left to end by itself, because other sessions may share its connection.
    if (stream.bytesRead === 0) child.kill();
    for (const pipe of [child.stdin, child.stdout, child.stderr]) pipe.destroy();
    child.unref();
  });
  return stream;
}
