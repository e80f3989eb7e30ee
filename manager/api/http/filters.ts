/** Parses, checks and matches the `filters` parameter of list requests, as the Docker Engine does. */

import { createContext, Script } from 'node:vm';
import type { Request } from 'express';
import { type Labels, stackLabel } from '../../../proto/objects/objects.ts';
import { limits, refuseAbove } from '../../../proto/options/limits.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { splitLabel } from '../../../proto/syntax/key-value.ts';
import { jsonFault } from './json.ts';
import { query } from './request.ts';

/** Maps each filter's name to its values, in the order given. */
export type Filters = ReadonlyMap<string, readonly string[]>;

/**
 * The filters of a request, in either form that clients send: {"name": ["a"]} or, before API 1.22, {"name": {"a":
 * true}}. Throws ShoalError 'invalid-argument' when they are not valid JSON or have another form.
 */
export function readFilters(request: Request): Filters {
  return parseFilters(query(request, 'filters'));
}

export function parseFilters(raw: string): Filters {
  if (raw === '') return new Map();
  const fault = jsonFault(raw);
  if (fault !== undefined) throw new ShoalError('invalid-argument', fault);
  const parsed = JSON.parse(raw) ?? {};
  if (typeof parsed !== 'object' || Array.isArray(parsed)) {
    throw new ShoalError('invalid-argument', 'invalid filters: expected an object with filter names as keys');
  }
  const filters = new Map(Object.entries(parsed).map(([name, values]) => [name, readValues(name, values)]));
  for (const [name, { length }] of filters)
    refuseAbove(name.includes('label') ? limits.labelFilter : limits.filter, `the filter '${name}'`, length);
  return filters;
}

function readValues(name: string, values: unknown): string[] {
  if (values === null) return [];
  if (Array.isArray(values) && values.every((value) => typeof value === 'string')) return values;
  if (typeof values === 'object' && !Array.isArray(values)) {
    const entries = Object.entries(values as Record<string, unknown>);
    if (entries.every(([, isOn]) => typeof isOn === 'boolean')) {
      return entries.filter(([, isOn]) => isOn).map(([value]) => value);
    }
  }
  throw new ShoalError('invalid-argument', `invalid filter '${name}': expected a list of strings`);
}

/** Refuses filters that are not in `known`. */
export function checkFilters(filters: Filters, known: readonly string[]): void {
  for (const name of filters.keys()) {
    if (!known.includes(name)) throw new ShoalError('invalid-argument', `Invalid filter '${name}'`);
  }
}

/** The values of a filter; an empty list when the request does not have the filter. */
export function filterValues(filters: Filters, name: string): readonly string[] {
  return filters.get(name) ?? [];
}

/** Whether the filter lists `value`. True when the request does not have the filter. */
export function matchesExactly(filters: Filters, name: string, value: string): boolean {
  const values = filterValues(filters, name);
  return values.length === 0 || values.includes(value);
}

/**
 * JavaScript's regular expressions backtrack, so some patterns would take years for a name of sixty letters. Docker uses Go's
 * regular expressions, which don't backtrack.
 */
export const longestMatchMs = 500;
const search = new Script('search()');
const searchContext = createContext({});

/**
 * Returns the items whose text equals one of the filter's values, or matches it as a regular expression. An invalid expression
 * matches nothing. Throws 'invalid-argument' when all patterns and items together take too long.
 */
export function filterByPattern<T>(
  filters: Filters,
  name: string,
  items: T[],
  textOf: (item: T) => string,
): T[] {
  if (filterValues(filters, name).length === 0) return items;
  const found = new Set<T>();
  let pattern = '';
  searchContext.search = () => {
    for (pattern of filterValues(filters, name)) {
      const form = parsePattern(pattern);
      for (const item of items) if (textOf(item) === pattern || form?.test(textOf(item))) found.add(item);
    }
  };
  try {
    search.runInContext(searchContext, { timeout: longestMatchMs });
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ERR_SCRIPT_EXECUTION_TIMEOUT') throw error;
    throw new ShoalError(
      'invalid-argument',
      `invalid filter '${name}': the pattern ${JSON.stringify(pattern)} takes too long: avoid nested repetitions, or use fewer patterns`,
    );
  }
  return items.filter((item) => found.has(item));
}

function parsePattern(pattern: string): RegExp | undefined {
  try {
    return new RegExp(pattern);
  } catch {
    return undefined;
  }
}

/** Whether `value` begins with one of the filter's values. True when the request does not have the filter. */
export function matchesPrefix(filters: Filters, name: string, value: string): boolean {
  const values = filterValues(filters, name);
  return values.length === 0 || values.some((prefix) => value.startsWith(prefix));
}

/** Whether `labels` have every label that the filter lists, as `key` or `key=value`. */
export function hasLabels(filters: Filters, name: string, labels: Labels | undefined): boolean {
  return filterValues(filters, name).every((wanted) => {
    const [key, value] = splitLabel(wanted);
    if (!labels || !Object.hasOwn(labels, key)) return false;
    return value === '' || labels[key] === value;
  });
}

/** Returns the first stack that the filter `label` names, so that a list can use the store's index. */
export function filteredStack(filters: Filters): string | undefined {
  const labels = filterValues(filters, 'label').map(splitLabel);
  return labels.find(([key, value]) => key === stackLabel && value !== '')?.[1];
}

/** Whether `labels` have none of the labels that the filter lists, as `key` or `key=value`. */
export function lacksLabels(filters: Filters, name: string, labels: Labels | undefined): boolean {
  return filterValues(filters, name).every(
    (unwanted) => !hasLabels(new Map([[name, [unwanted]]]), name, labels),
  );
}

const unitsMs: Record<string, number> = {
  h: 3_600_000,
  m: 60_000,
  s: 1_000,
  ms: 1,
  us: 1e-3,
  µs: 1e-3,
  ns: 1e-6,
};

/** Returns the time in the `until` filter, in ms since the epoch. Clients send a time, or a duration before `nowMs` such as 1h30m. */
export function parseUntilFilter(filters: Filters, nowMs: number): number | undefined {
  const [text, ...others] = filterValues(filters, 'until');
  if (text === undefined) return undefined;
  if (others.length > 0) throw new ShoalError('invalid-argument', 'more than one until filter specified');
  if (/^\d+(\.\d+)?$/.test(text)) return Number(text) * 1000;
  if (/^(\d+(\.\d*)?(h|ms|m|us|µs|ns|s))+$/.test(text)) {
    const parts = [...text.matchAll(/(\d+(?:\.\d*)?)(h|ms|m|us|µs|ns|s)/g)];
    return nowMs - parts.reduce((sum, [, number, unit]) => sum + Number(number) * unitsMs[unit!]!, 0);
  }
  const time = Date.parse(text);
  if (!Number.isNaN(time)) return time;
  throw new ShoalError(
    'invalid-argument',
    `invalid value for the filter until: "${text}" is neither a time nor a duration`,
  );
}

/** Returns the values of a filter that accepts only the words in `all`. Case is ignored, as in Docker. */
export function filterWords(filters: Filters, name: string, all: readonly string[]): string[] {
  return filterValues(filters, name)
    .filter((value) => value !== '')
    .map((value) => {
      const word = value.toLowerCase();
      if (!all.includes(word)) throw new ShoalError('invalid-argument', `Invalid ${name} filter: '${value}'`);
      return word;
    });
}
