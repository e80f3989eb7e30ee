/** Connects to the daemon on another machine by running that machine's `shoal` through `ssh`. */
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { Agent } from 'node:http';
import { connect, type Socket } from 'node:net';
import { Duplex } from 'node:stream';
import { text as readText } from 'node:stream/consumers';
import { countDeadBytes } from '../../proto/runtime/dead-buffers.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';

/** The hidden `shoal` subcommand that ssh runs on the remote machine. */
export const relayCommand = '__connect';

export interface SshHost {
  readonly kind: 'ssh';
  /** HOST or USER@HOST. */
  readonly destination: string;
  readonly port: string | undefined;
  /** Starts the remote relay in another way, such as through sudo. */
  readonly startRelay?: () => ChildProcessWithoutNullStreams;
}

/** Parses `ssh://[USER@]HOST[:PORT]`. Returns undefined for anything else, including destinations that look like ssh options. */
export function parseSshHost(text: string): SshHost | undefined {
  const match =
    /^ssh:\/\/((?:[^@/\s-][^@/\s]*@)?(?:\[[0-9a-fA-F:]+\]|[^@:/\s-][^@:/\s]*))(?::(\d+))?\/?$/.exec(text);
  return match ? { kind: 'ssh', destination: match[1]!.replace(/[[\]]/g, ''), port: match[2] } : undefined;
}

/** The docker CLI uses the same timeout. Time spent at a password prompt does not count. */
const connectTimeoutSeconds = 30;

/** Keeps connections open for later requests, because each new connection needs a login, perhaps with a password or a hardware key. */
export class SshAgent extends Agent {
  readonly #host: SshHost;

  constructor(host: SshHost) {
    super({ keepAlive: true });
    this.#host = host;
  }

  get hasIdleConnection(): boolean {
    return Object.keys(this.freeSockets).length > 0;
  }

  override keepSocketAlive(connection: Socket): boolean {
    connection.unref();
    return true;
  }

  override createConnection(): Duplex {
    return connectBySsh(this.#host);
  }
}

/** Starts ssh. If ssh fails, the stream's error contains ssh's error output. */
function connectBySsh({ destination, port, startRelay }: SshHost): Duplex {
  const options = ['-o', `ConnectTimeout=${connectTimeoutSeconds}`, ...(port ? ['-p', port] : []), '-T'];
  const child = startRelay?.() ?? spawn('ssh', [...options, '--', destination, 'shoal', relayCommand]);
  const errors = readText(child.stderr);
  const stream = new Duplex({
    allowHalfOpen: false,
    read: () => void child.stdout.resume(),
    // Write errors are ignored. They mean that ssh has failed, and ssh reports a better error when it exits.
    write: (chunk, _encoding, done) => void child.stdin.write(chunk, () => done()),
    // Don't wait for the input to close. After ssh has ended, that would never be reported, and the agent would reuse this stream.
    final: (done) => {
      child.stdin.end();
      done();
    },
  });
  child.stdin.on('error', () => {});
  child.stdout.on('data', (chunk) => {
    if (!stream.push(chunk)) child.stdout.pause();
  });
  child.once('error', (error) => stream.destroy(new Error(`ssh can't be started: ${error.message}`)));
  child.once('close', (status) => {
    if (status === 0) stream.push(null);
    else void errors.then((text) => stream.destroy(new Error(text.trim() || `ssh exit status ${status}`)));
  });
  stream.once('close', () => child.kill());
  // Node's HTTP agent expects these socket methods. An idle connection must not keep this process running. When this process
  // exits, ssh exits too, because its input closes.
  const handles = [child, child.stdin, child.stdout, child.stderr] as unknown as Socket[];
  return Object.assign(stream, {
    ref: () => handles.map((handle) => handle.ref()),
    unref: () => handles.map((handle) => handle.unref()),
  });
}

/** Relays standard input and output to the daemon's socket at `path`, until the daemon closes the connection. */
export function relayStandardStreams(path: string): Promise<void> {
  return new Promise((resolve, reject) => {
    const socket = connect(path);
    socket.once('error', (error) =>
      reject(
        new ShoalError('unavailable', `cannot connect to the Shoal daemon at ${path}: ${error.message}`),
      ),
    );
    socket.once('close', () => {
      // The client learns that the connection is closed only when this process exits.
      process.stdin.destroy();
      resolve();
    });
    process.stdin.on('data', ({ length }: Buffer) => countDeadBytes(length)).pipe(socket);
    socket.pipe(process.stdout);
  });
}
