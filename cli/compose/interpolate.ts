/**
 * Substitutes variables in compose files: `$NAME`, `${NAME}`, `${NAME:-default}`, `${NAME-default}`,
 * `${NAME:?error}`, `${NAME?error}`, `${NAME:+other}`, `${NAME+other}`, `$$`. With a colon an empty value counts as
 * unset. Defaults may contain variables. A `$` in a default stays as it
 * is unless it names a variable that is set: `${HASH:-$apr1$x}`.
 */

export type Variables = Readonly<Record<string, string>>;

export type Interpolation =
  | { readonly ok: true; readonly text: string; readonly unset: readonly string[] }
  | { readonly ok: false; readonly message: string };

/** Returns a variable's value. Names such as `constructor` must not find the prototype's fields. */
export function variableIn(environment: Variables, name: string): string | undefined {
  return Object.hasOwn(environment, name) ? environment[name] : undefined;
}

class Fault extends Error {}

/** The maximum nesting of variables in defaults. */
const maximumDepth = 64;

/**
 * Substitutes the variables in `text` from `environment`. `unset` lists variables without a value, which count as
 * empty.
 */
export function interpolate(text: string, environment: Variables): Interpolation {
  if (!text.includes('$')) return { ok: true, text, unset: [] };
  const reader = new Reader(text, environment);
  try {
    const result = reader.readUntil(undefined);
    return { ok: true, text: result, unset: [...reader.unset] };
  } catch (error) {
    if (error instanceof Fault) return { ok: false, message: error.message };
    throw error;
  }
}

class Reader {
  readonly unset = new Set<string>();
  readonly #text: string;
  readonly #environment: Variables;
  #at = 0;
  /** Greater than 0 while the parser is inside the unused branch of an expression. */
  #skipping = 0;
  #depth = 0;

  constructor(text: string, environment: Variables) {
    this.#text = text;
    this.#environment = environment;
  }

  /** Reads up to and including the closing brace, or to the end of the text when `closing` is undefined. */
  readUntil(closing: '}' | undefined): string {
    let result = '';
    while (this.#at < this.#text.length) {
      const char = this.#text[this.#at]!;
      if (char === closing) {
        this.#at += 1;
        return result;
      }
      result += char === '$' ? this.#readVariable() : char;
      if (char !== '$') this.#at += 1;
    }
    if (closing) throw this.#invalid();
    return result;
  }

  #readVariable(): string {
    this.#at += 1;
    if (this.#text[this.#at] === '$') {
      this.#at += 1;
      return '$';
    }
    const isBraced = this.#text[this.#at] === '{';
    if (isBraced) this.#at += 1;
    const name = /^[A-Za-z_]\w*/.exec(this.#text.slice(this.#at))?.[0];
    // Docker doesn't substitute variables in a default value, so people write password hashes there without escaping `$`.
    const isPlain = this.#depth > 0 && !isBraced;
    if (isPlain && (name === undefined || variableIn(this.#environment, name) === undefined)) return '$';
    if (name === undefined) throw this.#invalid();
    this.#at += name.length;
    return isBraced ? this.#readExpression(name) : this.#valueOf(name);
  }

  #readExpression(name: string): string {
    if (this.#text[this.#at] === '}') {
      this.#at += 1;
      return this.#valueOf(name);
    }
    const operator = /^:?[-?+]/.exec(this.#text.slice(this.#at))?.[0];
    if (operator === undefined) throw this.#invalid();
    this.#at += operator.length;
    const value = variableIn(this.#environment, name);
    const isSet = value !== undefined && (value !== '' || !operator.startsWith(':'));
    const usesWord = operator.endsWith('+') ? isSet : !isSet;
    const word = this.#readWord(usesWord);
    if (operator.endsWith('-')) return isSet ? value : word;
    if (operator.endsWith('+')) return isSet ? word : '';
    if (isSet || this.#skipping > 0) return value ?? '';
    throw new Fault(`required variable ${name} is missing a value${word === '' ? '' : `: ${word}`}`);
  }

  #readWord(isUsed: boolean): string {
    if (this.#depth >= maximumDepth) {
      throw new Fault(`variables are nested more than ${maximumDepth} deep in default values`);
    }
    this.#depth += 1;
    if (!isUsed) this.#skipping += 1;
    const word = this.readUntil('}');
    if (!isUsed) this.#skipping -= 1;
    this.#depth -= 1;
    return word;
  }

  #valueOf(name: string): string {
    const value = variableIn(this.#environment, name);
    if (value === undefined && this.#skipping === 0) this.unset.add(name);
    return value ?? '';
  }

  #invalid(): Fault {
    return new Fault(
      `invalid interpolation format: ${JSON.stringify(this.#text)}. You may need to escape any $ with another $`,
    );
  }
}
