/**
 * Building blocks of the API's schemas. Four rules apply to every field. Names are case-insensitive. `null` counts as missing, as in Docker. An unknown
 * field causes an error with the field's path. A non-empty field that only Docker supports causes an error that says so.
 */

import * as z from 'zod';
import { type ErrorCode, ShoalError } from '../../../proto/runtime/errors.ts';
import { firstItems } from '../../../proto/syntax/wording.ts';

const maximumIssuesReported = 3;

/** Data that custom checks attach to a zod issue. If `code` is set, the error contains only that issue's message. */
interface IssueParams {
  readonly code?: ErrorCode;
}

/** Checks `body` against `schema`. Throws a ShoalError with the first issues and their paths. */
export function check<T>(schema: z.ZodType<unknown>, body: unknown, what: string): T {
  const result = schema.safeParse(withKnownCase(schema, dropNulls(body, what, '')));
  if (result.success) return dropUndefined(result.data) as T;
  const issues = result.error.issues;
  const special = issues.find((issue) => paramsOf(issue).code !== undefined);
  if (special)
    throw new ShoalError(paramsOf(special).code!, `${pathOf(what, special.path)}: ${special.message}`);
  const reported = issues.slice(0, maximumIssuesReported).map((issue) => describe(what, issue));
  throw new ShoalError('invalid-argument', reported.join('; '));
}

function paramsOf(issue: z.core.$ZodIssue): IssueParams {
  return issue.code === 'custom' ? ((issue.params ?? {}) as IssueParams) : {};
}

function describe(what: string, issue: z.core.$ZodIssue): string {
  if (issue.code === 'unrecognized_keys') {
    const words = issue.keys.map((key) => `unknown field ${pathOf(what, [...issue.path, key])}`);
    return firstItems(words, maximumIssuesReported).join(', ');
  }
  return `${pathOf(what, issue.path)}: ${issue.message.replace(/^Invalid input: /, '')}`;
}

function pathOf(what: string, path: readonly PropertyKey[]): string {
  return path.reduce<string>(
    (text, step) => (typeof step === 'number' ? `${text}[${step}]` : `${text}.${String(step)}`),
    what,
  );
}

function dropNulls(value: unknown, what: string, path: string): unknown {
  if (typeof value !== 'object' || value === null) return value;
  if (Array.isArray(value)) return value.map((item, index) => dropNulls(item, what, `${path}[${index}]`));
  const entries = Object.entries(value).filter(([, field]) => field !== null);
  if (entries.some(([key]) => key === '__proto__')) {
    throw new ShoalError('invalid-argument', `${what}${path}.__proto__: this name is not allowed`);
  }
  return Object.fromEntries(entries.map(([key, field]) => [key, dropNulls(field, what, `${path}.${key}`)]));
}

function dropUndefined(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value;
  if (Array.isArray(value)) return value.map(dropUndefined);
  const entries = Object.entries(value).filter(([, field]) => field !== undefined);
  return Object.fromEntries(entries.map(([key, field]) => [key, dropUndefined(field)]));
}

/** Whether a value is Go's zero value, or a structure that contains only zero values. */
export function isZero(value: unknown): boolean {
  if (value === undefined || value === null || value === '' || value === 0 || value === false) return true;
  return typeof value === 'object' && Object.values(value).every(isZero);
}

/** A field that Docker supports and Shoal does not: its value must be empty. `reason` ends the error message. */
export function unsupported(reason: string): z.ZodType<undefined> {
  return z
    .unknown()
    .superRefine((value, context) => {
      if (isZero(value)) return;
      context.addIssue({ code: 'custom', message: reason, params: { code: 'not-supported' } });
    })
    .transform(() => undefined)
    .optional() as unknown as z.ZodType<undefined>;
}

/** A field for which Shoal supports only some of Docker's values. `reason` ends the error message. */
export function supportedIf(isSupported: (value: unknown) => boolean, reason: string) {
  return z.custom(isSupported, { message: reason, params: { code: 'not-supported' } });
}

/** A field that may have any value, and is dropped. */
export const ignored = z
  .unknown()
  .transform(() => undefined)
  .optional();

export function optionalObject<Shape extends z.ZodRawShape>(shape: Shape) {
  return z.strictObject(shape).optional();
}

/** An optional list of objects. */
export function objects<Shape extends z.ZodRawShape>(shape: Shape) {
  return z.array(z.strictObject(shape)).optional();
}

/** A field that must be one of `words`. A missing or empty value becomes `fallback`. */
export function oneOf(words: readonly string[], fallback?: string): z.ZodType<string | undefined> {
  return z
    .string()
    .optional()
    .superRefine((word, context) => {
      if (!word || words.includes(word)) return;
      context.addIssue({ code: 'custom', message: `"${word}" is not one of ${words.join(', ')}` });
    })
    .transform((word) => word || fallback) as unknown as z.ZodType<string | undefined>;
}

export const text = z.string();
export const optionalText = text.optional();
export const flag = z.boolean().optional();
export const texts = z.array(text).optional();
export const map = z.record(text, text).optional();
/** Labels default to an empty object, because Docker stores them even when there are none. */
export const labels = z.record(text, text).optional().default({});
export const count = z.int().min(0);
export const optionalCount = count.optional();
export const integer = z.int().optional();
/** A duration in nanoseconds, within Go's range. JavaScript slightly rounds values above 104 days, which is harmless. */
export const duration = z
  .number()
  .refine((value) => Number.isInteger(value) && Math.abs(value) < 2 ** 63, {
    error: 'must be a whole number of nanoseconds, at most 292 years',
  })
  .optional();
/** An integer field that has 32 bits in Docker's clients and agents. */
export const smallInteger = z.int32().optional();
/** Permissions of a file. */
export const fileMode = count.max(2 ** 32 - 1).optional();
export const driver = optionalObject({ Name: optionalText.default(''), Options: map });

/** The parts of a schema's definition that are needed here. */
interface Definition {
  readonly type: string;
  readonly shape?: Record<string, z.ZodType>;
  readonly innerType?: z.ZodType;
  readonly element?: z.ZodType;
  readonly in?: z.ZodType;
}

/**
 * Renames the fields of `value` to the letter case that `schema` uses. Unknown fields and the keys of maps stay unchanged. If a
 * field occurs in two spellings, the later one wins. Docker ignores case, and clients depend on that: python-docker writes a
 * service's mode as {"replicated": …}.
 */
function withKnownCase(schema: z.ZodType, value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value;
  const definition = schema.def as unknown as Definition;
  const inner = definition.innerType ?? definition.in;
  if (inner) return withKnownCase(inner, value);
  if (definition.type === 'array' && Array.isArray(value)) {
    return value.map((item) => withKnownCase(definition.element!, item));
  }
  const { shape } = definition;
  if (!shape || Array.isArray(value)) return value;
  const names = namesOf(shape);
  return Object.fromEntries(
    Object.entries(value).map(([key, field]) => {
      const name = Object.hasOwn(shape, key) ? key : names.get(key.toLowerCase());
      return name === undefined ? [key, field] : [name, withKnownCase(shape[name]!, field)];
    }),
  );
}

/** Caches each shape's field names by their lower-case form. Schemas are created once, so each shape is computed once. */
const namesByShape = new WeakMap<object, ReadonlyMap<string, string>>();

function namesOf(shape: Record<string, z.ZodType>): ReadonlyMap<string, string> {
  let names = namesByShape.get(shape);
  if (!names) {
    names = new Map(Object.keys(shape).map((name) => [name.toLowerCase(), name]));
    namesByShape.set(shape, names);
  }
  return names;
}
