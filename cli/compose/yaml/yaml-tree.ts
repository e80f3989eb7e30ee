/** Parses a compose file into a tree with the file and line of every value, for error messages. */
import {
  type Alias,
  Composer,
  type Document,
  isAlias,
  isMap,
  isScalar,
  isSeq,
  Lexer,
  LineCounter,
  type Node,
  Parser,
  type Scalar as ScalarNode,
  type YAMLMap,
  type YAMLSeq,
} from 'yaml';
import { interpolate, type Variables } from '../interpolate.ts';
import { readPlainScalar, type Scalar } from './plain-scalar.ts';

export interface Place {
  readonly file: string;
  /** The line number, from 1. */
  readonly line: number;
}

/** The placeholder position for values that another program has read from the user's files. */
export const nowhere: Place = { file: '', line: 0 };

export type Tree =
  | { readonly kind: 'map'; readonly at: Place; readonly entries: ReadonlyMap<string, Entry> }
  | { readonly kind: 'list'; readonly at: Place; readonly items: readonly Tree[] }
  | { readonly kind: 'scalar'; readonly at: Place; readonly value: Scalar };

/** A key's value and the key's position. */
export interface Entry {
  readonly at: Place;
  readonly value: Tree;
}

export type MapTree = Extract<Tree, { kind: 'map' }>;
export type ListTree = Extract<Tree, { kind: 'list' }>;

/** The keys and indexes that lead to a value, such as `services`, `web`, `ports`, 0. */
export type Path = readonly (string | number)[];

/** Reported problems with their positions, as `file:line: path: message`. */
export class Problems {
  readonly errors = new Set<string>();
  readonly warnings = new Set<string>();

  error(place: Place, path: Path, message: string): void {
    this.errors.add(located(place, path, message));
  }

  warn(place: Place, path: Path, message: string): void {
    this.warnings.add(located(place, path, message));
  }
}

/** Puts a position before a message, such as `compose.yml:7: services.web.ports[0]`. */
export function located(place: Place, path: Path, message = ''): string {
  const section = path
    .map((part, index) => (typeof part === 'number' ? `[${part}]` : index === 0 ? part : `.${part}`))
    .join('');
  return [place === nowhere ? '' : `${place.file}:${place.line}`, section, message]
    .filter(Boolean)
    .join(': ');
}

/** Later syntax errors are mostly consequences of the first ones. */
const maximumSyntaxErrors = 5;

/** No compose file is nested this deeply. */
const maximumDepth = 64;
const tooDeep = `lists and maps are nested more than ${maximumDepth} levels deep: use fewer levels`;
/** The nesting limit for the YAML parser, which is recursive and would overflow the stack. */
const maximumParsedDepth = 4 * maximumDepth;

/** This limit is generous: the compiled stack must fit into one request to the managers' API, whose limit is lower. */
const maximumBytes = 8 * 2 ** 20;
const tooLarge = 'is larger than 8 MiB: keep long values in separate files (env_file, configs, secrets)';

/** No real compose file has this many nodes. The limit stops nested aliases from expanding exponentially. */
const maximumNodes = 200_000;

/** Parses YAML and substitutes variables. If the text is invalid, reports the errors and returns undefined. */
export function readTree(
  file: string,
  content: string,
  environment: Variables,
  problems: Problems,
): Tree | undefined {
  if (content.length > maximumBytes) {
    problems.error({ file, line: 1 }, [], tooLarge);
    return undefined;
  }
  const lines = new LineCounter();
  // The parser doesn't treat a lone carriage return as a line break.
  const text = content.replace(/\r(?!\n)/g, '\n');
  const parsed = parseYaml(text, lines);
  const errors = parsed.errors.map(({ at, message }) => ({ line: lines.linePos(at).line, message }));
  const errorLines = errors.map(({ line }) => line);
  const cause = errors.length > 0 ? textFaultOf(text, errorLines) : undefined;
  for (const { line, message } of cause ? [cause] : errors.slice(0, maximumSyntaxErrors)) {
    problems.error({ file, line }, [], message);
  }
  if (!parsed.document) return undefined;
  return new TreeReader(file, lines, environment, problems).read(parsed.document);
}

interface Parsed {
  /** The parsed document, or undefined when there are errors. */
  readonly document?: Document.Parsed;
  readonly errors: readonly { readonly at: number; readonly message: string }[];
}

