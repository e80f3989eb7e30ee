/** Reads the methods and fields of the .proto files, and builds messages from them. A new field is thus tested without a change here. */
import type { MethodDefinition } from '@grpc/grpc-js';
import { loadPackage } from '../../../proto/rpc/grpc.ts';

interface Descriptor {
  readonly name: string;
  readonly field: readonly { name: string; label: string; type: string; typeName: string }[];
  readonly nestedType: readonly Descriptor[];
  readonly options?: { readonly mapEntry?: boolean } | null;
}

export interface Method extends MethodDefinition<unknown, unknown> {
  /** For example `Dispatcher/Session`. */
  readonly name: string;
  readonly requestType: { readonly type: Descriptor };
}

/** A field that holds no message. `path` is the method's name and the names of the fields that lead there. */
export interface Leaf {
  readonly path: string;
  readonly type: 'string' | 'bytes' | 'bool' | 'enum' | 'number';
}

const loaded = loadPackage() as unknown as Record<
  string,
  { type?: Descriptor; service?: Record<string, Method> }
>;
const numberField = (name: string) => ({ name, label: '', type: 'TYPE_INT32', typeName: '' });
const time: Descriptor = { name: 'Timestamp', field: ['seconds', 'nanos'].map(numberField), nestedType: [] };
const leafTypes: Record<string, Leaf['type']> = {
  TYPE_STRING: 'string',
  TYPE_BYTES: 'bytes',
  TYPE_BOOL: 'bool',
  TYPE_ENUM: 'enum',
};

export const methods: readonly Method[] = Object.entries(loaded).flatMap(([service, definition]) =>
  Object.entries(definition.service ?? {}).map(([name, method]) => ({
    ...method,
    name: `${service}/${name}`,
  })),
);

/** Builds a request in which each list and map has one item. A field is left out if `valueFor` returns undefined for it. */
export function buildRequest(method: Method, valueFor: (leaf: Leaf) => unknown): object {
  const build = (descriptor: Descriptor, prefix: string): Record<string, unknown> => {
    const entries = descriptor.field.map(({ name, label, type, typeName }) => {
      const path = `${prefix}.${name}`;
      const inner = type === 'TYPE_MESSAGE' ? descriptorOf(typeName, descriptor) : undefined;
      const value = inner ? build(inner, path) : valueFor({ path, type: leafTypes[type] ?? 'number' });
      if (inner?.options?.mapEntry) return [name, mapOf(value as Record<string, unknown>)];
      return [name, label === 'LABEL_REPEATED' && value !== undefined ? [value] : value];
    });
    return Object.fromEntries(entries.filter(([, value]) => value !== undefined));
  };
  return build(method.requestType.type, method.name);
}

export function leavesOf(method: Method): Leaf[] {
  const leaves: Leaf[] = [];
  buildRequest(method, (leaf) => void leaves.push(leaf));
  return leaves;
}

function descriptorOf(typeName: string, parent: Descriptor): Descriptor {
  if (typeName.startsWith('google.')) return time;
  return parent.nestedType.find(({ name }) => name === typeName) ?? loaded[typeName]!.type!;
}

function mapOf({ key, value }: Record<string, unknown>): object | undefined {
  if (key === undefined && value === undefined) return undefined;
  return { [String(key ?? 'key')]: value ?? '' };
}
