/** Reads a body as Docker's JSON decoder would, before a schema checks it. Pure. */
import type * as z from 'zod';

export type Path = readonly PropertyKey[];

/** The parts of a schema's definition that are needed here. */
interface Definition {
  readonly type: string;
  readonly shape?: Record<string, z.ZodType>;
  readonly innerType?: z.ZodType;
  readonly element?: z.ZodType;
  readonly valueType?: z.ZodType;
  readonly in?: z.ZodType;
}

/** What Docker makes of a `null` in a list or a map. */
const zeroValues: Readonly<Record<string, unknown>> = { string: '', object: {}, array: [] };

/**
 * Renames the fields of `value` to the letter case that `schema` uses. The keys of maps stay unchanged. If a field occurs in two spellings, the later one
 * wins. Clients depend on that: python-docker writes a service's mode as {"replicated": …}.
 *
 * With `onUnknown`, unknown fields are dropped, and a `null` in a list or a map becomes an empty value. Otherwise both are left to the schema.
 */
export function decoded(
  schema: z.ZodType,
  value: unknown,
  onUnknown?: (path: Path) => void,
  path: Path = [],
): unknown {
  const { type, shape, element, valueType } = definitionOf(schema);
  if (value === null && onUnknown && path.length > 0) return zeroValues[type];
  if (typeof value !== 'object' || value === null) return value;
  const inside = (inner: z.ZodType, item: unknown, step: PropertyKey) =>
    decoded(inner, item, onUnknown, [...path, step]);
  if (Array.isArray(value)) return element ? value.map((item, at) => inside(element, item, at)) : value;
  const entries = Object.entries(value);
  if (valueType) return Object.fromEntries(entries.map(([key, item]) => [key, inside(valueType, item, key)]));
  if (!shape) return value;
  const fields = entries.flatMap(([key, field]) => {
    if (field === null) return [];
    const name = Object.hasOwn(shape, key) ? key : namesOf(shape).get(key.toLowerCase());
    if (name !== undefined) return [[name, inside(shape[name]!, field, name)]];
    onUnknown?.([...path, key]);
    return onUnknown ? [] : [[key, field]];
  });
  return Object.fromEntries(fields);
}

export function definitionOf(schema: z.ZodType): Definition {
  const definition = schema.def as unknown as Definition;
  const inner = definition.innerType ?? definition.in;
  return inner ? definitionOf(inner) : definition;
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
