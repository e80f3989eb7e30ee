/** Writes generated compose files as YAML text. Scalars are given as their literal text, so that every notation can be tested. */

/** A scalar's text in YAML, a list, or a map. The key `&` of a map names its anchor. */
export type Node = string | readonly Node[] | { readonly [key: string]: Node };

/** Formats a value as YAML in block style, indented to `depth`. */
function yamlText(node: Node, depth = 0): string {
  const indent = '  '.repeat(depth);
  // Indents the lines of a block scalar.
  if (typeof node === 'string') return node.replaceAll('\n', `\n${indent}`);
  if (Array.isArray(node)) {
    return node.length === 0
      ? '[]'
      : node.map((item) => `\n${indent}- ${yamlText(item, depth + 1).trimStart()}`).join('');
  }
  const { '&': anchor, ...entries } = node as Readonly<Record<string, Node>>;
  const lines = Object.entries(entries).map(
    ([key, value]) => `\n${indent}${key}: ${yamlText(value, depth + 1)}`,
  );
  return `${anchor === undefined ? '' : `&${anchor}`}${lines.length === 0 ? ' {}' : lines.join('')}`;
}

export function fileText(file: Node): string {
  return typeof file === 'string' ? file : `${yamlText(file).trimStart()}\n`;
}

/** How many scalars a value has. */
export function scalarCount(node: Node): number {
  if (typeof node === 'string') return 1;
  return Object.entries(node).reduce(
    (sum, [key, value]) => (key === '&' ? sum : sum + scalarCount(value)),
    0,
  );
}

/** Returns a copy of `node` in which scalar number `index` is replaced by `text`. */
export function withScalar(node: Node, index: number, text: string): Node {
  if (typeof node === 'string') return index === 0 ? text : node;
  let before = 0;
  const replaced = Object.entries(node).map(([key, value]): [string, Node] => {
    if (key === '&') return [key, value];
    const at = index - before;
    const count = scalarCount(value);
    before += count;
    return [key, at >= 0 && at < count ? withScalar(value, at, text) : value];
  });
  return Array.isArray(node) ? replaced.map(([, value]) => value) : Object.fromEntries(replaced);
}

/** Returns the paths of a value's parts, the larger parts first. */
export function partsOf(node: Node): string[][] {
  let level: [string[], Node][] = [[[], node]];
  const paths: string[][] = [];
  while (level.length > 0) {
    level = level.flatMap(([path, value]) =>
      typeof value === 'string'
        ? []
        : Object.entries(value).map(([key, part]): [string[], Node] => [[...path, key], part]),
    );
    paths.push(...level.map(([path]) => path));
  }
  return paths;
}

/** Returns the value without the part at `path`; undefined when there is no such part. */
export function withoutPart(node: Node, [key, ...rest]: readonly string[]): Node | undefined {
  if (typeof node === 'string' || key === undefined || !Object.hasOwn(node, key)) return undefined;
  const part = rest.length === 0 ? undefined : withoutPart((node as Record<string, Node>)[key]!, rest);
  if (rest.length > 0 && part === undefined) return undefined;
  const entries = Object.entries(node).flatMap(([name, value]): [string, Node][] =>
    name !== key ? [[name, value]] : part === undefined ? [] : [[name, part]],
  );
  // A list's other items keep their indexes, so that their paths stay valid.
  return Array.isArray(node) ? Object.assign([], Object.fromEntries(entries)) : Object.fromEntries(entries);
}
