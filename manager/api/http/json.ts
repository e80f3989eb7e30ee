/** Parses clients' JSON. Errors give the position of the fault, with the messages of the Docker Engine (Go's JSON decoder). */
import { type Limit, refuseAbove } from '../../../proto/options/limits.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';

/** No object of the API is nested this deeply. The depth is checked first, because recursive code would overflow the stack. */
export const maximumDepth = 64;
const space = /[ \t\r\n]/;

/** Parses `text`. Throws ShoalError 'invalid-argument' that says what is wrong and where. */
export function parseJson(text: string, valueLimit: Limit): unknown {
  const { depth, values } = sizeOf(text);
  if (depth > maximumDepth) throw invalid(`nested deeper than ${maximumDepth} levels`);
  refuseAbove(valueLimit, "the request's body", values);
  try {
    return JSON.parse(withShortCounters(text));
  } catch {
    const fault = new Reader(text).fault();
    throw invalid(fault ? fault.message : 'malformed', fault ? positionOf(text, fault.offset) : '');
  }
}

/**
 * Ansible forces an update with a number of 17 digits. JavaScript would round that, and also the next number, which `service update --force` sends.
 * Only a change of the counter matters, so its last digits are enough.
 */
function withShortCounters(text: string): string {
  return text.replace(/("ForceUpdate"\s*:\s*)(\d{16,20})\b/gi, (field, name: string, digits: string) =>
    Number.isSafeInteger(Number(digits)) ? field : `${name}${Number(digits.slice(-15))}`,
  );
}

/** Returns Docker's message for the syntax error in `text`, without the position; undefined when the JSON is valid. */
export function jsonFault(text: string): string | undefined {
  if (sizeOf(text).depth > maximumDepth) return 'exceeded max depth';
  return new Reader(text).fault()?.message;
}

function invalid(message: string, position = ''): ShoalError {
  return new ShoalError('invalid-argument', `invalid JSON: ${message}${position}`);
}

function positionOf(text: string, offset: number): string {
  const before = text.slice(0, offset);
  const line = before.split('\n').length;
  const column = offset - before.lastIndexOf('\n');
  return ` (line ${line}, column ${column})`;
}

/** Returns the deepest nesting of brackets in `text`, and the number of values, which commas and brackets introduce. */
function sizeOf(text: string): { depth: number; values: number } {
  let [values, depth, deepest] = [0, 0, 0];
  let inString = false;
  const mark = /["\\[\]{},]/g;
  while (mark.test(text)) {
    const character = text[mark.lastIndex - 1];
    if (character === '"') inString = !inString;
    else if (inString) mark.lastIndex += Number(character === '\\');
    else if (character === ']' || character === '}') depth--;
    else {
      values++;
      if (character === '[' || character === '{') deepest = Math.max(deepest, ++depth);
    }
  }
  return { depth: deepest, values };
}

class SyntaxFault extends Error {}

/** Finds the first syntax error in JSON text without building the value. Each pattern matches a single character. */
class Reader {
  readonly #text: string;
  #at = 0;

  constructor(text: string) {
    this.#text = text;
  }

  fault(): { message: string; offset: number } | undefined {
    try {
      this.#value();
      if (this.#at < this.#text.length) this.#fail('after top-level value');
      return undefined;
    } catch (error) {
      if (error instanceof SyntaxFault) return { message: error.message, offset: this.#at };
      throw error;
    }
  }

  #fail(context: string): never {
    const character = this.#text[this.#at];
    if (character === undefined) throw new SyntaxFault('unexpected end of JSON input');
    throw new SyntaxFault(`invalid character ${quote(character)} ${context}`);
  }

  /** Reads the next character if it matches. */
  #accept(pattern: RegExp | string): boolean {
    const character = this.#text[this.#at] ?? '';
    const matches = typeof pattern === 'string' ? character === pattern : pattern.test(character);
    if (matches) this.#at++;
    return matches;
  }

  #expect(pattern: RegExp | string, context: string): void {
    if (!this.#accept(pattern)) this.#fail(context);
  }

  #skip(pattern: RegExp): void {
    while (pattern.test(this.#text[this.#at] ?? '')) this.#at++;
  }

  /** Reads a value and the whitespace around it. */
  #value(): void {
    this.#skip(space);
    const word = ['true', 'false', 'null'].find((one) => one[0] === this.#text[this.#at]);
    if (word)
      for (const letter of word) this.#expect(letter, `in literal ${word} (expecting ${quote(letter)})`);
    else if (this.#accept('{')) this.#items('}', 'after object key:value pair', () => this.#member());
    else if (this.#accept('[')) this.#items(']', 'after array element', () => this.#value());
    else if (this.#accept('"')) this.#restOfString();
    else this.#number();
    this.#skip(space);
  }

  #number(): void {
    const context = this.#accept('-') ? 'in numeric literal' : 'looking for beginning of value';
    if (!this.#accept('0')) this.#digits(context);
    if (this.#accept('.')) this.#digits('after decimal point in numeric literal');
    if (!this.#accept(/[eE]/)) return;
    this.#accept(/[+-]/);
    this.#digits('in exponent of numeric literal');
  }

  #digits(context: string): void {
    this.#expect(/\d/, context);
    this.#skip(/\d/);
  }

  #restOfString(): void {
    while (!this.#accept('"')) {
      if (!this.#accept('\\')) this.#expect(/[ -\uffff]/, 'in string literal');
      else if (!this.#accept('u')) this.#expect(/["\\/bfnrt]/, 'in string escape code');
      else
        for (let count = 0; count < 4; count++)
          this.#expect(/[\da-f]/i, 'in \\u hexadecimal character escape');
    }
  }

  /** Reads the items of an array or object, and its closing bracket. */
  #items(end: string, context: string, readItem: () => void): void {
    this.#skip(space);
    if (this.#accept(end)) return;
    do readItem();
    while (this.#accept(','));
    this.#expect(end, context);
  }

  #member(): void {
    this.#skip(space);
    this.#expect('"', 'looking for beginning of object key string');
    this.#restOfString();
    this.#skip(space);
    this.#expect(':', 'after object key');
    this.#value();
  }
}

function quote(character: string): string {
  return character === "'" ? `'\\''` : `'${character}'`;
}
