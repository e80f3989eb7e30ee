import assert from 'node:assert/strict';
import { decodeEntry, encodeEntry } from '../../../manager/model/change.ts';
import type { SecretId } from '../../../proto/objects/ids.ts';
import type { Secret } from '../../../proto/objects/objects.ts';

const now = Date.UTC(2026, 5, 1);

function secretWith(Labels: Record<string, string>): Secret {
  const times = { Version: { Index: 0 }, CreatedAt: '', UpdatedAt: '' };
  return { ID: 'a' as SecretId, ...times, Spec: { Name: 'a', Labels } };
}

describe('manager/model/change', () => {
  it('an encoded log entry decodes to the original entry', () => {
    const entry = {
      now,
      changes: [{ op: 'create', kind: 'secret', object: secretWith({ a: 'b' }) }],
    } as const;
    assert.deepEqual(decodeEntry(encodeEntry(entry)), entry);
  });

  it('renames the key __proto__ in both short and long entries, so that every manager decodes the same entry', () => {
    const odd = { op: 'create', kind: 'secret', object: secretWith({ ['__proto__']: 'x' }) } as const;
    for (const times of [1, 300]) {
      const [first] = decodeEntry(encodeEntry({ now, changes: Array(times).fill(odd) })).changes;
      assert.ok(first?.op === 'create' && first.kind === 'secret');
      assert.deepEqual(Object.entries(first.object.Spec.Labels), [['__proto_', 'x']]);
      assert.equal(Object.getPrototypeOf(first.object.Spec.Labels), Object.prototype);
    }
  });
});
