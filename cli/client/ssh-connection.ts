/** A connection to the daemon of another machine, through `ssh` and the `shoal` there. */
import { spawn } from 'node:child_process';
import { Agent } from 'node:http';
import { connect, type Socket } from 'node:net';
import { Duplex } from 'node:stream';
import { text as readText } from 'node:stream/consumers';
import { countDeadBytes } from '../../proto/runtime/dead-buffers.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';

/** The hidden command that the other machine runs. */
export const relayCommand = '__connect';

export interface SshHost {
  readonly kind: 'ssh';
  /** HOST or USER@HOST. */
  readonly destination: string;
  readonly port: string | undefined;
}

/** Reads `ssh://[USER@]HOST[:PORT]`; undefined for anything else. A destination can't be mistaken for an option of ssh. */
export function parseSshHost(text: string): SshHost | undefined {
  const match =
    /^ssh:\/\/((?:[^@/\s-][^@/\s]*@)?(?:\[[0-9a-fA-F:]+\]|[^@:/\s-][^@:/\s]*))(?::(\d+))?\/?$/.exec(text);
  return match ? { kind: 'ssh', destination: match[1]!.replace(/[[\]]/g, ''), port: match[2] } : undefined;
}

/** As in the docker CLI. It does not limit the time at a password prompt. */
const connectTimeoutSeconds = 30;

/** Keeps connections for later requests, because each new one is a login, perhaps with a password or a key's touch. */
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

/** Starts ssh. When that fails, the stream's error is what ssh wrote. */
function connectBySsh({ destination, port }: SshHost): Duplex {
  const options = ['-o', `ConnectTimeout=${connectTimeoutSeconds}`, ...(port ? ['-p', port] : []), '-T'];
  const child = spawn('ssh', [...options, '--', destination, 'shoal', relayCommand]);
  const errors = readText(child.stderr);
  const stream = new Duplex({
    allowHalfOpen: false,
    read: () => void child.stdout.resume(),
    // A failure to write is that of ssh, which says more when it ends.
    write: (chunk, _encoding, done) => void child.stdin.write(chunk, () => done()),
    final: (done) => void child.stdin.end(() => done()),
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
  // An agent expects these methods of a socket. An idle connection must not keep this process running; ssh ends with
  // it, because its input is closed.
  const handles = [child, child.stdin, child.stdout, child.stderr] as unknown as Socket[];
  return Object.assign(stream, {
    ref: () => handles.map((handle) => handle.ref()),
    unref: () => handles.map((handle) => handle.unref()),
  });
}

/** Passes standard input and output on to the daemon's socket at `path`, until the daemon closes the connection. */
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
