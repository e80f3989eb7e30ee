/** Lists the kinds of stored objects, each declared in kinds/, and derives types from that list. */

import { acmeAccount, certificate } from './kinds/certificates.ts';
import { cluster, node, user } from './kinds/cluster.ts';
import { image } from './kinds/images.ts';
import type { StoredKind, TableIndex } from './kinds/kind.ts';
import { failure, revision, service, task } from './kinds/services.ts';
import { config, network, secret, stack } from './kinds/stacks.ts';
import { removedVolume, volume } from './kinds/volumes.ts';
import { webhook } from './kinds/webhooks.ts';

export { modeName, slotKey, volumeKey } from './kinds/services.ts';
export type { TableIndex };

/** Snapshots store the kinds in this order. */
const declared = {
  cluster,
  node,
  service,
  revision,
  task,
  stack,
  network,
  secret,
  config,
  user,
  volume,
  image,
  webhook,
  certificate,
  acmeAccount,
  removedVolume,
  failure,
};

export type Kind = keyof typeof declared;
type Objects = { [K in Kind]: (typeof declared)[K] extends StoredKind<infer T> ? T : never };
/** This is an interface so that the compiler knows the common fields of ObjectOf[K] in generic code. */
export interface ObjectOf extends Objects {}
export type AnyObject = ObjectOf[Kind];
export type IdOf<K extends Kind> = ObjectOf[K]['ID'];

export const tables: { readonly [K in Kind]: StoredKind<ObjectOf[K]> } = declared;
export const kinds = Object.keys(declared) as readonly Kind[];

/** Returns the kind's index with this name, or undefined if there is no such index. */
export function indexOf<K extends Kind>(kind: K, name: string): TableIndex<ObjectOf[K]> | undefined {
  return tables[kind].indexes[name];
}

/** An object's name; undefined for kinds without names. */
export function nameOf<K extends Kind>(kind: K, object: ObjectOf[K]): string | undefined {
  return indexOf(kind, 'name')?.keysOf(object)[0];
}
