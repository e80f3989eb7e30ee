/**
 * Renders the Go templates of `--format` for any value. proto/syntax/template-syntax.ts defines the syntax, and
 * template-functions.ts has Docker's functions. Unlike in a service's templates, a missing field is not an error. Pure.
 */
import { messageOf } from '../../proto/runtime/errors.ts';
import { type Dialect, fillTemplate } from '../../proto/syntax/template-filling.ts';
import { type Node, type Pipe, parseTemplate as parseSyntax } from '../../proto/syntax/template-syntax.ts';
import { UsageError } from '../usage-error.ts';
import { GoStruct, goText, isTrue, sortedEntries } from './go-value.ts';
import { ListRow, type TemplateFunctions, templateFunctions } from './template-functions.ts';

/** `.Label "name"` is the only method with an argument. It is rewritten to a function call that takes the object first. */
const labelCall = /(?<=\{\{[^{}]*?)(\$?)\.Label(?=\s+["`$(])/g;

/** Parses a template for rendering. Throws UsageError when it is malformed. */
export function parseTemplate(
  template: string,
  functions: TemplateFunctions = templateFunctions,
): (value: unknown) => string {
  const nodes = readNodes(
    template
      .replaceAll('\\t', '\t')
      .replaceAll('\\n', '\n')
      .replace(labelCall, (_call, root: string) => `Label ${root || '.'}`),
  );
  return (value) => fillTemplate(nodes, value, dialectOf(functions));
}

function readNodes(source: string): readonly Node[] {
  try {
    return parseSyntax(source);
  } catch (error) {
    throw new UsageError(`--format: ${messageOf(error)}`);
  }
}

function invalid(pipe: Pipe, reason: string): UsageError {
  return new UsageError(`--format: expanding template {{${pipe.text}}} failed: ${reason}`);
}

function dialectOf(functions: TemplateFunctions): Dialect<unknown> {
  return {
    isTrue,
    show: goText,
    follow,
    nil: () => undefined,
    unknownVariable: (name, pipe) => invalid(pipe, `undefined variable "${name}"`),
    entries(value) {
      if (Array.isArray(value)) return [...value.entries()];
      return typeof value === 'object' && value !== null ? sortedEntries(value) : [];
    },
    call(name, args, pipe) {
      if (!Object.hasOwn(functions, name)) throw invalid(pipe, `function "${name}" not defined`);
      return functions[name]!(...args);
    },
  };
}

function follow(value: unknown, path: readonly string[]): unknown {
  let current = value;
  for (const key of path) {
    if (typeof current !== 'object' || current === null) return undefined;
    if (current instanceof GoStruct) current = current.get(key);
    else if (current instanceof ListRow) current = current.fields[key];
    else current = Object.hasOwn(current, key) ? (current as Record<string, unknown>)[key] : undefined;
  }
  return current;
}
