/**
 * Parses Swarm templates, which have the syntax of Go's text/template: actions in {{ }} with trim markers, fields, variables, pipes, parentheses,
 * functions, if, with, range, else and end. Pure. In: text. Out: a tree, or an error that names the action. Go's other keywords (define, template,
 * block, break, continue) are rejected by name.
 */
import { ShoalError } from '../runtime/errors.ts';

/** A value in an action. `path` lists the dot-separated field names that follow the value. */
export type Operand =
  | { readonly kind: 'nil' }
  | { readonly kind: 'literal'; readonly value: string | number | boolean }
  | { readonly kind: 'dot'; readonly path: readonly string[] }
  | { readonly kind: 'variable'; readonly name: string; readonly path: readonly string[] }
  | { readonly kind: 'pipe'; readonly pipe: Pipe; readonly path: readonly string[] };

/**
 * One part of a pipe: a value, or a function with its arguments; the previous part's result is added as the
 * last argument.
 */
export type Command =
  | { readonly kind: 'value'; readonly operand: Operand }
  | { readonly kind: 'call'; readonly name: string; readonly args: readonly Operand[] };

export interface Pipe {
  /** The source text, for error messages. */
  readonly text: string;
  readonly commands: readonly Command[];
}

export type Node =
  | { readonly kind: 'text'; readonly text: string }
  | { readonly kind: 'show'; readonly pipe: Pipe }
  | { readonly kind: 'set'; readonly name: string; readonly pipe: Pipe }
  | {
      readonly kind: 'if' | 'with' | 'range';
      /** The variables that the action declares for its body. */
      readonly names: readonly string[];
      readonly pipe: Pipe;
      readonly body: readonly Node[];
      readonly otherwise: readonly Node[];
    };

type Token =
  { readonly kind: 'text'; readonly text: string } | { readonly kind: 'action'; readonly text: string };

const maxDepth = 50;

/** Parses a template. Throws 'invalid-argument' that names the invalid action. */
export function parseTemplate(source: string): readonly Node[] {
  const reader = new Reader(tokenize(source));
  const nodes = reader.nodes(0);
  const rest = reader.next();
  if (rest !== undefined) throw actionError(rest.text, 'there is no open block to end');
  return nodes;
}

export function actionError(action: string, reason: string): ShoalError {
  return new ShoalError('invalid-argument', `expanding template {{${action}}} failed: ${reason}`);
}

// ---------------------------------------------------------------- actions and text

