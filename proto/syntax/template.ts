/**
 * Expands the templates in Swarm specs (template-syntax.ts): {{.Service.Name}}, {{index .Service.Labels "x"}}, {{if eq .Task.Slot
 * "1"}}…{{end}}, {{range $key, $value := .Service.Labels}}…{{end}}, {{env "X"}}, {{secret "x"}}. Pure. Unknown actions are
 * rejected and never left in the text, because a container would then start with `{{…}}` in its environment. Unlike in Go,
 * printing a whole map, such as all labels, is an error, because no program could parse the output.
 */
import { type Dialect, fillTemplate } from './template-filling.ts';
import { actionError, type Pipe, parseTemplate } from './template-syntax.ts';

/** The values for templates. A template reaches nested values with dots. */
export interface TemplateValues {
  readonly [name: string]: string | TemplateValues;
}

/** A placeholder for labels that are not known yet. It behaves as if it contained every name. */
export const anyLabels: TemplateValues = {};

/**
 * Returns the values that SwarmKit offers to a service's templates, with examples in place of the task's values. This allows
 * checking a template before a task exists. The agent uses the real values.
 */
export function exampleValues(service: { Name: string; Labels: TemplateValues }): TemplateValues {
  return {
    Service: { ID: 'service-id', ...service },
    Node: { ID: 'node-id', Hostname: 'hostname', Platform: { Architecture: 'x86_64', OS: 'linux' } },
    Task: { ID: 'task-id', Name: `${service.Name}.1.task-id`, Slot: '1' },
  };
}

/** Template functions that take one string argument, such as env. */
export type TemplateFunctions = Readonly<Record<string, (argument: string) => string>>;

type Value = string | number | boolean | TemplateValues;

/** Limits of an expansion, because a template with nested loops would block the event loop. */
const maxSteps = 300_000;
const maxCharacters = 4 * 1024 * 1024;
/** An argument of this length costs one more step. Otherwise a few calls that double a text would fill the memory. */
const charactersPerStep = 200;

/** Expands `text`. Throws `invalid-argument` that names the action that failed. */
export function expand(text: string, values: TemplateValues, functions: TemplateFunctions = {}): string {
  if (!text.includes('{{')) return text;
  return fillTemplate(parseTemplate(text), values, dialectOf(functions));
}

/**
 * Throws any error that `expand` could throw for some task, regardless of its node, slot or labels. To find these errors, it tries both branches of each
 * condition, and the body of a range even without elements. It adds its steps to `work`.
 */
export function checkTemplate(
  text: string,
  values: TemplateValues,
  functions: TemplateFunctions = {},
  work = { steps: 0 },
): void {
  if (text.includes('{{'))
    fillTemplate(parseTemplate(text), values, { ...dialectOf(functions, work), triesAll: true });
}

function dialectOf(functions: TemplateFunctions, work = { steps: 0 }): Dialect<Value> {
  const lastStep = work.steps + maxSteps;
  const spend = (steps: number, action: string) => {
    work.steps += steps;
    if (work.steps > lastStep) throw actionError(action, `it takes more than ${maxSteps} steps`);
  };
  return {
    isTrue,
    show,
    follow(from, path, pipe, isTrial) {
      spend(1, pipe.text);
      return follow(from, path, pipe, isTrial);
    },
    nil(pipe) {
      throw actionError(pipe.text, 'nil is not supported');
    },
    unknownVariable: (name, pipe) => actionError(pipe.text, `there is no variable ${name}`),
    entries(value, pipe) {
      if (typeof value !== 'object') throw actionError(pipe.text, 'range cannot iterate over a single value');
      return entriesOf(value);
    },
    call(name, args, pipe) {
      // join repeats one argument between all others.
      const longest = args.reduce<number>(
        (most, one) => Math.max(most, typeof one === 'string' ? one.length : 0),
        0,
      );
      spend(args.length * (1 + Math.floor(longest / charactersPerStep)), pipe.text);
      if (Object.hasOwn(functions, name)) {
        if (args.length !== 1) throw actionError(pipe.text, `${name} takes one argument`);
        return functions[name]!(show(args[0]!, pipe));
      }
      if (!Object.hasOwn(builtIns, name))
        throw actionError(pipe.text, `"${name}" is not valid here: there is no such function`);
      return builtIns[name]!(args, (reason) => actionError(pipe.text, `${name}: ${reason}`));
    },
    checkLimits(node, characters) {
      spend(1, node.kind === 'text' ? '…' : node.pipe.text);
      if (characters > maxCharacters)
        throw actionError('…', `it produces more than ${maxCharacters} characters`);
    },
  };
}

function follow(from: Value, path: readonly string[], { text }: Pipe, isTrial: boolean): Value {
  let found = from;
  for (const [index, name] of path.entries()) {
    if (found === anyLabels) return '';
    if (typeof found !== 'object' || !Object.hasOwn(found, name)) {
      // It is not known yet whether a task has this label.
      if (isTrial && path[index - 1] === 'Labels') return '';
      throw actionError(text, `there is no .${path.join('.')}`);
    }
    found = found[name]!;
  }
  return found;
}

