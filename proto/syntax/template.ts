/**
 * Expands the templates of Swarm's users (template-syntax.ts): {{.Service.Name}}, {{index .Service.Labels
 * "x"}}, {{if eq .Task.Slot "1"}}…{{end}}, {{range $key, $value := .Service.Labels}}…{{end}}, {{env "X"}},
 * {{secret "x"}}. Pure. Unknown actions are rejected and never left in the text, because a container would
 * then start with `{{…}}` in its environment. Where Go prints a whole group, such as all labels at once, this
 * is an error: no program could parse it.
 */
import { assertNever } from '../runtime/errors.ts';
import {
  actionError,
  type Command,
  type Node,
  type Operand,
  type Pipe,
  parseTemplate,
} from './template-syntax.ts';

/** The values for templates; nested ones are separated by dots. */
export interface TemplateValues {
  readonly [name: string]: string | TemplateValues;
}

/** Replaces labels that are not known yet: it contains every name. */
export const anyLabels: TemplateValues = {};

/**
 * The values that templates of a service's tasks can use (SwarmKit's), with examples for those of a task, to
 * check a template before there is one. The agent uses the real values.
 */
export function exampleValues(service: { Name: string; Labels: TemplateValues }): TemplateValues {
  return {
    Service: { ID: 'service-id', ...service },
    Node: { ID: 'node-id', Hostname: 'hostname', Platform: { Architecture: 'x86_64', OS: 'linux' } },
    Task: { ID: 'task-id', Name: `${service.Name}.1.task-id`, Slot: '1' },
  };
}

/** Functions of one text argument, e.g. env. */
export type TemplateFunctions = Readonly<Record<string, (argument: string) => string>>;

type Value = string | number | boolean | TemplateValues;

/** Limits of an expansion, because a template with nested loops would block the event loop. */
const maxSteps = 100_000;
const maxCharacters = 4 * 1024 * 1024;

/** Expands `text`. Throws `invalid-argument` that names the action that failed. */
export function expand(text: string, values: TemplateValues, functions: TemplateFunctions = {}): string {
  if (!text.includes('{{')) return text;
  return new Filling(functions, false).fill(parseTemplate(text), scopeOf(values));
}

/**
 * Throws what `expand` would throw for any task, whatever its node, slot or labels: it tries both branches of
 * each condition, and the body of a range even without elements.
 */
export function checkTemplate(text: string, values: TemplateValues, functions: TemplateFunctions = {}): void {
  if (text.includes('{{')) new Filling(functions, true).fill(parseTemplate(text), scopeOf(values));
}

interface Scope {
  readonly dot: Value;
  readonly variables: ReadonlyMap<string, Value>;
  /** Whether a branch is only being tried: then missing labels are no error. */
  readonly isTrial: boolean;
}

function scopeOf(values: TemplateValues): Scope {
  return { dot: values, variables: new Map([['$', values]]), isTrial: false };
}

function bound(scope: Scope, names: readonly string[], values: readonly Value[]): Scope {
  const variables = new Map(scope.variables);
  for (const [index, name] of names.entries()) variables.set(name, values[index] ?? '');
  return { ...scope, variables };
}

class Filling {
  readonly #functions: TemplateFunctions;
  readonly #triesAll: boolean;
  #steps = 0;
  #characters = 0;

  constructor(functions: TemplateFunctions, triesAll: boolean) {
    this.#functions = functions;
    this.#triesAll = triesAll;
  }

