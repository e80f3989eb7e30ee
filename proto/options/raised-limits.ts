/** The bounds that admins have raised for their own requests. Pure. In: the cluster's label, such as `mounts=2000,passwords=3200`. Out: bounds by name. */
import type { SwarmSpec } from '../objects/objects.ts';
import { routeLimits } from '../routes/route-limits.ts';
import { ShoalError } from '../runtime/errors.ts';
import { adminFactor, fieldLimits, type Limit, limits } from './limits.ts';

export const raisedLimitsLabel = 'shoal.limits';

const ranges = new Map<string, { readonly lowest: number; readonly highest?: number }>([
  ...[...fieldLimits, ...Object.values<Limit>(limits)].flatMap(({ name, most }) =>
    name ? [[name, { lowest: most * adminFactor }] as const] : [],
  ),
  ...Object.values(routeLimits).map((limit) => [limit.name, { ...limit, lowest: limit.most }] as const),
]);

const entriesOf = (label = '') => label.split(',').filter((entry) => entry !== '');
const nameOf = (entry: string) => entry.split('=')[0]!;
const numberOf = (entry: string) => Number(/^[^=]*=(\d{1,9})$/.exec(entry)?.[1]);

function faultOf(entry: string): string | undefined {
  const range = ranges.get(nameOf(entry));
  if (!range) return `names no limit: choose one of ${[...ranges.keys()].join(', ')}`;
  const { lowest, highest = 999_999_999 } = range;
  if (numberOf(entry) >= lowest && numberOf(entry) <= highest) return undefined;
  return `needs a whole number from ${lowest} to ${highest} after "="`;
}

/** Throws 'invalid-argument' for the first invalid entry of the label. */
export function checkRaisedLimits(label: string | undefined): void {
  const entry = entriesOf(label).find(faultOf);
  if (entry === undefined) return;
  throw new ShoalError(
    'invalid-argument',
    `Spec.Labels: ${raisedLimitsLabel}: ${JSON.stringify(entry)} ${faultOf(entry)} (docs/reference/limits.md)`,
  );
}

/** Leaves out invalid entries, because a stored label may predate its check. */
export function raisedLimitsOf(
  cluster: { Spec: Pick<SwarmSpec, 'Labels'> } | undefined,
): Map<string, number> {
  const valid = entriesOf(cluster?.Spec.Labels[raisedLimitsLabel]).filter((entry) => !faultOf(entry));
  return new Map(valid.map((entry) => [nameOf(entry), numberOf(entry)]));
}

/** Returns the label after `changes`. `NAME=NUMBER` sets a bound, and `NAME=` restores its default. */
export function withRaisedLimits(label: string | undefined, changes: readonly string[]): string {
  const kept = entriesOf(label).filter((entry) => !faultOf(entry));
  const byName = new Map(
    [...kept, ...changes.flatMap((one) => entriesOf(one))].map((entry) => [nameOf(entry), entry]),
  );
  return [...byName]
    .flatMap(([name, entry]) => (ranges.has(name) && entry === `${name}=` ? [] : entry))
    .join();
}
