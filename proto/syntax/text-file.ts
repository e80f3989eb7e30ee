/**
 * Decodes text files that people wrote. It accepts UTF-8 with or without a byte order mark, and UTF-16 with the mark, as Windows
 * programs save it. Other encodings are refused, because a wrong guess could silently change a password. Pure.
 */
import { ShoalError } from '../runtime/errors.ts';

const lineFeed = 0x0a;

/** The text of `content`. Throws 'invalid-argument' with `name` and the line of the first byte that is not text. */
export function decodeTextFile(name: string, content: Uint8Array): string {
  const [first, second] = content;
  if (first === 0xff && second === 0xfe) return decodeUtf16(name, content, 'utf-16le');
  if (first === 0xfe && second === 0xff) return decodeUtf16(name, content, 'utf-16be');
  const text = decode(content, 'utf-8');
  if (text !== undefined) return text;
  let line = 1;
  let start = 0;
  for (let end = content.indexOf(lineFeed); end >= 0; end = content.indexOf(lineFeed, start)) {
    if (decode(content.subarray(start, end), 'utf-8') === undefined) break;
    line += 1;
    start = end + 1;
  }
  throw new ShoalError(
    'invalid-argument',
    `${name}:${line}: this line is not UTF-8 text: save the file as UTF-8`,
  );
}

function decodeUtf16(name: string, content: Uint8Array, encoding: string): string {
  const text = decode(content, encoding);
  if (text === undefined)
    throw new ShoalError('invalid-argument', `${name}: the file is damaged UTF-16 text: save it as UTF-8`);
  return text;
}

/** Decodes `content` and drops the byte order mark. Returns undefined when `content` is not valid in `encoding`. */
function decode(content: Uint8Array, encoding: string): string | undefined {
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(content);
  } catch {
    return undefined;
  }
}
