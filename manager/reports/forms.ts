/**
 * The building blocks for the forms of nodes' reports. Pure.
 *
 * A value in a wrong form is removed and counts as refused. The rest of its message stays, so that one odd value doesn't take a working node out of
 * the cluster. Sentences and lists that are too long are only cut, because working nodes send those too.
 */
import type { z } from 'zod';
import { parseUnmapped } from '../../proto/syntax/ip-address.ts';

/** Returns the value that the managers may use, or undefined. `field` names the value, such as `description.hostname`. */
// biome-ignore lint/suspicious/noExplicitAny: the decoder gives each field the type that its .proto file declares.
export type Form = (value: any, field: string, refuse: (field: string) => void) => unknown;

/** For booleans, and for numbers of which every value is harmless. */
export const anyValue: Form = (value) => value;

export function passing<Value>(isValid: (value: Value) => boolean): Form {
  return (value, field, refuse) => (isValid(value) ? value : refuse(field));
}

/** The empty string means that the field is absent. */
export function matching(pattern: RegExp, maxLength: number): Form {
  return passing((value: string) => value === '' || (value.length <= maxLength && pattern.test(value)));
}

/** Text for people, which is never part of a command. */
export function text(maxLength: number): Form {
  return (value: string) => value.slice(0, maxLength);
}

/** No shell, and no program for the kernel, reads such a word as an option or as more than one word. */
export const wordPattern = /^[\p{L}\p{N}_][\p{L}\p{N}_.,:/@%+=-]*$/u;
export const linePattern = /^\P{Cc}*$/u;
export const maxWordLength = 255;
export const maxPathLength = 4_096;

export const word = matching(wordPattern, maxWordLength);
/** A path may have spaces and quotes, so commands must quote it. */
export const path = matching(linePattern, maxPathLength);
export const decimal = matching(/^\d+$/, 19);
export const address = passing((value: string) => value === '' || parseUnmapped(value) !== undefined);
export const port = passing((value: number) => value <= 65_535);
export const finite = passing(Number.isFinite);
/** The decoder gives a number for a value that the enum doesn't declare. */
export const knownName = passing((value) => typeof value === 'string');

export function bytes(maxLength: number): Form {
  return passing((value: Uint8Array) => value.length <= maxLength);
}

/** A node needs a name, so wrong characters are replaced. */
export const hostname: Form = (value: string, field, refuse) => {
  const name = value.slice(0, maxWordLength).replace(/^[.-]|[^\p{L}\p{N}_.-]/gu, '_');
  if (name !== value) refuse(field);
  return name;
};

/** A string with JSON in it. */
export function json(schema: z.ZodType, maxLength: number): Form {
  return passing(
    (value: string) => value === '' || (value.length <= maxLength && parseJson(schema, value) !== undefined),
  );
}

export function parseJson(schema: z.ZodType, value: string): unknown {
  try {
    return schema.parse(JSON.parse(value));
  } catch {
    return undefined;
  }
}

export function list(maxLength: number, item: Form): Form {
  return (values: unknown[], field, refuse) =>
    values
      .slice(0, maxLength)
      .map((value) => item(value, field, refuse))
      .filter((value) => value !== undefined);
}

export function dictionary(maxLength: number, formOf: (key: string) => Form): Form {
  const key = matching(linePattern, 1_024);
  return (values: Record<string, unknown>, field, refuse) =>
    Object.fromEntries(
      Object.entries(values)
        .slice(0, maxLength)
        .filter(([name]) => key(name, field, refuse) !== undefined)
        .map(([name, value]) => [name, formOf(name)(value, field, refuse)])
        .filter(([, value]) => value !== undefined),
    );
}

/** The type requires a form for each field, so a field that is added to a .proto file can't be forgotten. */
export function message<Message>(forms: Record<keyof Message, Form>): Form {
  const fields = Object.entries<Form>(forms);
  return (values: Record<string, unknown>, field, refuse) => {
    const checked: Record<string, unknown> = {};
    for (const [name, form] of fields) {
      if (values[name] === undefined) continue;
      const value = form(values[name], `${field}.${name}`, refuse);
      if (value !== undefined) checked[name] = value;
    }
    return checked;
  };
}

/** Limits the whole of a value whose parts could add up to more than a log entry holds. */
export function atMostBytes(maxBytes: number, form: Form): Form {
  return (value, field, refuse) => {
    const checked = form(value, field, refuse);
    return Buffer.byteLength(JSON.stringify(checked)) <= maxBytes ? checked : refuse(field);
  };
}

/** For fields that managers don't read. */
export const unused: Form = () => undefined;
