/**
 * Finds where the requests on an HTTP connection begin. In: the client's bytes. Out: the same bytes, as heads and pieces of bodies.
 * Node's HTTP server can't do this job, because it also wants to write the responses, which must stay as the engine sent them.
 */
import { isHijacked, readTarget } from '../../../manager/api/request-destination.ts';

/** The engine's limit for a request's head. */
const maximumHeadBytes = 1024 * 1024;

export interface RequestHead {
  readonly method: string;
  readonly target: string;
  readonly userAgent: string;
  readonly bytes: Buffer;
  /** Whether a raw stream follows. `bytes` then has all that was read, and this is the last piece. */
  readonly isRaw: boolean;
}

/** Throws if a head is too long. Other faults are left to the server that gets the request. */
export async function* readRequests(source: AsyncIterator<Buffer>): AsyncGenerator<RequestHead | Buffer> {
  const input = new Input(source);
  for (;;) {
    const lines = await input.linesUntilEmpty();
    if (lines === undefined) return;
    // Some clients send an empty line after a body.
    if (lines.length === 0) continue;
    const [method = '', target = ''] = lines[0]!.split(' ');
    const head = { method, target, userAgent: headerOf(lines, 'user-agent'), bytes: withEmptyLine(lines) };
    if (headerOf(lines, 'upgrade') || isHijacked(method, readTarget(target).path))
      return yield { ...head, bytes: Buffer.concat([head.bytes, input.take(Infinity)]), isRaw: true };
    yield { ...head, isRaw: false };
    if (headerOf(lines, 'transfer-encoding')) yield* readChunks(input);
    else yield* input.bytes(Number(headerOf(lines, 'content-length')));
  }
}

async function* readChunks(input: Input): AsyncGenerator<Buffer> {
  for (;;) {
    const line = await input.line();
    if (line === undefined) return;
    yield Buffer.from(`${line}\r\n`, 'latin1');
    const size = Number.parseInt(line, 16);
    if (!(size > 0)) break;
    yield* input.bytes(size + '\r\n'.length);
  }
  const trailers = await input.linesUntilEmpty();
  if (trailers) yield withEmptyLine(trailers);
}

function headerOf(lines: readonly string[], name: string): string {
  const line = lines.find((one) => one.toLowerCase().startsWith(`${name}:`));
  return line?.slice(name.length + 1).trim() ?? '';
}

/** The engine also accepts lines that end without a carriage return, as from `echo | nc`, but shoald does not. */
function withEmptyLine(lines: readonly string[]): Buffer {
  return Buffer.from([...lines, '', ''].join('\r\n'), 'latin1');
}

class Input {
  readonly #source: AsyncIterator<Buffer>;
  #unread: Buffer = Buffer.alloc(0);

  constructor(source: AsyncIterator<Buffer>) {
    this.#source = source;
  }

  /** Undefined if the input ends first. */
  async line(limit = maximumHeadBytes): Promise<string | undefined> {
    while (!this.#unread.includes('\n') && this.#unread.length <= limit)
      if (!(await this.#readMore())) return undefined;
    const end = this.#unread.indexOf('\n');
    if (end < 0 || end > limit) throw new Error('the head of a request is too long');
    return this.take(end + 1)
      .toString('latin1')
      .replace(/\r?\n$/, '');
  }

  /** Undefined if the input ends first. */
  async linesUntilEmpty(): Promise<string[] | undefined> {
    const lines: string[] = [];
    let limit = maximumHeadBytes;
    for (let line = await this.line(limit); line !== ''; line = await this.line(limit)) {
      if (line === undefined) return undefined;
      lines.push(line);
      limit -= line.length;
    }
    return lines;
  }

  /** Yields the next `count` bytes as they arrive. */
  async *bytes(count: number): AsyncGenerator<Buffer> {
    let left = count;
    while (left > 0 && (this.#unread.length > 0 || (await this.#readMore()))) {
      const piece = this.take(left);
      left -= piece.length;
      yield piece;
    }
  }

  /** Returns bytes that have arrived already. */
  take(most: number): Buffer {
    const piece = this.#unread.subarray(0, most);
    this.#unread = this.#unread.subarray(piece.length);
    return piece;
  }

  async #readMore(): Promise<boolean> {
    const { done, value } = await this.#source.next();
    if (!done) this.#unread = this.#unread.length > 0 ? Buffer.concat([this.#unread, value]) : value;
    return !done;
  }
}
