/** Implements Docker's and Go's functions for `--format` templates. Pure. */
import { GoBytes, GoNumber, GoStruct, goText, htmlSafeJson, isTrue } from './go-value.ts';

/** A row of a list, with the fields that templates can use. */
export class ListRow {
  readonly fields: Readonly<Record<string, unknown>>;
  readonly labels: Readonly<Record<string, string>>;
  /** The fields that appear in JSON output. */
  readonly #inJson: readonly string[];

  constructor(
    fields: Readonly<Record<string, unknown>>,
    labels: Readonly<Record<string, string>>,
    inJson: readonly string[],
  ) {
    this.fields = fields;
    this.labels = labels;
    this.#inJson = [...inJson].sort();
  }

  toJSON(): Record<string, unknown> {
    return Object.fromEntries(this.#inJson.map((name) => [name, this.fields[name]]));
  }
}

type TemplateFunction = (...args: unknown[]) => unknown;
export type TemplateFunctions = Readonly<Record<string, TemplateFunction>>;

/** Unwraps Go values to plain numbers and strings, for comparisons. */
function plain(value: unknown): unknown {
  return value instanceof GoNumber ? value.value : (value ?? undefined);
}

function compare(test: (a: number | string, b: number | string) => boolean): TemplateFunction {
  return (a, b) => test(plain(a) as number, plain(b) as number);
}

function sizeOf(value: unknown): number {
  if (typeof value === 'string') return Buffer.byteLength(value);
  if (value instanceof GoBytes) return value.bytes.length;
  return Array.isArray(value) ? value.length : Object.keys(value ?? {}).length;
}

function itemOf(value: unknown, key: unknown): unknown {
  if (typeof value !== 'object' || value === null) return undefined;
  if (value instanceof GoStruct) return value.get(String(key));
  if (Object.hasOwn(value, String(key))) return (value as Record<string, unknown>)[String(key)];
  // As in Go, a map of strings returns an empty string for a missing key.
  const isTextMap = !Array.isArray(value) && Object.values(value).every((item) => typeof item === 'string');
  return isTextMap ? '' : undefined;
}

function cutOut(value: unknown, start: unknown = 0, end?: unknown): unknown {
  const [from, to] = [Number(start), end === undefined ? undefined : Number(end)];
  return Array.isArray(value) ? value.slice(from, to) : String(value ?? '').slice(from, to);
}

/** Concatenates values like Go's `print`, with a space between two values when neither is a string. */
function printed(...values: unknown[]): string {
  const isText = (value: unknown): boolean => typeof value === 'string';
  return values
    .map((value, index) => {
      const isApart = index > 0 && !isText(value) && !isText(values[index - 1]);
      return `${isApart ? ' ' : ''}${goText(value)}`;
    })
    .join('');
}

export const templateFunctions: TemplateFunctions = {
  json: (value) => (value instanceof ListRow ? htmlSafeJson(value) : JSON.stringify(value ?? null)),
  join: (list, separator) => (Array.isArray(list) ? list.map(String).join(String(separator)) : ''),
  split: (text, separator) => String(text).split(String(separator)),
  upper: (text) => String(text).toUpperCase(),
  lower: (text) => String(text).toLowerCase(),
  title: (text) => String(text).replace(/(?<![\p{L}\p{N}_])\p{L}/gu, (letter) => letter.toUpperCase()),
  println: (...values) => `${values.map(goText).join(' ')}\n`,
  print: printed,
  printf: (pattern, ...values) => printf(String(pattern), values),
  pad: (text, before, after) =>
    text === '' ? '' : `${' '.repeat(Number(before))}${text}${' '.repeat(Number(after))}`,
  truncate: (text, length) => String(text).slice(0, Number(length)),
  len: sizeOf,
  index: (value, ...keys) => keys.reduce(itemOf, value),
  slice: cutOut,
  eq: (value, ...others) => others.some((other) => plain(other) === plain(value)),
  ne: (value, other) => plain(value) !== plain(other),
  lt: compare((a, b) => a < b),
  le: compare((a, b) => a <= b),
  gt: compare((a, b) => a > b),
  ge: compare((a, b) => a >= b),
  not: (value) => !isTrue(value),
  and: (...values) => values.find((value) => !isTrue(value)) ?? values.at(-1),
  or: (...values) => values.find(isTrue) ?? values.at(-1),
  urlquery: (value) => encodeURIComponent(goText(value)).replaceAll('%20', '+'),
  Label: (row, name) => (row instanceof ListRow ? (row.labels[String(name)] ?? '') : undefined),
};

const unchanged: TemplateFunction = (heading) => heading;

/** The template functions for a table's headings. Functions that transform a value leave its heading unchanged. */
export const headingFunctions: TemplateFunctions = {
  ...templateFunctions,
  json: unchanged,
  split: unchanged,
  join: unchanged,
  title: unchanged,
  lower: unchanged,
  upper: unchanged,
  truncate: unchanged,
  Label: (_row, name) => String(name).split('.').at(-1)!.replace(/[-_]/g, ' '),
};

const verbForm = /%([-+0 ]*)(\d*)(?:\.(\d+))?([svdqtfegxXo%])/g;

function printf(pattern: string, values: readonly unknown[]): string {
  let next = 0;
  return pattern.replace(
    verbForm,
    (_whole, flags: string, width: string, precision: string, verb: string) => {
      if (verb === '%') return '%';
      const text = formatted(values[next++], verb, precision === undefined ? undefined : Number(precision));
      if (flags.includes('-')) return text.padEnd(Number(width));
      return text.padStart(Number(width), flags.includes('0') && verb !== 's' && verb !== 'q' ? '0' : ' ');
    },
  );
}

function formatted(value: unknown, verb: string, precision: number | undefined): string {
  const number = Number(plain(value));
  switch (verb) {
    case 'q':
      return JSON.stringify(String(value));
    case 'f':
      return number.toFixed(precision ?? 6);
    case 'e':
      return number.toExponential(precision ?? 6).replace(/e([+-])(\d)$/, 'e$10$2');
    case 'd':
      return String(plain(value));
    case 'x':
    case 'X':
    case 'o': {
      const text = number.toString(verb === 'o' ? 8 : 16);
      return verb === 'X' ? text.toUpperCase() : text;
    }
    case 's': {
      const text = value instanceof GoBytes ? value.bytes.toString('utf8') : goText(value);
      return precision === undefined ? text : text.slice(0, precision);
    }
    default:
      return goText(value);
  }
}
