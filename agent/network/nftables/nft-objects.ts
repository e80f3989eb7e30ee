/**
 * A named object of a table. A map or set has a type and elements, key → verdict ('' for a set's). A counter
 * has neither, its values are the kernel's. A timeout has only a type, and equal names mean equal timeouts,
 * because nft lists only some of the values.
 */
export interface NftObject {
  readonly kind: 'map' | 'set' | 'counter' | 'ct timeout';
  readonly type: string;
  readonly elements: ReadonlyMap<string, string>;
}

export interface Chain {
  /** `type … hook … priority …; policy …;` for a base chain; empty for a chain that only rules jump to. */
  readonly hook: string;
  readonly rules: readonly string[];
}

export interface Table {
  readonly collections: ReadonlyMap<string, NftObject>;
  readonly chains: ReadonlyMap<string, Chain>;
}

/** By family and name: 'inet shoal', 'bridge shoal'. */
export type Ruleset = ReadonlyMap<string, Table>;

export const inetTable = 'inet shoal';

export const bridgeTable = 'bridge shoal';

/**
 * Whether `name` has a prefix of ours. Every object and chain needs one, because nft rejects a name that is one of its
 * keywords, and each release has more keywords.
 */
export function hasPrefix(name: string): boolean {
  return /^(?:shoal|vip[46]|port|tcp)_/.test(name);
}
