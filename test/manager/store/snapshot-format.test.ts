import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { Packr } from 'msgpackr';
import { type Change, type Entry, encodeEntry } from '../../../manager/model/change.ts';
import { type AnyObject, kinds } from '../../../manager/model/tables.ts';
import { SnapshotChunks } from '../../../manager/store/snapshot-format.ts';
import { Store } from '../../../manager/store/store.ts';
import type { NodeId, SecretId } from '../../../proto/objects/ids.ts';
import type { ClusterNode, Secret } from '../../../proto/objects/objects.ts';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import { makeNode } from '../orchestrator/world/objects.ts';
import { contentsOf, digestOf, writtenAnew } from './snapshot-contents.ts';

const now = Date.UTC(2026, 5, 1);

function secret(id: string, Labels: Record<string, string> = {}): Secret {
  const times = { Version: { Index: 0 }, CreatedAt: '', UpdatedAt: '' };
  return { ID: id as SecretId, ...times, Spec: { Name: id, Labels } };
}

function storeOf(secrets: readonly Secret[]): Store {
  const store = new Store();
  const changes = secrets.map((object): Change => ({ op: 'create', kind: 'secret', object }));
  const node: Change = { op: 'create', kind: 'node', object: makeNode('n') };
  assert.deepEqual(store.apply(1, encodeEntry({ now, changes: [node, ...changes] })), { ok: true });
  return store;
}

const many = Array.from({ length: 500 }, (_, at) => secret(`s${at}`));

/** Returns all objects of the store, and the store's snapshot. */
function contents(store: Store): unknown {
  return [kinds.map((kind) => store.list(kind) as AnyObject[]), contentsOf(store.snapshot())];
}

