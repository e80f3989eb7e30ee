/** Handles the key sequence that detaches the user from a command's terminal, in docker's notation, such as `ctrl-p,ctrl-q`. */
import { Transform, type TransformCallback } from 'node:stream';
import { UsageError } from '../usage-error.ts';

const defaultKeys = 'ctrl-p,ctrl-q';
const controls = '@abcdefghijklmnopqrstuvwxyz[\\]^_';

/** Converts a comma-separated list of keys to bytes. A key is a single character, or `ctrl-` with a letter or one of @ [ \ ] ^ _. */
export function parseDetachKeys(text: string): Buffer {
  const bytes = (text === '' ? defaultKeys : text).split(',').map((key) => {
    const control = /^ctrl-(.)$/.exec(key)?.[1];
    const at = control === undefined ? -1 : controls.indexOf(control.toLowerCase());
    if (at >= 0) return at;
    if (/^[\x20-\x7e]$/.test(key)) return key.charCodeAt(0);
    throw new UsageError(
      `invalid detach keys (${text}): write characters and ctrl-LETTER separated by commas, such as ${defaultKeys}`,
    );
  });
  return Buffer.from(bytes);
}

/** Forwards typed input except the detach sequence `keys`. Calls `onDetach` once when the whole sequence is typed. */
export class DetachFilter extends Transform {
  readonly #keys: Buffer;
  readonly #onDetach: () => void;
  #matched = 0;

  constructor(keys: Buffer, onDetach: () => void) {
    super();
    this.#keys = keys;
    this.#onDetach = onDetach;
  }

  override _transform(chunk: Buffer, _encoding: BufferEncoding, done: TransformCallback): void {
    const passed: number[] = [];
    for (const byte of chunk) {
      if (byte !== this.#keys[this.#matched] && this.#matched > 0) {
        passed.push(...this.#keys.subarray(0, this.#matched));
        this.#matched = 0;
      }
      if (byte !== this.#keys[this.#matched]) passed.push(byte);
      else if (++this.#matched === this.#keys.length) {
        this.#matched = 0;
        this.#onDetach();
        break;
      }
    }
    done(null, Buffer.from(passed));
  }

  override _flush(done: TransformCallback): void {
    done(null, this.#keys.subarray(0, this.#matched));
  }
}
