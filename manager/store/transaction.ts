/**
 * Computes the result of one log entry's changes, in order, without modifying the store. A refused entry is discarded, so nothing
 * has to be undone.
 */

import { portKey } from '../../proto/networks/published-ports.ts';
import type { TaskId } from '../../proto/objects/ids.ts';
import { engineUnavailableLabel } from '../../proto/objects/node-labels.ts';
import { checksImages } from '../migrations/old-entries.ts';
import { presentForm } from '../migrations/old-objects.ts';
import { type ApplyResult, type Change, mayBecomeDesired, monotonicTaskFields } from '../model/change.ts';
import { featureVersionOf } from '../model/feature-version.ts';
import { imageRefusal } from '../model/images/image-changes.ts';
import { describeTakenRoute } from '../model/routes/route-checks.ts';
import {
  addedReferences,
  type ReferredKind,
  referencesOf,
  referredKinds,
} from '../model/services/object-references.ts';
import type { StoreEvent } from '../model/store-event.ts';
import { type AnyObject, type Kind, nameOf, type ObjectOf, tables } from '../model/tables.ts';
import type { Holder, View } from '../model/view.ts';
import { claimsOf, describeClaim, hasSameClaims } from './exclusive-claims.ts';
import { withMoment } from './task-history.ts';

type Refusal = Extract<ApplyResult, { ok: false }>;

/** An object before and after an entry; undefined where it does not exist. */
export interface Effect {
  readonly kind: Kind;
  readonly before: AnyObject | undefined;
  readonly after: AnyObject | undefined;
}

export class Transaction {
  /** The events of the changes so far, in order. */
  readonly events: StoreEvent[] = [];
  readonly #view: View;
  readonly #now: number;
  /** The entry's time and index, in the form in which objects store them. */
  readonly #time: string;
  readonly #version: ObjectOf[Kind]['Version'];
  /** Objects changed by the entry; null where it removed them. */
  readonly #objects: { [K in Kind]?: Map<string, AnyObject | null> } = {};
  /** Whether an object was changed more than once. */
  #hasRepeats = false;
  /** Whether an object has new claims. */
  #hasNewClaims = false;
  /** The holders of unique names that the entry changed; undefined for released names. */
  readonly #holders = new Map<string, string | undefined>();
  /** The services that get a new reference in this entry, keyed by the `kind target` of the reference. */
  readonly #newUsers = new Map<string, ObjectOf['service']['ID'][]>();

  /** Starts an entry with Raft index `index`, created at `now` (ms since the epoch), on top of the state in `view`. */
  constructor(view: View, index: number, now: number) {
    this.#view = view;
    this.#now = now;
    this.#version = { Index: index };
    this.#time = new Date(now).toISOString();
  }

