/**
 * The declaration of a kind of stored objects. The store, snapshots, backups, events, access control and the audit log
 * take all that they know about a kind from it.
 */
import type { UserRole } from '../../../proto/objects/access.ts';
import type { RevisionId, ServiceId } from '../../../proto/objects/ids.ts';
import {
  type Labels,
  type Service,
  type ServiceRevision,
  stackLabel,
} from '../../../proto/objects/objects.ts';
import { valueDifferences } from '../services/spec-diff.ts';

export interface StoredKind<T> {
  /** The feature version that introduced the kind; see feature-version.ts. */
  readonly since: number;
  /** By name, for View.find. The index `name` gives objects their names. */
  readonly indexes: Readonly<Record<string, TableIndex<T>>>;
  readonly uniqueName: boolean;
  readonly access: KindAccess<T>;
  /**
   * The attributes of the event for an update, besides the name, or undefined when the update changes nothing that
   * clients see. False: the kind has no events.
   */
  readonly events: false | ((before: T, after: T) => Attributes | undefined);
  /** The lines of the audit log for a change, without secrets. False: changes of the kind are not listed. */
  readonly audit: false | ((before: T | undefined, after: T) => string[]);
}

/** What users who are no admins may do with objects of a kind. */
export interface KindAccess<T> {
  /** The lowest role that sees the objects. */
  readonly seenBy: UserRole;
  /**
   * An object's stack, or undefined outside of stacks. The role `deploy` may change the objects of its stacks. False:
   * the kind belongs to the whole cluster, and only admins may change it.
   */
  readonly stackOf: false | ((object: T, services: Services) => string | undefined);
  /** Whether users who are limited to other stacks see this object too. */
  readonly isShared?: (object: T) => boolean;
  /** Removes what the role must not see. */
  readonly redacted?: (object: T, role: UserRole, services: Services) => T;
  /** Whether hidden objects are also hidden from a user's changes and plans, which could confirm a guessed value. */
  readonly isConfidential?: true;
}

/** The part of the store that declarations may read. */
export interface Services {
  get(kind: 'service', id: ServiceId): Service | undefined;
  get(kind: 'revision', id: RevisionId): ServiceRevision | undefined;
}

export type Attributes = Record<string, string>;

/** An index of a kind's objects. `reads` are the only fields that determine the keys. */
export interface TableIndex<T> {
  readonly reads: readonly (keyof T)[];
  readonly keysOf: (object: T) => readonly string[];
  /** Keys are mostly unique and not chosen by users; see HashedIndex. */
  readonly isHashed: boolean;
}

/** Defines an index. The types ensure that `keysOf` uses only the fields in `reads`. */
export function by<T, F extends keyof T>(
  reads: readonly F[],
  keysOf: (object: Pick<T, F>) => readonly string[],
  { isHashed = false } = {},
): TableIndex<T> {
  return { reads, keysOf, isHashed };
}

/** The keys for a value that may be missing. */
export function some(value: string | undefined): readonly string[] {
  return value === undefined || value === '' ? [] : [value];
}

export function unique(values: Iterable<string>): readonly string[] {
  return [...new Set(values)];
}

interface Labelled {
  readonly Spec: { readonly Name: string; readonly Labels: Labels };
}

export function stackByLabel({ Spec }: Labelled): string | undefined {
  return Spec.Labels[stackLabel] || undefined;
}

/** The declaration that suits an object with a unique name, whose label assigns it to a stack. */
export function partOfStack<T extends Labelled>(): Omit<StoredKind<T>, 'since'> {
  return {
    indexes: {
      name: by(['Spec'], ({ Spec }) => [Spec.Name]),
      stack: by(['Spec'], (object) => some(stackByLabel(object))),
    },
    uniqueName: true,
    access: { seenBy: 'view', stackOf: stackByLabel },
    events: () => ({}),
    audit: specDifferences,
  };
}

/** What an update changed in the spec, apart from the content of a secret or config. */
export function specDifferences<T extends { readonly Spec: object }>(
  before: T | undefined,
  after: T,
): string[] {
  const specOf = ({ Spec }: T) => ({ ...Spec, Data: undefined });
  return before ? valueDifferences(specOf(before), specOf(after)) : [];
}

/** The attributes `name.new` and `name.old` of Docker's events, if the value changed. */
export function changed(name: string, before: unknown, after: unknown): Attributes {
  if (before === after) return {};
  const reported = (which: string, value: unknown) =>
    value === undefined ? {} : { [`${name}.${which}`]: String(value) };
  return { ...reported('new', after), ...reported('old', before) };
}

export function isSame(one: unknown, other: unknown): boolean {
  return one === other || JSON.stringify(one) === JSON.stringify(other);
}
