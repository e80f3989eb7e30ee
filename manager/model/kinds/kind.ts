/**
 * Declares one kind of stored object. The store, snapshots, backups, events, access control and the audit log rely only on this
 * declaration to handle the kind.
 */
import type { UserRole } from '../../../proto/objects/access.ts';
import type { RevisionId, ServiceId } from '../../../proto/objects/ids.ts';
import {
  type Labels,
  type Service,
  type ServiceRevision,
  stackLabel,
} from '../../../proto/objects/objects.ts';
import { valueDifferences } from '../../../proto/objects/spec-diff.ts';

export interface StoredKind<T> {
  /** The feature version that introduced the kind; see feature-version.ts. */
  readonly since: number;
  /** The kind's indexes by name, for View.find. The index `name` defines the objects' names. */
  readonly indexes: Readonly<Record<string, TableIndex<T>>>;
  readonly uniqueName: boolean;
  readonly access: KindAccess<T>;
  /** Returns the attributes (other than the name) for an update event, or undefined if clients see no change. `false` means that the kind has no events. */
  readonly events: false | ((before: T, after: T) => Attributes | undefined);
  /** Returns the audit log's lines for a change, without secrets. `false` means that changes of this kind are not listed. */
  readonly audit: false | ((before: T | undefined, after: T) => string[]);
}

/** What non-admin users may do with objects of a kind. */
export interface KindAccess<T> {
  /** The lowest role that sees the objects. */
  readonly seenBy: UserRole;
  /**
   * Returns an object's stack, or undefined outside of stacks. The role `deploy` may change the objects of its stacks. `false`
   * means that the kind belongs to the whole cluster, and only admins may change it.
   */
  readonly stackOf: false | ((object: T, services: Services) => string | undefined);
  /** Whether users who are limited to other stacks see this object too. */
  readonly isShared?: (object: T) => boolean;
  /** Returns the object without the fields that `role` must not see. */
  readonly redacted?: (object: T, role: UserRole, services: Services) => T;
  /** If set, an object that a user can't see is also hidden from that user's changes and plans. Otherwise a plan could confirm a guessed value. */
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
  /** Set this when the keys are mostly unique and not chosen by users; see HashedIndex. */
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

/** Returns the index keys for an optional value: one key, or none if the value is missing. */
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

/** Returns the default declaration for objects that have a unique name and a label that assigns them to a stack. */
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

/** Describes what an update changed in the spec, except for the content of a secret or config. */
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