/** Parses `content` as a single document. TreeReader detects duplicate keys, because the parser's own check takes quadratic time. */
function parseYaml(content: string, lines: LineCounter): Parsed {
  const parser = new Parser(lines.addNewLine);
  let isTooDeep = false;
  function* tokens() {
    lines.addNewLine(0);
    for (const lexeme of new Lexer().lex(content)) {
      yield* parser.next(lexeme);
      isTooDeep = parser.stack.length > maximumParsedDepth;
      if (isTooDeep) return;
    }
    yield* parser.end();
  }
  const composer = new Composer({ uniqueKeys: false });
  const [document, next] = composer.compose(tokens(), true, content.length);
  if (isTooDeep) return { errors: [{ at: parser.offset, message: tooDeep }] };
  const errors = (document?.errors ?? []).map(({ pos, message }) => ({ at: pos[0], message }));
  if (next)
    errors.push({
      at: next.range[0],
      message: 'only one document is allowed: remove the second one and its ---',
    });
  return document && errors.length === 0 ? { document: document as Document.Parsed, errors } : { errors };
}

class TreeReader {
  readonly #file: string;
  readonly #lines: LineCounter;
  readonly #environment: Variables;
  readonly #problems: Problems;
  readonly #anchors = new Map<string, Node>();
  /** The maps and lists that are being read. */
  readonly #open = new Set<Node>();
  #nodes = 0;

  constructor(file: string, lines: LineCounter, environment: Variables, problems: Problems) {
    this.#file = file;
    this.#lines = lines;
    this.#environment = environment;
    this.#problems = problems;
  }

  read(document: Document.Parsed): Tree | undefined {
    const top = { file: this.#file, line: 1 };
    const tree = this.#treeOf(document.contents, top, []);
    if (this.#nodes <= maximumNodes) return tree;
    this.#problems.error(
      top,
      [],
      `the file has more than ${maximumNodes} values once its aliases are expanded: split it into several stacks`,
    );
    return undefined;
  }

  #placeOf(node: Node | null, otherwise: Place): Place {
    const start = node?.range?.[0];
    return start === undefined ? otherwise : { file: this.#file, line: this.#lines.linePos(start).line };
  }

  #treeOf(node: unknown, outer: Place, path: Path): Tree {
    this.#nodes += 1;
    if (this.#nodes > maximumNodes) return { kind: 'scalar', at: outer, value: null };
    if (isAlias(node)) return this.#aliasOf(node, outer, path);
    if (!isMap(node) && !isSeq(node)) return this.#leafOf(node, outer, path);
    if (path.length > maximumDepth) {
      this.#problems.error(this.#placeOf(node, outer), path.slice(0, 3), tooDeep);
      return { kind: 'scalar', at: outer, value: null };
    }
    if (node.anchor) this.#anchors.set(node.anchor, node);
    this.#open.add(node);
    const tree = isMap(node) ? this.#mapOf(node, outer, path) : this.#listOf(node, outer, path);
    this.#open.delete(node);
    return tree;
  }

  /** Resolves an alias to the latest anchor with that name. An alias can't refer to a value that contains the alias. */
  #aliasOf(alias: Alias, outer: Place, path: Path): Tree {
    const target = this.#anchors.get(alias.source);
    const at = this.#placeOf(alias, outer);
    if (target && !this.#open.has(target)) return this.#treeOf(target, at, path);
    this.#problems.error(
      at,
      path,
      `the alias *${alias.source} ${target ? 'contains itself' : 'refers to an undefined anchor'}`,
    );
    return { kind: 'scalar', at, value: null };
  }

  #listOf(list: YAMLSeq, outer: Place, path: Path): Tree {
    const at = this.#placeOf(list, outer);
    const items = list.items.map((item, index) => this.#treeOf(item, at, [...path, index]));
    return { kind: 'list', at, items };
  }

  #leafOf(node: unknown, outer: Place, path: Path): Tree {
    if (!isScalar(node)) return { kind: 'scalar', at: outer, value: null };
    if (node.anchor) this.#anchors.set(node.anchor, node);
    const at = this.#placeOf(node, outer);
    const isBelowKey = node.type === 'PLAIN' && typeof path.at(-1) === 'string' && at.line > outer.line;
    const fault = isBelowKey ? keyFaultOf(node.source ?? '') : undefined;
    if (fault) this.#problems.error(at, [], fault);
    return { kind: 'scalar', at, value: this.#scalarOf(node, at, path) };
  }

