/** A connection to the daemon of another machine, through `ssh` and the `shoal` there. */
import { spawn } from 'node:child_process';
import { connect } from 'node:net';
import { Duplex } from 'node:stream';
import { text as readText } from 'node:stream/consumers';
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

/** Starts ssh. When that fails, the stream's error is what ssh wrote. */
export function connectBySsh({ destination, port }: SshHost): Duplex {
  const words = [...(port ? ['-p', port] : []), '-T', '--', destination, 'shoal', relayCommand];
  const child = spawn('ssh', words, { stdio: ['pipe', 'pipe', 'pipe'] });
  const errors = readText(child.stderr);
  const stream = new Duplex({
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
    else
      void errors.then((text) =>
        stream.destroy(new Error(text.trim() || `ssh exited with status ${status}`)),
      );
  });
  stream.once('close', () => child.kill());
  return stream;
}

/** Passes standard input and output on to the daemon's socket at `path`, until both directions have ended. */
export function relayStandardStreams(path: string): Promise<void> {
  return new Promise((resolve, reject) => {
    const socket = connect({ path, allowHalfOpen: true });
    socket.once('error', (error) =>
      reject(
        new ShoalError('unavailable', `cannot connect to the Shoal daemon at ${path}: ${error.message}`),
      ),
    );
    socket.once('close', () => resolve());
    process.stdin.pipe(socket);
    socket.pipe(process.stdout);
  });
}