  /** Adds the entry's next change. If the change is invalid, returns a refusal, which applies to the whole entry. */
  add(change: Change): Refusal | undefined {
    const { kind } = change;
    // A manager of the previous release refuses an entry with a kind that it doesn't know. This one must refuse it too, so that all agree.
    if (tables[kind].since > 1 && tables[kind].since > featureVersionOf(this.#view))
      return refuse('invalid-argument', `the cluster's feature version is too low for a ${kind}`);
    const id = change.op === 'create' || change.op === 'update' ? change.object.ID : change.id;
    const previous = this.#current(kind, id);
    if (change.op === 'remove') {
      if (!previous) return undefined;
      const usage = this.#usage(kind, previous);
      if (usage) return usage;
      this.#note({ kind, op: 'remove', object: previous, previous } as StoreEvent);
      return undefined;
    }
    const changed = this.#next(change, previous);
    if (changed === undefined) return undefined;
    if ('ok' in changed) return changed;
    const next = presentForm(kind, changed);
    const conflict = this.#nameConflict(kind, next) ?? this.#missingReference(kind, next, previous);
    if (conflict) return conflict;
    const event = previous
      ? { kind, op: 'update', object: next, previous }
      : { kind, op: 'create', object: next };
    this.#note(event as StoreEvent);
    return undefined;
  }

  /**
   * Returns a refusal if two objects would have the same claim, or a revision would lack its image. Call this after adding all changes. `holderOf`
   * returns a claim's holder before the entry.
   */
  conflict(holderOf: (claim: string) => Holder | undefined): Refusal | undefined {
    const concernsImages = this.#objects.image || this.#objects.revision;
    const refusal = concernsImages && checksImages(this.#view) && imageRefusal(this.#view, this.events);
    if (refusal) return refusal;
    if (!this.#hasNewClaims) return undefined;
    const taken = new Map<string, Holder>();
    for (const { kind, object } of this.events) {
      if (this.#objects[kind]?.get(object.ID) !== object) continue;
      for (const claim of claimsOf(kind, object)) {
        const before = holderOf(claim);
        const isKept = before !== undefined && !this.#objects[before.kind]?.has(before.id);
        const other = taken.get(claim) ?? (isKept ? before : undefined);
        if (other) return this.#refuseClaim(claim, other, object);
        taken.set(claim, { kind, id: object.ID });
      }
    }
    return undefined;
  }

  /**
   * Returns each changed object before and after the whole entry. Intermediate states don't affect claims, so an object that is
   * created and removed in the same entry takes no claim from its holder.
   */
  effects(): readonly Effect[] {
    const all = this.events.map(
      ({ kind, op, object, previous }): Effect => ({
        kind,
        before: previous,
        after: op === 'remove' ? undefined : object,
      }),
    );
    if (!this.#hasRepeats) return all;
    const byObject = new Map<string, Effect>();
    for (const effect of all) {
      const key = `${effect.kind} ${(effect.after ?? effect.before)!.ID}`;
      const first = byObject.get(key);
      byObject.set(key, first ? { ...effect, before: first.before } : effect);
    }
    return [...byObject.values()].filter(({ before, after }) => before !== undefined || after !== undefined);
  }

  #refuseClaim(claim: string, holder: Holder, claimer: AnyObject): Refusal {
    const name = nameOf(holder.kind, this.#current(holder.kind, holder.id as never) as never) ?? holder.id;
    if (claim === 'ingress') {
      return refuse('already-exists', `ingress network (${holder.id}) is already present`);
    }
    if (claim.startsWith('route ')) {
      const { Spec } = this.#current('service', holder.id as never) as ObjectOf['service'];
      return refuse(
        'invalid-argument',
        describeTakenRoute(claim, Spec, (claimer as ObjectOf['service']).Spec),
      );
    }
    if (claim.startsWith('port ') && isAskedFor(claim, claimer as ObjectOf['service'])) {
      const port = claim.slice(claim.indexOf('/') + 1);
      return refuse(
        'invalid-argument',
        `port '${port}' is already in use by service '${name}' (${holder.id}) as an ingress port`,
      );
    }
    return refuse(
      'taken',
      `${describeClaim(claim)} was given to ${holder.kind} ${name} meanwhile: try again`,
    );
  }

  #current(kind: Kind, id: AnyObject['ID']): AnyObject | undefined {
    const touched = this.#objects[kind]?.get(id);
    return touched === undefined ? this.#view.get(kind, id as never) : (touched ?? undefined);
  }

  #serves(id: TaskId): boolean {
    const task = this.#current('task', id) as ObjectOf['task'] | undefined;
    if (task?.Status.State !== 'running' || !mayBecomeDesired(task.DesiredState, 'running')) return false;
    const node = task.NodeID && (this.#current('node', task.NodeID) as ObjectOf['node'] | undefined);
    return node ? node.Status.State !== 'down' : false;
  }

  #revisionOfService({ ServiceID }: ObjectOf['task']): string | undefined {
    return (this.#current('service', ServiceID) as ObjectOf['service'] | undefined)?.Private.RevisionID;
  }

  #note(event: StoreEvent): void {
    const { kind, op, object, previous } = event;
    this.events.push(event);
    this.#objects[kind] ??= new Map();
    if (!this.#hasRepeats) this.#hasRepeats = this.#objects[kind].has(object.ID);
    this.#objects[kind].set(object.ID, op === 'remove' ? null : object);
    if (op !== 'remove' && !this.#hasNewClaims) this.#hasNewClaims = !hasSameClaims(kind, previous, object);
    if (!tables[kind].uniqueName) return;
    if (previous) this.#holders.set(`${kind} ${nameOf(kind, previous as never)}`, undefined);
    if (op !== 'remove') this.#holders.set(`${kind} ${nameOf(kind, object as never)}`, object.ID);
  }

  /** Returns the object after a change, or undefined when nothing changes. */
  #next(
    change: Exclude<Change, { op: 'remove' }>,
    previous: AnyObject | undefined,
  ): AnyObject | Refusal | undefined {
    const time = this.#time;
    const version = this.#version;
    if (change.op === 'create') {
      if (previous) return refuse('already-exists', `${change.kind} ${change.object.ID} already exists`);
      const created = { ...change.object, Version: version, CreatedAt: time, UpdatedAt: time } as AnyObject;
      return withMoments(change.kind, undefined, created, this.#now);
    }
    if (change.op === 'merge') {
      if (!previous || (change.whileServes !== undefined && !this.#serves(change.whileServes))) {
        return undefined;
      }
      if (
        change.whileRevision &&
        change.whileRevision !== this.#revisionOfService(previous as ObjectOf['task'])
      )
        return undefined;
      const fields =
        change.kind === 'task'
          ? monotonicTaskFields(previous as ObjectOf['task'], change.fields)
          : change.fields;
      if (isEmpty(fields)) return undefined;
      const merged = merge(previous, fields);
      merged.Version = version;
      merged.UpdatedAt = time;
      return withMoments(change.kind, previous, merged, this.#now, change.because);
    }
    if (!previous) return refuse('not-found', `${change.kind} ${change.object.ID} not found`);
    if (previous.Version.Index !== change.object.Version.Index) {
      return refuse('out-of-sequence', 'update out of sequence');
    }
    const { CreatedAt } = previous;
    const replaced = { ...change.object, Version: version, CreatedAt, UpdatedAt: time } as AnyObject;
    return withMoments(change.kind, previous, replaced, this.#now);
  }

  /** Checks that the targets of a service's new references exist. Older references need no check, because objects in use can't be removed. */
  #missingReference(kind: Kind, object: AnyObject, previous: AnyObject | undefined): Refusal | undefined {
    if (kind !== 'service') return undefined;
    const service = object as ObjectOf['service'];
    const before = previous as ObjectOf['service'] | undefined;
    for (const { kind: referred, target, name } of addedReferences(service.Spec, before?.Spec)) {
      if (!this.#exists(referred, target)) return refuse('not-found', `${referred} ${name} not found`);
      const key = `${referred} ${target}`;
      this.#newUsers.set(key, [...(this.#newUsers.get(key) ?? []), service.ID]);
    }
    return undefined;
  }

  #exists(kind: ReferredKind, target: string): boolean {
    if (this.#current(kind, target as AnyObject['ID'])) return true;
    return kind === 'network' && this.#holderOf(kind, target) !== undefined;
  }

  /** Returns the refusal if a service refers to the object after this entry. */
  #usage(kind: Kind, object: AnyObject): Refusal | undefined {
    if (!isReferred(kind)) return undefined;
    const name = nameOf(kind, object as never) ?? object.ID;
    const targets: readonly string[] = kind === 'network' ? [object.ID, name] : [object.ID];
    for (const target of targets) {
      const known = this.#view.find('service', kind, target).map((service) => service.ID);
      for (const id of [...known, ...(this.#newUsers.get(`${kind} ${target}`) ?? [])]) {
        const user = this.#current('service', id) as ObjectOf['service'] | undefined;
        const refers =
          user && referencesOf(user.Spec).some((one) => one.kind === kind && one.target === target);
        if (refers) return refuse('in-use', `${kind} ${name} is in use by service ${user.Spec.Name}`);
      }
    }
    return undefined;
  }

  #nameConflict(kind: Kind, object: AnyObject): Refusal | undefined {
    if (!tables[kind].uniqueName) return undefined;
    const name = nameOf(kind, object as never);
    if (name === undefined) return undefined;
    const holder = this.#holderOf(kind, name);
    return holder === undefined || holder === object.ID
      ? undefined
      : refuse('already-exists', `name conflicts with an existing object: ${kind} ${name} already exists`);
  }

  /** The id of the object that has a unique name after the changes so far. */
  #holderOf(kind: Kind, name: string): string | undefined {
    const key = `${kind} ${name}`;
    return this.#holders.has(key) ? this.#holders.get(key) : this.#view.find(kind, 'name', name)[0]?.ID;
  }
}

/**
 * Whether the service's spec requests the claim's port explicitly. If not, the port was assigned automatically, and a different
 * port can be assigned.
 */
function isAskedFor(claim: string, service: ObjectOf['service']): boolean {
  return (service.Spec.EndpointSpec?.Ports ?? []).some((port) => claim === `port ${portKey(port)}`);
}

function isReferred(kind: Kind): kind is ReferredKind {
  return referredKinds.some((referred) => referred === kind);
}

function refuse(code: Refusal['code'], message: string): Refusal {
  return { ok: false, code, message };
}

/**
 * Returns a copy of the object with `fields` replaced. A field set to undefined is removed, because snapshots omit such fields
 * and a restored store must equal the original.
 *
 * When there are new fields, the object is copied field by field. In V8, adding a field to a spread copy takes longer than all
 * the other work.
 */
function merge(object: AnyObject, fields: Partial<AnyObject>): AnyObject {
  const known = object as unknown as Readonly<Record<string, unknown>>;
  const replaced = fields as Readonly<Record<string, unknown>>;
  let isAlike = true;
  for (const field in replaced) {
    if (known[field] === undefined || replaced[field] === undefined) isAlike = false;
  }
  const copy: Record<string, unknown> = isAlike ? { ...known } : {};
  if (!isAlike) {
    for (const field in known) {
      const isKept = known[field] !== undefined && !(field in replaced && replaced[field] === undefined);
      if (isKept) copy[field] = known[field];
    }
  }
  for (const field in replaced) if (replaced[field] !== undefined) copy[field] = replaced[field];
  return copy as unknown as AnyObject;
}

function isEmpty(fields: object): boolean {
  for (const _ in fields) return false;
  return true;
}

/**
 * Extends a task's history, and records since when a node or its engine is down. Uses the entry's time, so every manager gets the
 * same result. `object` is the entry's own copy and is not in use yet.
 */
function withMoments(
  kind: Kind,
  previous: AnyObject | undefined,
  object: AnyObject,
  now: number,
  because?: string,
): AnyObject {
  if (kind === 'task') {
    const task = object as ObjectOf['task'];
    task.Private = withMoment(previous as ObjectOf['task'] | undefined, task, now, because);
  }
  return kind === 'node' ? withNodeMoments(object as ObjectOf['node'], now) : object;
}

function withNodeMoments(node: ObjectOf['node'], now: number): ObjectOf['node'] {
  const { DownSince, EngineDownSince, ...rest } = node.Private;
  const isDown = node.Status.State === 'down';
  const isEngineDown = node.Description.Engine.Labels[engineUnavailableLabel] !== undefined;
  const isSame = isDown === (DownSince !== undefined) && isEngineDown === (EngineDownSince !== undefined);
  if (isSame) return node;
  const moments = {
    ...(isDown ? { DownSince: DownSince ?? now } : {}),
    ...(isEngineDown ? { EngineDownSince: EngineDownSince ?? now } : {}),
  };
  return { ...node, Private: { ...rest, ...moments } };
}