  fill(nodes: readonly Node[], outer: Scope): string {
    let text = '';
    let scope = outer;
    for (const node of nodes) {
      this.#step(node);
      switch (node.kind) {
        case 'text':
          text += node.text;
          break;
        case 'show':
          text += shown(node.pipe, this.#evaluate(node.pipe, scope));
          break;
        case 'set':
          scope = bound(scope, [node.name], [this.#evaluate(node.pipe, scope)]);
          break;
        case 'range':
          text += this.#range(node, scope);
          break;
        case 'if':
        case 'with':
          text += this.#condition(node, scope);
          break;
        default:
          assertNever(node);
      }
      this.#grow(text.length);
    }
    return text;
  }

  #step(node: Node): void {
    this.#steps += 1;
    if (this.#steps > maxSteps)
      throw actionError(node.kind === 'text' ? '…' : node.pipe.text, `it takes more than ${maxSteps} steps`);
  }

  #grow(length: number): void {
    this.#characters = Math.max(this.#characters, length);
    if (this.#characters > maxCharacters)
      throw actionError('…', `it produces more than ${maxCharacters} characters`);
  }

  #condition(node: Extract<Node, { names: readonly string[] }>, scope: Scope): string {
    const value = this.#evaluate(node.pipe, scope);
    const inside = bound(scope, node.names, [value]);
    const within = { ...inside, dot: node.kind === 'with' ? value : scope.dot };
    const isTaken = isTrue(value);
    if (this.#triesAll) {
      const trial = { isTrial: true };
      if (isTaken) this.fill(node.otherwise, { ...scope, ...trial });
      // For another task the value would be a text, like all results of templates.
      else this.fill(node.body, { ...within, ...trial });
    }
    return isTaken ? this.fill(node.body, within) : this.fill(node.otherwise, scope);
  }

  #range(node: Extract<Node, { names: readonly string[] }>, scope: Scope): string {
    const value = this.#evaluate(node.pipe, scope);
    if (typeof value !== 'object')
      throw actionError(node.pipe.text, 'range cannot iterate over a single value');
    const entries = Object.entries(value).sort(([one], [other]) => (one < other ? -1 : 1));
    const round = ([key, item]: readonly [string, Value], within: Scope): string => {
      const values = node.names.length > 1 ? [key, item] : [item];
      return this.fill(node.body, { ...bound(within, node.names, values), dot: item });
    };
    if (this.#triesAll && entries.length === 0) round(['', ''], { ...scope, isTrial: true });
    if (entries.length === 0) return this.fill(node.otherwise, scope);
    return entries.map((entry) => round(entry, scope)).join('');
  }

  #evaluate(pipe: Pipe, scope: Scope): Value {
    this.#steps += 1;
    let piped: readonly Value[] = [];
    for (const command of pipe.commands) piped = [this.#command(command, piped, pipe, scope)];
    return piped[0]!;
  }

  #command(command: Command, piped: readonly Value[], pipe: Pipe, scope: Scope): Value {
    if (command.kind === 'value') return this.#operand(command.operand, pipe, scope);
    const args = [...command.args.map((operand) => this.#operand(operand, pipe, scope)), ...piped];
    const own = Object.hasOwn(this.#functions, command.name) ? this.#functions[command.name] : undefined;
    if (own !== undefined) {
      if (args.length !== 1) throw actionError(pipe.text, `${command.name} takes one argument`);
      return own(shown(pipe, args[0]!));
    }
    const builtIn = Object.hasOwn(builtIns, command.name) ? builtIns[command.name] : undefined;
    if (builtIn === undefined)
      throw actionError(pipe.text, `"${command.name}" is not valid here: there is no such function`);
    return builtIn(args, (reason) => actionError(pipe.text, `${command.name}: ${reason}`));
  }

  #operand(operand: Operand, pipe: Pipe, scope: Scope): Value {
    switch (operand.kind) {
      case 'nil':
        throw actionError(pipe.text, 'nil is not supported');
      case 'literal':
        return operand.value;
      case 'dot':
        return follow(scope.dot, operand.path, pipe, scope);
      case 'variable': {
        const value = scope.variables.get(operand.name);
        if (value === undefined) throw actionError(pipe.text, `there is no variable ${operand.name}`);
        return follow(value, operand.path, pipe, scope);
      }
      case 'pipe':
        return follow(this.#evaluate(operand.pipe, scope), operand.path, pipe, scope);
      default:
        return assertNever(operand);
    }
  }
}

function follow(from: Value, path: readonly string[], { text }: Pipe, { isTrial }: Scope): Value {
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

function isTrue(value: Value): boolean {
  return typeof value === 'object' ? Object.keys(value).length > 0 : Boolean(value);
}

function shown(pipe: Pipe, value: Value): string {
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
    return typeof value === 'string' ? Buffer.byteLength(value) : Object.keys(value).length;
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

/** As in Go, values of different types can't be compared: a slot is a text, "1". */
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
