/**
 * Parses nft's listings, and generates the commands that lead from the actual to the desired ruleset. Pure.
 *
 * One script is one transaction: packets pass either the old or the new rules, never a mixture.
 */
import {
  bridgeTable,
  type Chain,
  hasPrefix,
  inetTable,
  type NftObject,
  type Ruleset,
  type Table,
} from './nft-objects.ts';

const elementsPerCommand = 500;
const ours: ReadonlySet<string> = new Set([inetTable, bridgeTable]);

/** Parses our tables from the output of `nft -nn -s list ruleset`, and skips all other tables. */
export function parseRuleset(listing: string): Ruleset {
  const tables = new Map<string, Table>();
  for (const { head, body } of blocks(listing.split('\n'))) {
    const name = /^table (\S+ \S+)$/.exec(head)?.[1];
    if (name !== undefined && ours.has(name)) tables.set(name, parseTable(body));
  }
  return tables;
}

/** The name, without the family, of the table that an engine with the nftables backend creates. */
const engineTable = 'docker-bridges';

/**
 * Finds the bridges that the engine's tables close to external packets (except for ports that the engine published). `listing` is the output of `nft
 * list ruleset`, and results look like `ip shoal5` or `ip6 shoal5`. The last rule of a bridge's chain shows whether the bridge is closed.
 */
export function bridgesClosedByEngine(listing: string): ReadonlySet<string> {
  const closed = new Set<string>();
  for (const { head, body } of blocks(listing.split('\n'))) {
    const family = /^table (ip6?) (\S+) *$/.exec(head);
    if (family?.[2] !== engineTable) continue;
    for (const [name, { rules }] of parseTable(body).chains) {
      const bridge = /^filter-forward-in__(.+)$/.exec(name)?.[1];
      if (bridge !== undefined && / drop( |$)/.test(rules.at(-1) ?? '')) closed.add(`${family[1]} ${bridge}`);
    }
  }
  return closed;
}

interface Block {
  readonly head: string;
  readonly body: readonly string[];
}

