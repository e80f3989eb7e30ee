/** Connects to the daemon on another machine by running that machine's `shoal` through `ssh`. */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { Agent } from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { movedEngineSocket, usualSocket } from '../../proto/engine/socket-paths.ts';
import { realClock } from '../runtime.ts';
import { connectionTo, RelaySession } from './relay-session.ts';
import { findSharedLogin, optionsToJoin, optionsToOffer, retire } from './shared-login.ts';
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

/** Returns ssh's arguments up to the remote command. `options` are further values for -o. */
export function sshWords(
  { destination, port }: Pick<SshHost, 'destination' | 'port'>,
  options: readonly string[] = [],
): string[] {
  return [
    ...[...sshOptions, ...keepAliveOptions, ...options].flatMap((option) => ['-o', option]),
    ...(port ? ['-p', port] : []),
    ...['-T', '--', destination],
  ];
}

/**
 * Any login shell passes this on unchanged, because it has no backslash, exclamation mark or line break. It repairs what start-up
 * files may have done to PATH and SHOAL_HOST. The empty line tells the client that the login is over.
 */
const remoteCommand = ({ isEngine }: SshHost) =>
  `/bin/sh -c 'PATH=$PATH:/usr/local/bin:/usr/bin; case $SHOAL_HOST in unix:*|/*) ;; *) unset SHOAL_HOST;; esac; echo; exec ${isEngine ? engineRelay : `shoal ${relayCommand}`}'`;

/** `ufw limit` refuses the sixth connection in 30 s, and counts each refused one twice. Attempts at shorter intervals would keep its block alive. */
const retryAfterMs = 11_000;
/** A shared login that is silent for this long may have lost its host or its network. The rest of a manager's 4 s is left for a new login. */
const sharedLoginWaitMs = 2_000;

/** The status of a shell that doesn't find its command. */
const notFoundStatus = 127;

export class SshError extends Error {
  readonly kind: 'changed-key' | 'other';
  /** What ssh and the host have printed. */
  readonly output: string;

  constructor(output: string, { destination, port, isEngine }: SshHost, status?: number | null) {
    super(output);
    this.output = output;
    const login = `${port ? `-p ${port} ` : ''}${destination}`;
    this.kind = 'other';
    if (output.includes('REMOTE HOST IDENTIFICATION HAS CHANGED')) this.kind = 'changed-key';
    else if (output.includes('connect EACCES'))
      this.message = `the user may not open the daemon's socket (EACCES). If the host is a manager, add the user to the group docker, which amounts to root on that host: ssh -t ${login} 'sudo usermod -aG docker $USER'`;
    else if (status === notFoundStatus && !isEngine)
      this.message =
        'Shoal is not installed there. To add the host to a cluster, name it and a manager in "shoal setup"';
    else if (output.endsWith('Host key verification failed.'))
      this.message += ` To check and accept the key, run "ssh ${login} true" in a terminal`;
    else if (output.endsWith('Permission denied (publickey).'))
      this.message += ` Check your key with "ssh ${login} true". Without a terminal, a key with a passphrase needs "ssh-add" first`;
    else if (output.endsWith('Connection refused'))
      this.message += '. If sshd is running, "ufw limit" may have refused the sixth login in 30 s: wait 30 s';
  }
}

/** Makes all connections to a host in one ssh session if the relay allows it, and starts that session on the login of an earlier command if it can. */
export class SshAgent extends Agent {
  /** The default is the docker CLI's. Time spent at a password prompt does not count. */
  connectTimeoutMs = 30_000;
  /** Resolves once the newest session can't ask the user anything. */
  login: Promise<unknown> | undefined;
  /** Whether the session uses a login of the user's ControlMaster setting. ssh's timeouts don't apply to such sessions. */
  isOnUsersLogin = false;
  readonly #host: SshHost;
  readonly #multiplexed = Promise.withResolvers<void>();
  #session: RelaySession | undefined;
  #opening: Promise<unknown> | undefined;
  #hasJustAnswered = false;
  #failure: { readonly error: Error; readonly atMs: number } | undefined;

  constructor(host: SshHost) {
    super({ keepAlive: true });
    this.#host = host;
  }

