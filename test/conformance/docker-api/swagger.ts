/**
 * Pure functions that check a response's types, items and properties against the API description (Swagger 2). Extra fields are
 * allowed, as the description says. Missing fields are allowed because Docker omits empty fields.
 */

interface Schema {
  readonly $ref?: string;
  readonly type?: string;
  readonly allOf?: readonly Schema[];
  readonly properties?: Record<string, Schema>;
  readonly additionalProperties?: boolean | Schema;
  readonly items?: Schema;
  readonly 'x-nullable'?: boolean;
}

interface Operation {
  readonly parameters?: readonly {
    readonly name: string;
    readonly in: string;
    readonly description?: string;
  }[];
  readonly responses?: Record<string, { readonly schema?: Schema }>;
}

export interface Description {
  readonly definitions: Record<string, Schema>;
  readonly paths: Record<string, Record<string, Operation>>;
}

export interface Fault {
  /** The path from the body's root; `[]` is any item of a list, `*` any key of a map. */
  readonly path: string;
  readonly expected: string;
  readonly got: string;
}

/**
 * Lists the places where `value` has a type that the description does not allow for this operation and `status`. Returns undefined when the description
 * has no such response.
 */
export function answerFaults(
  description: Description,
  operation: { readonly method: string; readonly path: string },
  status: number,
  value: unknown,
): Fault[] | undefined {
  const { responses = {} } = description.paths[operation.path]?.[operation.method.toLowerCase()] ?? {};
  const response = responses[String(status)];
  if (!response) return undefined;
  return response.schema ? faultsOf(description, response.schema, value, '') : [];
}

function faultsOf(description: Description, schema: Schema, value: unknown, path: string): Fault[] {
  if (schema.$ref !== undefined) {
    const named = description.definitions[schema.$ref.replace('#/definitions/', '')];
    if (!named) throw new Error(`the description has no ${schema.$ref}`);
    if (value === null && schema['x-nullable']) return [];
    return faultsOf(description, named, value, path);
  }
  if (value === undefined || (value === null && schema['x-nullable'])) return [];
  const parts = (schema.allOf ?? []).flatMap((part) => faultsOf(description, part, value, path));
  const expected = schema.type ?? (schema.properties ? 'object' : undefined);
  if (expected === undefined) return parts;
  const got = typeOf(value);
  if (got !== expected && !(expected === 'number' && got === 'integer'))
    return [...parts, { path, expected, got }];
  if (expected === 'array' && schema.items) {
    const { items } = schema;
    return [
      ...parts,
      ...(value as unknown[]).flatMap((item) => faultsOf(description, items, item, `${path}[]`)),
    ];
  }
  return expected === 'object'
    ? [...parts, ...fieldFaults(description, schema, value as object, path)]
    : parts;
}

function fieldFaults(description: Description, schema: Schema, value: object, path: string): Fault[] {
  const { properties = {}, additionalProperties } = schema;
  return Object.entries(value).flatMap(([key, field]) => {
    const known = properties[key];
    if (known) return faultsOf(description, known, field, `${path}.${key}`);
    if (typeof additionalProperties !== 'object') return [];
    return faultsOf(description, additionalProperties, field, `${path}.*`);
  });
}

function typeOf(value: unknown): string {
  if (value === null) return 'null';
  if (Array.isArray(value)) return 'array';
  if (typeof value === 'number') return Number.isInteger(value) ? 'integer' : 'number';
  return typeof value;
}
