/** Random choices that depend only on a seed and a name. Both clusters thus get the same choices, also for bodies that they have returned differently. */
import { createHash } from 'node:crypto';

export class Choices {
  readonly #path: string;

  constructor(path: string | number) {
    this.#path = String(path);
  }

  at(name: string | number): Choices {
    return new Choices(`${this.#path}/${name}`);
  }

  /** Whether a chance of one in `count` comes true. */
  oneIn(count: number): boolean {
    return this.#integer(count) === 0;
  }

  among<Item>(items: readonly Item[]): Item {
    return items[this.#integer(items.length)]!;
  }

  /** Returns an object with about one in `rarity` of the fields, each with one of its values. */
  someFields(fields: Fields, rarity = 3): Record<string, unknown> {
    const chosen = Object.entries(fields).filter(([name]) => this.at(`has ${name}`).oneIn(rarity));
    return Object.fromEntries(chosen.map(([name, values]) => [name, this.at(name).#value(values)]));
  }

  #value(values: Fields[string]): unknown {
    if (typeof values === 'function') return values(this);
    return Array.isArray(values) ? this.among(values) : this.someFields(values as Fields, 2);
  }

  #integer(bound: number): number {
    return createHash('sha256').update(this.#path).digest().readUInt32BE() % bound;
  }
}

/** A field has a list of possible values, fields of its own, or a function that draws its value. */
export interface Fields {
  readonly [name: string]: readonly unknown[] | Fields | ((choices: Choices) => unknown);
}

/** A list of up to two objects that have the fields of `base` and some of `fields`. */
export function listOf(base: (choices: Choices, at: number) => object, fields: Fields = {}) {
  return (choices: Choices) =>
    Array.from({ length: choices.among([0, 1, 1, 1, 2]) }, (_, at) => ({
      ...base(choices.at(`base ${at}`), at),
      ...choices.at(at).someFields(fields, 2),
    }));
}
