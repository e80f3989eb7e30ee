/** The client's end of relay-protocol.ts. In: an ssh process that runs the relay. Out: connections to the daemon. */
import type { ChildProcessWithoutNullStreams } from 'node:child_process';
import type { ClientHttp2Session } from 'node:http2';
import type { Socket } from 'node:net';
import { Duplex, type Readable, type Writable } from 'node:stream';
import { untilAborted, within } from '../../proto/runtime/runtime.ts';
import { realClock } from '../runtime.ts';
import { transportOver } from './http2-transport.ts';
import { acceptance, errorTrailer, greeting, sessionOptions, windowBytes } from './relay-protocol.ts';

/** ssh normally exits right after its output ends, but stays while other sessions share its connection. */
const exitWaitMs = 1_000;

/** Makes the error for what ssh and the host have printed. */
type Explain = (output: string, status?: number | null) => Error;

/** One connection to the daemon, as the session carries it. */
interface Channel {
  readonly input: Readable;
  readonly output: Writable;
  /** Settles after all input has arrived. It rejects if the connection has failed. */
  readonly ended: Promise<void>;
  /** Says whether the connection keeps this process running. */
  hold(isHeld: boolean): void;
  close(): void;
}

export class RelaySession {
  /** What the daemon has sent on all connections. */
  receivedBytes = 0;
  readonly #whole: Channel;
  readonly #explain: Explain;
  /** Undefined with a plain relay. */
  readonly #http2: ClientHttp2Session | undefined;
  /** How to fail each open connection. */
  readonly #connections = new Set<(error: unknown) => void>();

