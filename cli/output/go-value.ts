/**
 * Converts the API's JSON to typed Go values, and prints them as Go would, as text or JSON. In: JSON, and the name of a type in
 * go-types.ts. Fields that the type lacks stay readable, and come last in JSON. Pure.
 */
import { apiTypes } from './go-types.ts';
import { durationText } from './value-text.ts';

/** In converted values, null stands for Go's nil pointer, and undefined for a field that does not exist. */
type Json = Record<string, unknown>;

interface Field {
  readonly name: string;
  readonly jsonName: string;
  readonly type: string;
  readonly isOptional: boolean;
  /** Whether this is an embedded struct, whose fields also belong to the enclosing struct. */
  readonly isEmbedded: boolean;
}

const fieldForm = /^(\w+)(?:=(\w+))?(\?)?:(\S+)$/;
const parsedTypes = new Map<string, readonly Field[]>();

function fieldsOf(type: string): readonly Field[] {
  const known = parsedTypes.get(type);
  if (known) return known;
  const fields = apiTypes[type]!.split(' ').filter(Boolean).map(parseField);
  parsedTypes.set(type, fields);
  return fields;
}

function parseField(text: string): Field {
  if (text.startsWith('...')) {
    const type = text.slice('...'.length);
    return { name: type, jsonName: '', type, isOptional: false, isEmbedded: true };
  }
  const [, name = '', jsonName = name, mark, type = ''] = fieldForm.exec(text)!;
  return { name, jsonName, type, isOptional: mark !== undefined, isEmbedded: false };
}

/** A Go value that is not a plain string, number, boolean, list or map. */
abstract class GoValue {
  abstract toString(): string;
  abstract toJSON(): unknown;
}

/** A number with its own text format: a duration or a file mode. */
export class GoNumber extends GoValue {
  readonly value: number;
  readonly #text: (value: number) => string;

  constructor(value: number, text: (value: number) => string) {
    super();
    this.value = value;
    this.#text = text;
  }

  toString(): string {
    return this.#text(this.value);
  }

  toJSON(): number {
    return this.value;
  }
}

class GoTime extends GoValue {
  readonly #text: string;

  constructor(text: string) {
    super();
    this.#text = text.replace(/(\.\d*?)0+(?=\D*$)/, '$1').replace(/\.(?=\D)/, '');
  }

  toString(): string {
    const [, date, time, zone] = /^([\d-]+)T([\d:.]+)(.*)$/.exec(this.#text) ?? [];
    if (date === undefined) return this.#text;
    const offset = zone!.replace(':', '');
    return `${date} ${time} ${zone === 'Z' ? '+0000 UTC' : `${offset} ${offset}`}`;
  }

  toJSON(): string {
    return this.#text;
  }
}

/** A byte slice, which JSON encodes in base64. */
export class GoBytes extends GoValue {
  readonly bytes: Buffer;

  constructor(base64: string) {
    super();
    this.bytes = Buffer.from(base64, 'base64');
  }

  toString(): string {
    return `[${[...this.bytes].join(' ')}]`;
  }

  toJSON(): string {
    return this.bytes.toString('base64');
  }
}

export class GoStruct extends GoValue {
  readonly #type: string;
  readonly #json: Json;
  /** Whether the struct is embedded, so that its JSON also has the enclosing struct's fields. */
  readonly #isEmbedded: boolean;

  constructor(type: string, json: Json, isEmbedded = false) {
    super();
    this.#type = type;
    this.#json = json;
    this.#isEmbedded = isEmbedded;
  }

