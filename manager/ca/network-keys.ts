/**
 * Rotates the keys for the overlay networks of Docker Engine workers. Those workers create no overlay network unless they get
 * exactly three keys per subsystem (gossip, data). They encrypt with the middle key, so every worker has a key before it is used
 * and for a while after. The oldest key is replaced every twelve hours, as in SwarmKit.
 */
import type { NewId } from '../../proto/objects/ids.ts';
import type { Cluster, NetworkKey } from '../../proto/objects/objects.ts';
import { nothing, type Reconciler, reconciliation } from '../model/reconciler-interface.ts';
import { beganAt } from '../model/stored-time.ts';

export const rotationPeriodMs = 12 * 3_600_000;
const keyBits = 128n;
const keysKey = 'keys';

export const networkKeyRotation: Reconciler = {
  name: 'network-keys',
  keysFor: (event) => (event.kind === 'cluster' && event.op === 'create' ? [keysKey] : []),
  allKeys: () => [keysKey],
  reconcile(view, _key, now, newId, steadySince) {
    const cluster = view.cluster();
    if (!cluster) return nothing;
    const stored = cluster.Private.NetworkKeysSince ?? Date.parse(cluster.CreatedAt);
    const since = beganAt(stored, { now, steadySince });
    if (now < since + rotationPeriodMs) return reconciliation([], since + rotationPeriodMs);
    const Private: Cluster['Private'] = {
      ...cluster.Private,
      NetworkKeys: rotated(cluster.Private.NetworkKeys, newId),
      NetworkKeysSince: now,
    };
    const change = { op: 'update', kind: 'cluster', object: { ...cluster, Private } } as const;
    return reconciliation([change], now + rotationPeriodMs);
  },
};

/** Replaces each subsystem's oldest key by a new key with the highest Lamport time. */
export function rotated(keys: readonly NetworkKey[], newId: NewId): NetworkKey[] {
  let last = Math.max(0, ...keys.map((key) => key.LamportTime));
  const subsystems = [...new Set(keys.map((key) => key.Subsystem))];
  return subsystems.flatMap((Subsystem) => {
    const rising = keys
      .filter((key) => key.Subsystem === Subsystem)
      .sort((a, b) => a.LamportTime - b.LamportTime);
    last += 1;
    return [...rising.slice(1), { Subsystem, LamportTime: last, Key: keyOf(newId()) }];
  });
}

/** Converts an id to 16 bytes in base64. An id has 25 random digits of base 36, which are 129 bits. */
function keyOf(id: string): string {
  const digits = [...id].reduce((sum, digit) => sum * 36n + BigInt(Number.parseInt(digit, 36)), 0n);
  const hex = BigInt.asUintN(Number(keyBits), digits).toString(16).padStart(32, '0');
  return Buffer.from(hex, 'hex').toString('base64');
}