const knownEntries = new WeakMap<TemplateValues, [string, Value][]>();

/** The entries are sorted once, because a loop may ask for those of thousands of labels in every step. */
function entriesOf(map: TemplateValues): [string, Value][] {
  if (!knownEntries.has(map))
    knownEntries.set(
      map,
      Object.entries(map).sort(([a], [b]) => (a < b ? -1 : 1)),
    );
  return knownEntries.get(map)!;
}

function isTrue(value: Value): boolean {
  return typeof value === 'object' ? entriesOf(value).length > 0 : Boolean(value);
}

function show(value: Value, pipe: Pipe): string {
  if (typeof value !== 'object') return String(value);
  throw actionError(pipe.text, 'it names a map or list, not a single value');
}

// ---------------------------------------------------------------- functions

type BuiltIn = (args: readonly Value[], fault: (reason: string) => Error) => Value;

/** Go's functions, and SwarmKit's join. */
const builtIns: Readonly<Record<string, BuiltIn>> = {
  index([from, ...keys], fault) {
    let found: Value = from ?? '';
    if (keys.length === 0) throw fault('it takes a map or list and a key');
    for (const key of keys) {
      if (typeof found !== 'object') throw fault('its first argument is not a map or list');
      found = Object.hasOwn(found, String(key)) ? found[String(key)]! : '';
    }
    return found;
  },
  len: ([value, ...more], fault) => {
    if (value === undefined || more.length > 0 || typeof value === 'number' || typeof value === 'boolean')
      throw fault('it takes a string, map or list');
    return typeof value === 'string' ? Buffer.byteLength(value) : entriesOf(value).length;
  },
  eq: ([first, ...others], fault) => {
    if (first === undefined || others.length === 0) throw fault('it takes two values or more');
    return others.map((other) => compare(first, other, fault) === 0).includes(true);
  },
  ne: (args, fault) => compareTwo(args, fault) !== 0,
  lt: (args, fault) => compareTwo(args, fault) < 0,
  le: (args, fault) => compareTwo(args, fault) <= 0,
  gt: (args, fault) => compareTwo(args, fault) > 0,
  ge: (args, fault) => compareTwo(args, fault) >= 0,
  not: ([value, ...more], fault) => {
    if (value === undefined || more.length > 0) throw fault('it takes one value');
    return !isTrue(value);
  },
  and: (args, fault) => args.find((value) => !isTrue(value)) ?? last(args, fault),
  or: (args, fault) => args.find(isTrue) ?? last(args, fault),
  print: (args, fault) => args.map((value) => textOf(value, fault)).join(''),
  println: (args, fault) => `${args.map((value) => textOf(value, fault)).join(' ')}\n`,
  printf: ([pattern, ...args], fault) => printf(textOf(pattern ?? '', fault), args, fault),
  join: ([separator, ...parts], fault) =>
    parts.map((part) => textOf(part, fault)).join(textOf(separator ?? '', fault)),
};

function last(args: readonly Value[], fault: (reason: string) => Error): Value {
  const value = args.at(-1);
  if (value === undefined) throw fault('it takes one value or more');
  return value;
}

function textOf(value: Value, fault: (reason: string) => Error): string {
  if (typeof value !== 'object') return String(value);
  throw fault('it takes single values, not a map or list');
}

function compareTwo(args: readonly Value[], fault: (reason: string) => Error): number {
  const [one, other, ...more] = args;
  if (one === undefined || other === undefined || more.length > 0) throw fault('it takes two values');
  return compare(one, other, fault);
}

/** As in Go, values of different types can't be compared. A slot is a string, such as "1". */
function compare(one: Value, other: Value, fault: (reason: string) => Error): number {
  if (typeof one === 'object' || typeof one !== typeof other)
    throw fault(`${typeof one} and ${typeof other} can't be compared`);
  if (one === other) return 0;
  return one < other ? -1 : 1;
}

function printf(pattern: string, args: readonly Value[], fault: (reason: string) => Error): string {
  let next = 0;
  const made = pattern.replace(/%(-?)(0?)(\d{0,3})([a-zA-Z%])/g, (_, left, zero, width, verb: string) => {
    if (verb === '%') return '%';
    const value = args[next++];
    if (value === undefined) throw fault(`%${verb} has no argument`);
    if (!['s', 'v', 'q', 'd', 't'].includes(verb)) throw fault(`%${verb} is not supported`);
    if (verb === 'd' && typeof value !== 'number') throw fault('%d takes a number');
    const text = verb === 'q' ? JSON.stringify(textOf(value, fault)) : textOf(value, fault);
    if (left) return text.padEnd(Number(width));
    return text.padStart(Number(width), zero ? '0' : ' ');
  });
  if (next < args.length) throw fault('it has more arguments than format verbs');
  return made;
}