  /** A field by its name in Go or in JSON. */
  get(name: string): unknown {
    const fields = fieldsOf(this.#type);
    const field = fields.find((one) => one.name === name) ?? fields.find((one) => one.jsonName === name);
    if (field) return this.#valueOf(field);
    for (const { type } of fields.filter((one) => one.isEmbedded)) {
      const value = new GoStruct(type, this.#json, true).get(name);
      if (value !== undefined) return value;
    }
    return !this.#isEmbedded && Object.hasOwn(this.#json, name) ? this.#json[name] : undefined;
  }

  #valueOf({ type, jsonName, isEmbedded }: Field): unknown {
    return isEmbedded ? new GoStruct(type, this.#json, true) : typed(type, this.#json[jsonName]);
  }

  toString(): string {
    const values = fieldsOf(this.#type).map((field) => this.#valueOf(field));
    return ownTexts[this.#type]?.(values) ?? `{${values.map(goText).join(' ')}}`;
  }

  toJSON(): Json {
    const known = jsonFields(this.#type);
    const shown = known.flatMap((field): [string, unknown][] => {
      const value = this.#valueOf(field);
      // This follows `omitempty` of Go's encoding/json: a pointer is empty only when it is nil.
      const isEmpty = field.type.startsWith('*') ? value === null : !isTrue(value);
      return field.isOptional && isEmpty ? [] : [[field.jsonName, value]];
    });
    if (this.#isEmbedded) return Object.fromEntries(shown);
    const more = Object.entries(this.#json).filter(([name]) => !known.some((one) => one.jsonName === name));
    return Object.fromEntries([...shown, ...more]);
  }
}

/** The types that have their own text format. */
const ownTexts: Readonly<Record<string, (values: readonly unknown[]) => string>> = {
  Version: ([index]) => String(index),
  Ulimit: ([name, hard, soft]) => `${name}=${soft}:${hard}`,
};

/** Returns a type's JSON fields, with the fields of embedded structs inlined. */
function jsonFields(type: string): Field[] {
  return fieldsOf(type).flatMap((field) => (field.isEmbedded ? jsonFields(field.type) : [field]));
}

/** Whether a template's `if` treats the value as true. A struct is always true, and a list or map is true unless it is empty. */
export function isTrue(value: unknown): boolean {
  if (value instanceof GoNumber) return value.value !== 0;
  if (value instanceof GoBytes) return value.bytes.length > 0;
  if (value instanceof GoValue) return true;
  if (Array.isArray(value)) return value.length > 0;
  if (typeof value === 'object' && value !== null) return Object.keys(value).length > 0;
  return Boolean(value);
}

/** A nil slice or map. It behaves as if empty, but is null in JSON. */
class NilList extends Array<unknown> {
  toJSON(): null {
    return null;
  }
}
const nilMap: object = Object.create({ toJSON: () => null });

const zeroTime = '0001-01-01T00:00:00Z';

const readers: Readonly<Record<string, (json: unknown) => unknown>> = {
  string: (json) => json ?? '',
  int: (json) => json ?? 0,
  float: (json) => json ?? 0,
  bool: (json) => json ?? false,
  any: (json) => json,
  time: (json) => new GoTime(String(json ?? zeroTime)),
  duration: (json) => new GoNumber(Number(json ?? 0), durationText),
  mode: (json) => new GoNumber(Number(json ?? 0), modeText),
  bytes: (json) => new GoBytes(String(json ?? '')),
};

/** Converts `json` to a value of `type`, which is in the notation of go-types.ts. */
export function typed(type: string, json: unknown): unknown {
  if (type.startsWith('*')) return json === undefined || json === null ? null : typed(type.slice(1), json);
  if (type.startsWith('[]')) {
    return Array.isArray(json) ? json.map((item) => typed(type.slice(2), item)) : new NilList();
  }
  if (type.startsWith('map:')) return typedMap(type.slice('map:'.length), json);
  const read = readers[type];
  return read ? read(json) : new GoStruct(type, (json ?? {}) as Json);
}

function typedMap(type: string, json: unknown): object {
  if (typeof json !== 'object' || json === null) return nilMap;
  return Object.fromEntries(sortedEntries(json).map(([key, value]) => [key, typed(type, value)]));
}

/** Go's templates iterate over maps in the order of their keys. */
export function sortedEntries(map: object): [string, unknown][] {
  return Object.entries(map).sort(([a], [b]) => (a < b ? -1 : 1));
}

/** Prints a value as Go does: lists in brackets, maps as map[key:value], a nil pointer as <nil>, and a missing field as <no value>. */
export function goText(value: unknown): string {
  if (value === undefined) return '<no value>';
  if (value === null) return '<nil>';
  if (Array.isArray(value)) return `[${value.map(goText).join(' ')}]`;
  if (typeof value !== 'object' || value instanceof GoValue) return String(value);
  const entries = sortedEntries(value);
  return `map[${entries.map(([key, item]) => `${key}:${goText(item)}`).join(' ')}]`;
}

/** Formats a file mode, such as `-r--r--r--` for 0o444. */
function modeText(mode: number): string {
  const letters = [...'rwxrwxrwx'];
  return `-${letters.map((letter, index) => (mode & (0o400 >> index) ? letter : '-')).join('')}`;
}

/** Encodes JSON with HTML characters escaped, as Go does for objects with their own JSON encoding. */
export function htmlSafeJson(value: unknown): string {
  return JSON.stringify(value).replace(/[<>&\u2028\u2029]/g, escaped);
}

export function escaped(character: string): string {
  return `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
}