/** Returns the outermost `head { … }` blocks of `lines`, each with its inner lines unindented by one level. */
function blocks(lines: readonly string[]): Block[] {
  const found: Block[] = [];
  let open: { head: string; body: string[] } | undefined;
  for (const line of lines) {
    if (open === undefined) {
      const head = /^(\S.*) \{$/.exec(line)?.[1];
      if (head !== undefined) open = { head, body: [] };
    } else if (line === '}') {
      found.push(open);
      open = undefined;
    } else {
      open.body.push(line.replace(/^\t/, ''));
    }
  }
  return found;
}

function parseTable(lines: readonly string[]): Table {
  const collections = new Map<string, NftObject>();
  const chains = new Map<string, Chain>();
  for (const { head, body } of blocks(lines)) {
    const [kind = '', name = ''] = head.split(' ');
    if (kind === 'chain') chains.set(name, parseChain(body));
    if (kind === 'map' || kind === 'set') collections.set(name, parseCollection(kind, body));
    if (kind === 'counter') collections.set(name, { kind, type: '', elements: new Map() });
    const timeouts = /^ct timeout (\S+)$/.exec(head)?.[1];
    if (timeouts !== undefined)
      collections.set(timeouts, { kind: 'ct timeout', type: '', elements: new Map() });
  }
  return { collections, chains };
}

function parseChain(lines: readonly string[]): Chain {
  const isHook = lines[0]?.startsWith('type ') === true;
  return { hook: isHook ? lines[0]! : '', rules: (isHook ? lines.slice(1) : lines).map(asWritten) };
}

/** Converts the name of a neighbour solicitation's target field back to the name that we write. Newer nft lists a name that older nft doesn't accept. */
function asWritten(line: string): string {
  return line.replace('icmpv6 taddr', '@th,64,128');
}

/** nft before 1.0.3 lists this type for a set that was created with `typeof` and a raw packet field. */
const untyped = 'type 0';

function parseCollection(kind: 'map' | 'set', lines: readonly string[]): NftObject {
  const [type = '', ...rest] = lines;
  const list = /elements = \{ (.*) \}/.exec(rest.map((line) => line.trim()).join(' '))?.[1] ?? '';
  const elements = new Map<string, string>();
  for (const element of list.split(/,\s+/).filter((one) => one !== '')) {
    const [key = '', verdict = ''] = element.split(' : ');
    // The elements of an untyped set are listed in decimal, but we write them in hexadecimal.
    elements.set(type === untyped ? `0x${BigInt(key).toString(16)}` : key, verdict);
  }
  return { kind, type, elements };
}

/**
 * Returns the commands for `nft -f` that make `actual` equal to `desired`. Normally only the differences are changed. A table is recreated when a
 * chain's hook or a set's type differs. It is also recreated when it has names without a prefix, because nft may be unable to delete those objects
 * individually.
 */
export function rulesetCommands(actual: Ruleset, desired: Ruleset): string[] {
  const commands: string[] = [];
  for (const [name] of actual) if (!desired.has(name)) commands.push(`delete table ${name}`);
  for (const [name, table] of desired) {
    const before = actual.get(name);
    if (before !== undefined && canUpdate(before, table)) {
      commands.push(...tableCommands(name, before, table));
      continue;
    }
    if (before !== undefined) commands.push(`delete table ${name}`);
    commands.push(`add table ${name}`, ...tableCommands(name, emptyTable, table));
  }
  return commands;
}

const emptyTable: Table = { collections: new Map(), chains: new Map() };

function canUpdate(before: Table, after: Table): boolean {
  const sameTypes = [...after.collections].every(([name, { kind, type }]) => {
    const one = before.collections.get(name);
    const isSameType = one?.type === type || (one?.type === untyped && type.startsWith('typeof '));
    return one === undefined || (one.kind === kind && (kind === 'ct timeout' || isSameType));
  });
  const sameHooks = [...after.chains].every(([name, { hook }]) => {
    const one = before.chains.get(name);
    return one === undefined || one.hook === hook;
  });
  return sameTypes && sameHooks && [...before.collections.keys(), ...before.chains.keys()].every(hasPrefix);
}

/** Objects are added before the rules that refer to them, and removed after them. */
function tableCommands(table: string, before: Table, after: Table): string[] {
  const commands: string[] = [];
  for (const [name, { kind, type, timeoutSeconds }] of after.collections) {
    if (before.collections.has(name)) continue;
    const expiry = timeoutSeconds ? ` flags dynamic,timeout; timeout ${timeoutSeconds}s;` : '';
    commands.push(`add ${kind} ${table} ${name}${type === '' ? '' : ` { ${type};${expiry} }`}`);
  }
  for (const [name, { hook }] of after.chains) {
    if (!before.chains.has(name))
      commands.push(`add chain ${table} ${name}${hook === '' ? '' : ` { ${hook} }`}`);
  }
  for (const [name, { rules }] of after.chains) {
    const previous = before.chains.get(name)?.rules ?? [];
    if (previous.length === rules.length && previous.every((rule, index) => rule === rules[index])) continue;
    if (previous.length > 0) commands.push(`flush chain ${table} ${name}`);
    commands.push(...rules.map((rule) => `add rule ${table} ${name} ${rule}`));
  }
  for (const [name, collection] of after.collections) {
    commands.push(...elementCommands(`${table} ${name}`, before.collections.get(name), collection));
  }
  const goneChains = [...before.chains.keys()].filter((name) => !after.chains.has(name));
  commands.push(...goneChains.map((name) => `flush chain ${table} ${name}`));
  for (const [name, { kind }] of before.collections) {
    if (!after.collections.has(name)) commands.push(`delete ${kind} ${table} ${name}`);
  }
  return [...commands, ...goneChains.map((name) => `delete chain ${table} ${name}`)];
}

function elementCommands(name: string, before: NftObject | undefined, after: NftObject): string[] {
  if (after.timeoutSeconds) return [];
  const previous = before?.elements ?? new Map<string, string>();
  const removed = [...previous]
    .filter(([key, verdict]) => after.elements.get(key) !== verdict)
    .map(([key]) => key);
  const added = [...after.elements]
    .filter(([key, verdict]) => previous.get(key) !== verdict)
    .map(([key, verdict]) => (verdict === '' ? key : `${key} : ${verdict}`));
  return [
    ...chunked(removed).map((keys) => `delete element ${name} { ${keys.join(', ')} }`),
    ...chunked(added).map((elements) => `add element ${name} { ${elements.join(', ')} }`),
  ];
}

function chunked(list: readonly string[]): string[][] {
  const chunks: string[][] = [];
  for (let start = 0; start < list.length; start += elementsPerCommand) {
    chunks.push(list.slice(start, start + elementsPerCommand));
  }
  return chunks;
}