  /** The open session, if it carries any number of connections. */
  get session(): RelaySession | undefined {
    return this.#session?.acceptsConnections ? this.#session : undefined;
  }

  /** Resolves once parallel requests need no further sessions. With a plain relay, it never does. */
  get multiplexed(): Promise<void> {
    return this.#multiplexed.promise;
  }

  /** Whether the next request would go over something that may have ended unnoticed. Ctrl-C, for example, ends ssh too. */
  get mayBeClosed(): boolean {
    return this.session ? !this.#hasJustAnswered : Object.keys(this.freeSockets).length > 0;
  }

  /** In a multiplexed session, a new connection costs no round trip, and the daemon can't have closed it. */
  override keepSocketAlive(connection: Socket): boolean {
    this.#hasJustAnswered = true;
    realClock.after(0, () => {
      this.#hasJustAnswered = false;
    });
    connection.unref();
    return !this.session;
  }

  override createConnection(): Duplex {
    return connectionTo(async (signal) => {
      while (this.#opening) await this.#opening;
      return (this.session ?? (await this.#open(signal))).connect();
    });
  }

  async #open(signal: AbortSignal): Promise<RelaySession> {
    const { startRelay } = this.#host;
    const [login, opening] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    this.login = login.promise;
    this.#opening = opening.promise;
    try {
      this.#session = await (startRelay
        ? this.#greet(startRelay(), signal)
        : this.#logInUnlessRefused(signal, login.resolve));
      if (this.session) this.#multiplexed.resolve();
      return this.#session;
    } finally {
      this.#opening = undefined;
      opening.resolve();
      login.resolve();
    }
  }

  async #logInUnlessRefused(signal: AbortSignal, onLogin: () => void): Promise<RelaySession> {
    const failure = this.#failure;
    if (failure && realClock.monotonicMs() - failure.atMs < retryAfterMs) throw failure.error;
    return this.#logIn(signal, onLogin).catch((error) => {
      if (error instanceof SshError) this.#failure = { error, atMs: realClock.monotonicMs() };
      throw error;
    });
  }

  async #logIn(signal: AbortSignal, onLogin: () => void): Promise<RelaySession> {
    const shared = await findSharedLogin(sshWords(this.#host));
    let timeoutMs = this.connectTimeoutMs;
    const start = (options: readonly string[]) => {
      signal.throwIfAborted();
      const timeout = `ConnectTimeout=${Math.max(1, Math.round(timeoutMs / 1000))}`;
      return spawn('ssh', [...sshWords(this.#host, [...options, timeout]), remoteCommand(this.#host)]);
    };
    this.isOnUsersLogin = false;
    if (shared && existsSync(shared.socket)) {
      const startMs = realClock.monotonicMs();
      const session = await this.#join(start(optionsToJoin(shared)), signal, onLogin);
      if (session) {
        this.isOnUsersLogin = shared.isUsers;
        return session;
      }
      await retire(shared);
      timeoutMs -= realClock.monotonicMs() - startMs;
    }
    const logIn = (options: readonly string[]) => {
      const child = start(options);
      child.stdout.once('data', onLogin);
      return lendingTerminal('Logging in', () => this.#greet(child, signal));
    };
    if (!shared) return logIn([]);
    return logIn(optionsToOffer(shared)).catch((error) => {
      // ssh gives up if it can't create the socket, for example on a full file system.
      if (!(error instanceof SshError && error.output.includes(shared.socket))) throw error;
      return logIn(['ControlPath=none']);
    });
  }

  /** Returns undefined after any failure, because a new login may overcome it. A shared login keeps the user's old groups, for example. */
  #join(child: ChildProcessWithoutNullStreams, signal: AbortSignal, onLogin: () => void) {
    const silent = new AbortController();
    const timer = realClock.after(sharedLoginWaitMs, () => silent.abort());
    child.stdout.once('data', () => timer.cancel()).once('data', onLogin);
    return this.#greet(child, AbortSignal.any([signal, silent.signal]))
      .catch(() => undefined)
      .finally(() => timer.cancel());
  }

  #greet(child: ChildProcessWithoutNullStreams, signal: AbortSignal): Promise<RelaySession> {
    return RelaySession.open(child, signal, (output, status) => new SshError(output, this.#host, status));
  }
}