  #mapOf(map: YAMLMap, outer: Place, path: Path): MapTree {
    const at = this.#placeOf(map, outer);
    const entries = new Map<string, Entry>();
    const merged: MapTree[] = [];
    const keys = new Set<unknown>();
    for (const pair of map.items) {
      const key = isScalar(pair.key) ? pair.key : undefined;
      const name = String(key?.value ?? '');
      const place = this.#placeOf(key ?? null, at);
      if (key && keys.has(key.value)) this.#problems.error(place, [...path, name], 'duplicate key');
      keys.add(key?.value);
      if (name === '<<') merged.push(...this.#mergedMaps(pair.value, place, path));
      else entries.set(name, { at: place, value: this.#treeOf(pair.value, place, [...path, name]) });
    }
    for (const other of merged) {
      for (const [name, entry] of other.entries) if (!entries.has(name)) entries.set(name, entry);
    }
    return { kind: 'map', at, entries };
  }

  /** Returns the maps that the merge key `<<` refers to. Earlier maps take priority. */
  #mergedMaps(value: unknown, place: Place, path: Path): MapTree[] {
    const tree = this.#treeOf(value, place, path);
    const trees = tree.kind === 'list' ? tree.items : [tree];
    return trees.flatMap((one) => {
      if (one.kind === 'map') return [one];
      this.#problems.error(place, [...path, '<<'], 'must name a map, or a list of maps');
      return [];
    });
  }

  #scalarOf(node: ScalarNode, at: Place, path: Path): Scalar {
    const { value, source = '' } = node;
    const isPlain = node.type === 'PLAIN' && node.tag === undefined;
    const isBinary = node.tag === 'tag:yaml.org,2002:binary';
    if (isBinary) return Buffer.from(source, 'base64').toString();
    const isNumber = node.tag === 'tag:yaml.org,2002:float' || node.tag === 'tag:yaml.org,2002:int';
    const read = isPlain || (isNumber && source !== '') ? readPlainScalar(source) : value;
    if (typeof read === 'string') return this.#substitute(read, at, path);
    if (typeof read === 'number' || typeof read === 'boolean' || read === null) return read;
    return typeof read === 'bigint' ? Number(read) : source;
  }

  #substitute(value: string, at: Place, path: Path): string {
    const result = interpolate(value, this.#environment);
    if (!result.ok) {
      this.#problems.error(at, path, result.message);
      return value;
    }
    for (const name of result.unset) {
      this.#problems.warn(at, path, `the ${name} variable is not set: defaulting to a blank string`);
    }
    return result.text;
  }
}

export function mapEntries(tree: MapTree, change: (name: string, value: Tree) => Tree): MapTree {
  const entries = new Map<string, Entry>();
  for (const [name, { at, value }] of tree.entries) entries.set(name, { at, value: change(name, value) });
  return { ...tree, entries };
}

export function toPlain(tree: Tree): unknown {
  if (tree.kind === 'scalar') return tree.value;
  if (tree.kind === 'list') return tree.items.map(toPlain);
  return Object.fromEntries([...tree.entries].map(([name, entry]) => [name, toPlain(entry.value)]));
}

/** Returns the subtree at `path` and its position. If it is missing, the position is that of the closest existing parent. */
export function findIn(tree: Tree, path: Path): { at: Place; value?: Tree } {
  let here: Entry = { at: tree.at, value: tree };
  for (const part of path) {
    const entry = here.value.kind === 'map' ? here.value.entries.get(String(part)) : undefined;
    const item = here.value.kind === 'list' ? here.value.items[Number(part)] : undefined;
    const next: Entry | undefined = entry ?? (item && { at: item.at, value: item });
    if (!next) return { at: here.at };
    here = next;
  }
  return here;
}

interface TextFault {
  /** The line number, from 1. */
  readonly line: number;
  readonly message: string;
}

/**
 * Checks whether a syntax error at one of `lines` is caused by characters pasted from an editor, browser or chat program. The parser's messages about
 * such text are misleading.
 */
function textFaultOf(content: string, lines: readonly number[]): TextFault | undefined {
  const texts = content.split('\n');
  const start = texts.findIndex((text) => text.trim() !== '');
  if (texts[start]?.startsWith('```')) {
    return { line: start + 1, message: 'the lines with ``` do not belong to the file: remove them' };
  }
  // Check the adjacent lines too, because the parser reports some errors at the start of the next key.
  for (const line of lines.flatMap((one) => [one, one - 1, one + 1])) {
    const text = texts[line - 1] ?? '';
    if (/^ *\t/.test(text)) return { line, message: 'the line begins with a tab: indent it with spaces' };
    const message = spaceFaultOf(text);
    if (message) return { line, message };
  }
  return undefined;
}

/** Detects `key: value` with a non-ASCII space after the colon, which YAML reads as a string. Returns undefined for other strings. */
function keyFaultOf(text: string): string | undefined {
  return spaceFaultOf(/^[\w.-]+:(.)/.exec(text)?.[1] ?? '');
}

function spaceFaultOf(text: string): string | undefined {
  const space = /[\u00a0\u2000-\u200b\u202f\u3000\ufeff]/.exec(text)?.[0];
  if (space === undefined) return undefined;
  const code = space.codePointAt(0)!.toString(16).toUpperCase().padStart(4, '0');
  return `the line has a special space (U+${code}), often copied from a web page: replace it with a normal space`;
}