describe('manager/store: a snapshot', () => {
  it('can be read in the format of release 0.1.0, with and without events', () => {
    const store = storeOf(many);
    const packr = new Packr({ useRecords: false, moreTypes: false });
    const tables = { node: store.list('node'), secret: store.list('secret'), task: [] };
    const rest = { events: store.recentEvents(), claims: { lastVxlanId: 0, last: [], resting: [] } };
    const written = { version: 1, index: 1, tables };
    for (const [format, events] of [
      [{ ...written, ...rest }, store.recentEvents()],
      [written, []],
    ] as const) {
      const copy = new Store();
      copy.restore(1, packr.pack(format));
      for (const kind of kinds) assert.deepEqual(copy.list(kind), store.list(kind));
      assert.deepEqual(copy.recentEvents(), events);
      assert.deepEqual(copy.find('secret', 'name', 's77'), [store.get('secret', 's77' as SecretId)]);
    }
  });

  it('is identical for a restored store and the original store, even after a field was removed', () => {
    const store = storeOf([]);
    const merge = (ManagerStatus: ClusterNode['ManagerStatus']): Entry => ({
      now,
      changes: [{ op: 'merge', kind: 'node', id: 'n' as NodeId, fields: { ManagerStatus } as never }],
    });
    const reachable = { Reachability: 'reachable', Addr: '10.0.0.1:2377' } as const;
    store.applyEntry(2, merge(reachable));
    store.applyEntry(3, {
      now,
      changes: [{ op: 'merge', kind: 'node', id: 'n' as NodeId, fields: { Attachments: [] } }],
    });
    store.applyEntry(4, merge(undefined));
    assert.ok(!('ManagerStatus' in store.get('node', 'n' as NodeId)!));
    const copy = new Store();
    copy.restore(4, store.snapshot());
    for (const one of [store, copy]) one.applyEntry(5, merge(reachable));
    assert.deepEqual(contents(copy), contents(store));
  });

  it('preserves every character', async () => {
    const labels = fc.dictionary(fc.string({ unit: 'grapheme' }), fc.string({ unit: 'binary' }), {
      noNullPrototype: true,
    });
    await fc.assert(
      fc.property(labels, (Labels) => {
        const store = storeOf([secret('a', Labels)]);
        const copy = new Store();
        copy.restore(1, store.snapshot());
        assert.deepEqual(contents(copy), contents(store));
      }),
      { examples: [[{ ['__proto__']: '', constructor: 'a', toString: 'b' }]] },
    );
  });

  it('consists of pieces, and is refused when any piece is missing', () => {
    const pieces = [...storeOf(many).snapshotPieces()];
    assert.ok(pieces.length > 5);
    for (let at = 0; at < pieces.length; at += 1) {
      const rest = Buffer.concat(pieces.filter((_, other) => other !== at));
      assert.throws(
        () => new Store().restore(9, rest),
        (error) => isShoalError(error, 'corrupted'),
        `without piece ${at}`,
      );
    }
  });

  it('contains the state at its start, even if objects change between two pieces', () => {
    const store = storeOf(Array.from({ length: 900 }, (_, at) => secret(`s${at}`)));
    const before = contents(store);
    const taken: Uint8Array[] = [];
    let changed = 0;
    for (const piece of store.snapshotPieces()) {
      taken.push(piece);
      // Start the changes only after the first secret was read. Before that, the snapshot does not rely on its copy of the secrets.
      if (changed === 0 && !Buffer.from(piece).includes('"s10"')) continue;
      changed += 1;
      const secrets = store.list('secret');
      const [removed, updated] = [secrets.at(-3 * changed)!, secrets.at(-5 * changed)!];
      const Spec = { ...updated.Spec, Labels: { changed: String(changed) } };
      // Finds the secret that comes first in the next piece.
      const last = [
        ...Buffer.from(piece)
          .toString()
          .matchAll(/"ID":"s(\d+)"/g),
      ].at(-1)?.[1];
      const next = `s${Number(last) + 1}` as SecretId;
      const changes = [
        { op: 'merge', kind: 'secret', id: next, fields: { Spec: { ...updated.Spec, Name: next } } },
        { op: 'remove', kind: 'secret', id: removed.ID },
        { op: 'merge', kind: 'secret', id: updated.ID, fields: { Spec } },
        { op: 'create', kind: 'secret', object: secret(`late ${changed}`) },
      ] as const;
      assert.deepEqual(store.applyEntry(1 + changed, { now, changes }), { ok: true });
    }
    assert.ok(changed > 3, 'in pieces');
    const copy = new Store();
    copy.restore(1, Buffer.concat(taken));
    assert.deepEqual(contents(copy), before);
  });

  it('is restored incrementally in both formats, and the restore completes only after the last byte', () => {
    const store = storeOf([...many, secret('long', { text: 'x'.repeat(100_000) })]);
    const tables = { node: store.list('node'), secret: store.list('secret') };
    const packr = new Packr({ useRecords: false, moreTypes: false });
    const first = packr.pack({
      version: 1,
      index: 1,
      tables,
      claims: { lastVxlanId: 0, last: [], resting: [] },
    });
    for (const [format, whole] of Object.entries({ first, second: Buffer.from(store.snapshot()) })) {
      const arriving = Buffer.alloc(whole.length, 0xc1);
      const copy = new Store();
      let arrivedBytes = 0;
      const steps = copy.restoreSteps(1, arriving, () => arrivedBytes);
      while (arrivedBytes < whole.length) {
        for (let step = 0; step < 3; step += 1) assert.equal(steps.next().done, false, format);
        assert.equal(copy.count('secret'), 0, format);
        const next = Math.min(whole.length, arrivedBytes + (arrivedBytes % 1_000 === 0 ? 7 : 993));
        whole.copy(arriving, arrivedBytes, arrivedBytes, next);
        arrivedBytes = next;
      }
      while (steps.next().done !== true);
      for (const kind of kinds) assert.deepEqual(copy.list(kind), store.list(kind), format);
    }
  });

  it('reuses only unchanged pages of the previous snapshot', async () => {
    const step = fc.record({
      op: fc.constantFrom('change', 'remove', 'create', 'keep', 'restore'),
      at: fc.nat(210),
    });
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 15 }), (steps) => {
        let store = storeOf(many.slice(0, 200));
        let index = 1;
        for (const { op, at } of [{ op: 'keep', at: 0 }, ...steps]) {
          index += 1;
          const id = `s${at}` as SecretId;
          if (op === 'keep') {
            const pieces = store.snapshotPieces();
            pieces.keptIn(Buffer.concat([...pieces]));
          } else if (op === 'restore') {
            const copy = new Store();
            copy.restore(index, store.snapshot());
            store = copy;
          } else {
            const Spec = { Name: id, Labels: { changed: String(index) } };
            const change = {
              change: { op: 'merge', kind: 'secret', id, fields: { Spec } },
              remove: { op: 'remove', kind: 'secret', id },
              create: { op: 'create', kind: 'secret', object: secret(`late-${index}`) },
            }[op] as Change;
            store.applyEntry(index, { now, changes: [change] });
          }
          const snapshot = store.snapshot();
          assert.deepEqual(contentsOf(snapshot).objects.secret, store.list('secret'));
          assert.equal(digestOf(snapshot), digestOf(writtenAnew(store)));
        }
      }),
      { numRuns: 50 },
    );
  });

  it('is encoded again only in the parts that changed', () => {
    const store = storeOf(many);
    const first = store.snapshotPieces();
    const whole = Buffer.concat([...first]);
    first.keptIn(whole);
    store.applyEntry(2, { now, changes: [{ op: 'remove', kind: 'secret', id: 's77' as SecretId }] });
    const again = [...store.snapshotPieces()];
    const anew = again.filter(({ buffer }) => buffer !== whole.buffer);
    const isSecrets = (piece: Uint8Array) => Buffer.from(piece).includes('"ID":"s');
    assert.ok(again.filter(isSecrets).length > 5);
    assert.equal(anew.filter(isSecrets).length, 1);
  });

  it('is refused when it contains an object twice', () => {
    const store = storeOf(many);
    const before = contents(store);
    const runs = [{ size: 2, encoded: undefined, values: () => [many[7]!, many[7]!], keepEncoded: () => {} }];
    const claims = { lastVxlanId: 0, last: [], resting: [] };
    const twice = new SnapshotChunks(5, 1, (kind) => (kind === 'secret' ? runs : []), [], claims);
    assert.throws(
      () => store.restore(5, Buffer.concat([...twice])),
      (error) => isShoalError(error, 'corrupted') && error.message.includes('s7 is there twice'),
    );
    assert.deepEqual(contents(store), before);
  });

  it('restores the same objects when removals have left gaps in the tables', () => {
    const [store, other] = [storeOf(many), storeOf(many.slice(400))];
    const changes = many.slice(0, 400).map(({ ID }) => ({ op: 'remove', kind: 'secret', id: ID }) as const);
    store.applyEntry(1, { now, changes });
    const [one, two] = [new Store(), new Store()];
    one.restore(1, store.snapshot());
    two.restore(1, other.snapshot());
    for (const kind of kinds) assert.deepEqual(one.list(kind), two.list(kind));
    assert.deepEqual(contents(one), contents(store));
  });
});
