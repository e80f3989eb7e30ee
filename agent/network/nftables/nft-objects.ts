/**
 * A named object in an nftables table. A map or set has a type and elements (key → verdict, or '' in a set). A counter has no type or elements, because
 * the kernel keeps its values. A timeout has only a type. Timeouts are compared by name, because nft lists only some of their values.
 */
export interface NftObject {
  readonly kind: 'map' | 'set' | 'counter' | 'ct timeout';
  readonly type: string;
  readonly elements: ReadonlyMap<string, string>;
  /** Set when rules add the elements of a set, which expire after this time. Such elements are not compared. */
  readonly timeoutSeconds?: number;
}

export function setOf(type: string, keys: readonly string[]): NftObject {
  return { kind: 'set', type, elements: new Map(keys.map((key) => [key, ''])) };
}

export interface Chain {
  /** The hook declaration of a base chain (`type … hook … priority …; policy …;`). Empty for a regular chain. */
  readonly hook: string;
  readonly rules: readonly string[];
}

export interface Table {
  readonly collections: ReadonlyMap<string, NftObject>;
  readonly chains: ReadonlyMap<string, Chain>;
}

/** Tables by family and name, such as 'inet shoal' and 'bridge shoal'. */
export type Ruleset = ReadonlyMap<string, Table>;

export const inetTable = 'inet shoal';

export const bridgeTable = 'bridge shoal';

/**
 * Whether `name` has one of our prefixes. Every object and chain needs a prefix, because nft rejects names that are keywords, and
 * each release adds keywords.
 */
export function hasPrefix(name: string): boolean {
  return /^(?:shoal|vip[46]|port|tcp)_/.test(name);
}

export function hook(type: string, point: string, priority: number): string {
  return `type ${type} hook ${point} priority ${priority}; policy accept;`;
}