/** Matches an action of comments, any other action, or the start of one that is not closed. A text can match in only one way, so nothing backtracks. */
const actionForm =
  /\{\{(?:(-?(?:\s*\/\*(?:[^*]|\*(?!\/))*\*\/)+\s*-?|(?!-?\s*\/\*)(?:"(?:\\.|[^"\\])*"|`[^`]*`|[^}"`]|\}(?!\}))*?)\}\})?/g;

function tokenize(source: string): Token[] {
  const tokens: Token[] = [];
  let end = 0;
  let trims = false;
  const addText = (text: string): void => {
    const kept = trims ? text.trimStart() : text;
    if (kept !== '') tokens.push({ kind: 'text', text: kept });
  };
  for (const match of source.matchAll(actionForm)) {
    let body = match[1];
    if (body === undefined) throw actionError(source.slice(match.index + 2), 'it is not closed');
    let before = source.slice(end, match.index);
    if (/^-\s/.test(body)) {
      before = before.trimEnd();
      body = body.slice(1);
    }
    addText(before);
    trims = /\s-$/.test(body);
    if (trims) body = body.slice(0, -1);
    body = body.trim();
    if (!/^\/\*[\s\S]*\*\/$/.test(body)) tokens.push({ kind: 'action', text: body });
    end = match.index + match[0].length;
  }
  addText(source.slice(end));
  return tokens;
}

class Reader {
  readonly #tokens: readonly Token[];
  #at = 0;

  constructor(tokens: readonly Token[]) {
    this.#tokens = tokens;
  }

  next(): Token | undefined {
    return this.#tokens[this.#at];
  }

  /** Parses up to an `else` or `end`, which the caller handles, or to the end of the text. */
  nodes(depth: number): readonly Node[] {
    const nodes: Node[] = [];
    for (let token = this.next(); token !== undefined; token = this.next()) {
      if (token.kind === 'action' && /^(?:end|else\b[\s\S]*)$/.test(token.text)) break;
      this.#at += 1;
      nodes.push(token.kind === 'text' ? token : this.#action(token.text, depth));
    }
    return nodes;
  }

  #action(text: string, depth: number): Node {
    const [, word, rest = ''] = /^([a-z]+)\b\s*([\s\S]*)$/.exec(text) ?? [];
    if (word === 'if' || word === 'with' || word === 'range') return this.#block(word, text, rest, depth + 1);
    if (word !== undefined && ['define', 'template', 'block', 'break', 'continue'].includes(word))
      throw actionError(text, `"${word}" is not supported`);
    const { names, pipe } = readAssignment(text);
    if (names.length === 0) return { kind: 'show', pipe };
    if (names.length > 1) throw actionError(text, 'two variables can only be set by range');
    return { kind: 'set', name: names[0]!, pipe };
  }

  #block(kind: 'if' | 'with' | 'range', text: string, head: string, depth: number): Node {
    if (depth > maxDepth) throw actionError(text, `it is nested more than ${maxDepth} levels deep`);
    const { names, pipe } = readAssignment(head, text);
    if (names.length > 1 && kind !== 'range')
      throw actionError(text, 'two variables can only be set by range');
    const body = this.nodes(depth);
    const closing = this.next();
    if (closing === undefined) throw actionError(text, 'it has no {{end}}');
    this.#at += 1;
    if (closing.text === 'end') return { kind, names, pipe, body, otherwise: [] };
    const [, chained, rest = ''] = /^else\s+(if|with)\b\s*([\s\S]*)$/.exec(closing.text) ?? [];
    if (chained !== undefined) {
      // An `else if` uses the same `end` as its `if`.
      const next = this.#block(chained as 'if' | 'with', closing.text, rest, depth + 1);
      return { kind, names, pipe, body, otherwise: [next] };
    }
    if (closing.text !== 'else') throw actionError(closing.text, 'else can only be followed by if or with');
    const otherwise = this.nodes(depth);
    if (this.next()?.text !== 'end') throw actionError(text, 'it has no {{end}}');
    this.#at += 1;
    return { kind, names, pipe, body, otherwise };
  }
}

// ---------------------------------------------------------------- pipes

function readAssignment(text: string, whole = text): { names: string[]; pipe: Pipe } {
  const match = /^(\$\w*)(?:\s*,\s*(\$\w+))?\s*:?=\s*([\s\S]*)$/.exec(text);
  const names = match ? [match[1]!, ...(match[2] === undefined ? [] : [match[2]])] : [];
  return { names, pipe: readPipe(match?.[3] ?? text, whole) };
}

const wordForm = /"(?:\\.|[^"\\])*"|`[^`]*`|\(|\)|\||,|[^\s()|,"`]+/g;

function readPipe(text: string, whole: string): Pipe {
  const words: string[] = text.match(wordForm) ?? [];
  let at = 0;
  const nextPipe = (): Pipe => {
    const commands: Command[] = [];
    for (; ; at += 1) {
      const command = nextCommand();
      if (command.kind === 'value' && commands.length > 0)
        throw actionError(whole, 'a value can only be piped into a function');
      commands.push(command);
      if (words[at] !== '|') return { text: whole, commands };
    }
  };
  const nextCommand = (): Command => {
    const first = words[at];
    if (first === undefined || first === '|' || first === ')') throw actionError(whole, 'it is empty');
    const isCall = /^[a-zA-Z]\w*$/.test(first) && !['true', 'false', 'nil'].includes(first);
    if (isCall) at += 1;
    const args: Operand[] = [];
    while (at < words.length && words[at] !== '|' && words[at] !== ')') args.push(nextOperand());
    if (isCall) return { kind: 'call', name: first, args };
    if (args.length > 1) throw actionError(whole, `"${first}" is not a function, so it takes no arguments`);
    return { kind: 'value', operand: args[0]! };
  };
  const nextOperand = (): Operand => {
    const word = words[at++]!;
    if (word !== '(') return operandOf(word, whole);
    const pipe = nextPipe();
    if (words[at++] !== ')') throw actionError(whole, 'a ( has no )');
    const path = /^\.\w/.test(words[at] ?? '') ? words[at++]!.split('.').slice(1) : [];
    return { kind: 'pipe', pipe, path };
  };
  const pipe = nextPipe();
  if (at < words.length) throw actionError(whole, `"${words[at]}" is not valid here`);
  return pipe;
}

/** Go allows no hyphens in names, but labels have them, and `--format` has always accepted them. */
const pathForm = /^(?:\.|(?:\.\w[\w-]*)+)$/;

function operandOf(word: string, whole: string): Operand {
  if (word.startsWith('"') || word.startsWith('`')) return { kind: 'literal', value: unquote(word) };
  if (word === 'nil') return { kind: 'nil' };
  if (word === 'true' || word === 'false') return { kind: 'literal', value: word === 'true' };
  if (/^-?\d{1,15}(?:\.\d{1,9})?$/.test(word)) return { kind: 'literal', value: Number(word) };
  if (pathForm.test(word)) return { kind: 'dot', path: word === '.' ? [] : word.split('.').slice(1) };
  const [, name, path] = /^(\$\w*)((?:\.\w[\w-]*)*)$/.exec(word) ?? [];
  if (name !== undefined) return { kind: 'variable', name, path: path!.split('.').slice(1) };
  if (/^[a-zA-Z]\w*$/.test(word))
    throw actionError(whole, `a function call used as an argument needs parentheses: (${word} …)`);
  throw actionError(whole, `"${word}" is not valid here`);
}

const escapes: Readonly<Record<string, string>> = { n: '\n', t: '\t', r: '\r' };

function unquote(word: string): string {
  if (word.startsWith('`')) return word.slice(1, -1);
  return word
    .slice(1, -1)
    .replace(/\\(?:u([\da-fA-F]{4})|(.))/g, (_, code: string | undefined, character: string) =>
      code === undefined ? (escapes[character] ?? character) : String.fromCharCode(Number.parseInt(code, 16)),
    );
}
