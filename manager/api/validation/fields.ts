/**
 * Building blocks of the API's schemas. Three rules apply to every field. Names are case-insensitive. `null` counts as missing, as in Docker. A non-empty
 * field that only Docker supports causes an error that says so.
 */

import * as z from 'zod';
import { isId } from '../../../proto/objects/ids.ts';
import { type ErrorCode, ShoalError } from '../../../proto/runtime/errors.ts';
import { firstItems, plural, shortList } from '../../../proto/syntax/wording.ts';
import { decoded, type Path } from './decoding.ts';

const maximumIssuesReported = 3;
const longestPathReported = 150;

/** Data that custom checks attach to a zod issue. If `code` is set, the error contains only that issue's message. */
interface IssueParams {
  readonly code?: ErrorCode;
}

export type Warn = (warning: string) => void;

/**
 * Checks `body` against `schema`. Throws a ShoalError with the first issues and their paths. An unknown field is such an issue, unless there is `warn`.
 * Docker's own requests have it, because the user of a panel can't change what the panel sends.
 */
export function check<T>(schema: z.ZodType<unknown>, body: unknown, what: string, warn?: Warn): T {
  const unknown: string[] = [];
  const onUnknown = (path: Path) => unknown.push(pathOf(what, path).slice(0, longestPathReported));
  const result = schema.safeParse(dropNulls(decoded(schema, body, warn && onUnknown), what, ''));
  if (unknown.length > 0) warn?.(`unknown ${plural(unknown.length, 'field')} ignored: ${shortList(unknown)}`);
  if (result.success) return dropUndefined(result.data) as T;
  const issues = result.error.issues;
  const special = issues.find((issue) => paramsOf(issue).code !== undefined);
  if (special)
    throw new ShoalError(paramsOf(special).code!, `${pathOf(what, special.path)}: ${special.message}`);
  const reported = issues.slice(0, maximumIssuesReported).map((issue) => describe(what, issue));
  throw new ShoalError('invalid-argument', reported.join('; '));
}

export interface ReadOptions {
  /** What errors call the body. */
  readonly what?: string;
  readonly warn?: Warn;
}

export function readerOf<Body>(schema: z.ZodType<unknown>, name: string) {
  return (body: unknown, { what = name, warn }: ReadOptions = {}) => check<Body>(schema, body, what, warn);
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

function pathOf(what: string, path: Path): string {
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

/** Like oneOf, for the few fields in which Docker ignores letter case. */
export function oneOfAnyCase(words: readonly string[], fallback?: string): z.ZodType<string | undefined> {
  return z
    .string()
    .toLowerCase()
    .optional()
    .pipe(oneOf(words, fallback) as never);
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
/** JavaScript would round Go's largest integer up, and Docker's clients could then not read the response. */
const largestWideInteger = 2 ** 63 - 1_024;
/** An integer field that has 64 bits in Docker. Clients use the largest value for "no limit", so rounding is harmless. */
export function wideInteger(least = -largestWideInteger) {
  return z
    .number()
    .min(least)
    .refine((value) => Number.isInteger(value) && value <= 2 ** 63, {
      error: 'must be a whole number of at most 64 bits',
    })
    .transform((value) => Math.min(value, largestWideInteger))
    .optional();
}
/** An integer field that has 32 bits in Docker's clients and agents. */
export const smallInteger = z.int32().optional();
/** Permissions of a file. */
export const fileMode = count.max(2 ** 32 - 1).optional();
export const driver = optionalObject({ Name: optionalText.default(''), Options: map });

export const objectId = z.string().refine(isId, 'an ID has 25 digits and lower-case letters');
