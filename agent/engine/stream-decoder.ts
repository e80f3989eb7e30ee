/** Decodes the streams of the Docker Engine API: lines of JSON, and logs (multiplexed or plain). */
import { frames, streamNumbers } from '../../proto/engine/stream-frames.ts';
import type { EngineLogLine } from './engine.ts';

const newline = 0x0a;
const space = 0x20;
const partBytes = 16 * 1024;
const longestLineBytes = 1024 * 1024;

/** Parses a stream of JSON lines. It accepts a last line without a line break, and skips blank lines. */
export async function* jsonLines(source: AsyncIterable<Uint8Array>): AsyncGenerator<unknown> {
  let rest = '';
  const decoder = new TextDecoder();
  for await (const chunk of source) {
    const lines = (rest + decoder.decode(chunk, { stream: true })).split('\n');
    rest = lines.pop() ?? '';
    for (const line of lines) if (line.trim() !== '') yield JSON.parse(line);
  }
  if (rest.trim() !== '') yield JSON.parse(rest);
}

/**
 * Yields the messages of a log stream that was requested with timestamps, and with details if `hasDetails` is set. A message is a
 * line with its line break, or a part of a long line. The engine splits lines into parts of 16 KiB, and prefixes each part with
 * the time and the details.
 */
export async function* logLines(
  source: AsyncIterable<Uint8Array>,
  { isTerminal, hasDetails }: { readonly isTerminal: boolean; readonly hasDetails: boolean },
): AsyncGenerator<EngineLogLine> {
  if (isTerminal) {
    for await (const message of terminalMessages(source, hasDetails))
      yield lineOf('stdout', message, hasDetails);
  } else {
    for await (const { stream, data } of frames(source))
      yield lineOf(stream === streamNumbers.stderr ? 'stderr' : 'stdout', data, hasDetails);
  }
}

/** Splits a terminal's output into messages. That output has no frames, so the boundaries must be found in the text. */
async function* terminalMessages(
  source: AsyncIterable<Uint8Array>,
  hasDetails: boolean,
): AsyncGenerator<Buffer> {
  let rest: Buffer = Buffer.alloc(0);
  for await (const chunk of source) {
    rest = Buffer.concat([rest, chunk]);
    for (let end = endOfMessage(rest, hasDetails); end !== undefined; end = endOfMessage(rest, hasDetails)) {
      yield rest.subarray(0, end);
      rest = rest.subarray(end);
    }
  }
  if (rest.length > 0) yield rest;
}

/**
 * Returns where the first message in `bytes` ends, or undefined when it is incomplete. All parts of a line have the same time and
 * details, so the next part begins where that prefix is repeated.
 */
function endOfMessage(bytes: Buffer, hasDetails: boolean): number | undefined {
  const lineEnd = bytes.indexOf(newline) + 1;
  const line = lineEnd === 0 ? bytes : bytes.subarray(0, lineEnd);
  if (line.length > partBytes) {
    const afterTime = line.indexOf(space) + 1;
    const prefix = line.subarray(0, hasDetails ? line.indexOf(space, afterTime) + 1 : afterTime);
    const nextPart = prefix.length === 0 ? -1 : line.indexOf(prefix, prefix.length + partBytes);
    if (nextPart !== -1) return nextPart;
  }
  return lineEnd > 0 || line.length > longestLineBytes ? line.length : undefined;
}

function lineOf(stream: EngineLogLine['stream'], bytes: Buffer, hasDetails: boolean): EngineLogLine {
  const timeEnd = bytes.indexOf(space);
  const timestamp = timeEnd > 0 ? bytes.toString('latin1', 0, timeEnd) : '';
  if (!/^\d{4}-\d\d-\d\dT/.test(timestamp)) return { stream, timestamp: '', data: bytes };
  const data = bytes.subarray(timeEnd + 1);
  if (!hasDetails) return { stream, timestamp, data };
  const end = data.indexOf(space);
  const attributes = attributesOf(data.subarray(0, Math.max(0, end)).toString('latin1'));
  return { stream, timestamp, attributes, data: data.subarray(end + 1) };
}

/** Parses `key=value,key=value`, where keys and values are escaped as in a URL's query. */
function attributesOf(text: string): Record<string, string> {
  const pairs = text.split(',').filter((pair) => pair !== '');
  return Object.fromEntries(
    pairs.map((pair) => {
      const [key = '', value = ''] = pair
        .split('=', 2)
        .map((part) => new URLSearchParams(`x=${part}`).get('x') ?? '');
      return [key, value];
    }),
  );
}