  private constructor(whole: Channel, explain: Explain, http2?: ClientHttp2Session) {
    this.#whole = whole;
    this.#explain = explain;
    this.#http2 = http2;
    if (!http2) return;
    const lose = (error: unknown) => {
      for (const fail of this.#connections) fail(error);
      http2.destroy();
      whole.close();
    };
    http2.on('error', lose).once('connect', () => http2.destroyed || http2.setLocalWindowSize(windowBytes));
    whole.ended.then(() => lose(explain('the connection was closed')), lose);
    whole.hold(false);
  }

  static async open(
    child: ChildProcessWithoutNullStreams,
    signal: AbortSignal,
    explain: Explain,
  ): Promise<RelaySession> {
    const { channel, answer } = greet(child, explain);
    try {
      // Node loads the module while ssh logs in.
      const [head, http2] = await untilAborted(Promise.all([answer, import('node:http2')]), signal);
      if (head !== acceptance) return new RelaySession(channel, explain);
      const createConnection = () => transportOver(channel.input.resume(), channel.output);
      const session = http2.connect('http://relay', { ...sessionOptions, createConnection });
      return new RelaySession(channel, explain, session);
    } catch (error) {
      // After a login, ssh is left to end by itself instead, because other sessions may share its connection.
      child.kill();
      channel.close();
      throw error;
    }
  }

  /** False once the session has ended, and with a plain relay, which has only its first connection. */
  get acceptsConnections(): boolean {
    return this.#http2 !== undefined && !this.#http2.closed && !this.#http2.destroyed;
  }

  connect(): Channel {
    if (!this.#http2) return this.#whole;
    const stream = this.#http2.request({ ':method': 'POST' }).pause();
    const { promise: ended, resolve, reject } = Promise.withResolvers<void>();
    stream.on('error', reject).on('data', ({ length }: Buffer) => {
      this.receivedBytes += length;
    });
    stream.once('trailers', ({ [errorTrailer]: error }) => {
      stream.once('end', () =>
        error ? reject(this.#explain(decodeURIComponent(String(error)))) : resolve(),
      );
    });
    this.#connections.add(reject);
    this.#whole.hold(true);
    const close = () => {
      stream.destroy();
      this.#connections.delete(reject);
      this.#whole.hold(this.#connections.size > 0);
    };
    return { input: stream, output: stream, ended, hold: () => {}, close };
  }
}

/** Sends the greeting. `answer` is the head of the response, and the channel carries everything after it. */
function greet(child: ChildProcessWithoutNullStreams, explain: Explain) {
  const { stdin, stdout, stderr } = child;
  const answer = Promise.withResolvers<string>();
  let errors = '';
  /** What the login shell's start-up files, or a forced command, have printed before the answer. Undefined after the answer. */
  let preamble: Buffer | undefined = Buffer.alloc(0);
  // A failed write means that ssh has ended, and ssh reports a better error when it exits.
  stdin.on('error', () => {}).write(greeting);
  stderr.on('data', (chunk) => {
    errors += chunk;
  });
  stdout.on('data', function findAnswer(chunk: Buffer) {
    preamble = Buffer.concat([preamble!, chunk]);
    const head = /HTTP\/1\.[01] \d{3}.*?\r\n\r\n/s.exec(preamble.toString('latin1'));
    if (!head) return;
    stdout.off('data', findAnswer).pause();
    stdout.unshift(preamble.subarray(head.index + head[0].length));
    preamble = undefined;
    answer.resolve(head[0]);
  });
  const exited = new Promise<number | null>((resolve) => child.once('close', resolve));
  const ended = new Promise<void>((resolve, reject) => {
    child.once('error', (error) => reject(new Error(`ssh can't be started: ${error.message}`)));
    stdout.once('end', async () => {
      const status = await (preamble ? exited : within(realClock, exitWaitMs, exited));
      if (!preamble && (status === 0 || status === undefined)) return resolve();
      const output = `${preamble ?? ''}\n${errors}`.replaceAll('\r', '').trim();
      reject(explain(output || `ssh ended with status ${status}`, status));
    });
  });
  ended.catch(answer.reject);
  const handles = [child, stdin, stdout, stderr] as unknown as Socket[];
  const channel: Channel = {
    input: stdout,
    output: stdin,
    ended,
    // When this process exits, ssh exits too, because its input closes.
    hold(isHeld) {
      for (const handle of handles) isHeld ? handle.ref() : handle.unref();
    },
    close() {
      for (const pipe of [stdin, stdout, stderr]) pipe.destroy();
      child.unref();
    },
  };
  return { channel, answer: answer.promise };
}

/** Returns a socket for Node's HTTP agent at once, although its channel opens later. Closing the socket aborts `open`. */
export function connectionTo(open: (signal: AbortSignal) => Promise<Channel>): Duplex {
  const closed = new AbortController();
  const opened = open(closed.signal);
  const onChannel = (action: (channel: Channel) => unknown) => void opened.then(action, () => {});
  const duplex = new Duplex({
    allowHalfOpen: false,
    read: () => onChannel(({ input }) => input.resume()),
    // The channel's end reports a better error than a failed write.
    write: (chunk, _encoding, done) => {
      socket.bytesWritten += chunk.length;
      onChannel(({ output }) => output.write(chunk, () => done()));
    },
    // Don't wait for the output to close. After ssh has ended, that would never be reported, and the agent would reuse this socket.
    final: (done) => {
      onChannel(({ output }) => output.end());
      done();
    },
    destroy: (error, done) => {
      closed.abort();
      onChannel((channel) => channel.close());
      done(error);
    },
  });
  const socket = Object.assign(duplex, {
    bytesRead: 0,
    bytesWritten: 0,
    ref: () => onChannel((channel) => channel.hold(true)),
    unref: () => onChannel((channel) => channel.hold(false)),
  });
  const receive = async ({ input, ended }: Channel) => {
    input.on('data', (chunk: Buffer) => {
      socket.bytesRead += chunk.length;
      if (!socket.push(chunk)) input.pause();
    });
    await ended;
    socket.push(null);
  };
  opened.then(receive).catch((error) => socket.destroy(error));
  return socket;
}
