/**
 * Building blocks of the API's schemas. Four rules apply to every field. The case of its name does not matter. `null`
 * counts as missing, as in Docker. An unknown field is an error that gives its path. A field that Docker supports and
 * Shoal does not is an error that says so, unless its value is empty.
 */
import * as z from 'zod';
import { type ErrorCode, ShoalError } from '../../../proto/runtime/errors.ts';
import { withKnownCase } from './field-case.ts';

const maximumIssuesReported = 3;

/** Data that custom checks attach to an issue. With a code, the issue's message alone becomes the error. */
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
    const reported = issue.keys.slice(0, maximumIssuesReported);
    const more = issue.keys.length - reported.length;
    const words = reported.map((key) => `unknown field ${pathOf(what, [...issue.path, key])}`);
    return [...words, ...(more > 0 ? [`and ${more} more`] : [])].join(', ');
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

/** Whether a value is Go's zero value, or a structure that contains nothing else. */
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

/** One of `words`; `fallback` when it is missing or empty. */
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
/** Labels, stored even when there are none, as in Docker. */
export const labels = z.record(text, text).optional().default({});
export const count = z.int().min(0);
export const optionalCount = count.optional();
export const integer = z.int().optional();
/** Nanoseconds in Go's range. JavaScript rounds values above 104 days slightly, which does not matter. */
export const duration = z
  .number()
  .refine((value) => Number.isInteger(value) && Math.abs(value) < 2 ** 63, {
    error: 'must be a whole number of nanoseconds, of 292 years at most',
  })
  .optional();
/** For fields that have 32 bits in Docker's clients and agents. */
export const smallInteger = z.int32().optional();
/** Permissions of a file. */
export const fileMode = count.max(2 ** 32 - 1).optional();
export const driver = z.strictObject({ Name: optionalText.default(''), Options: map }).optional();
