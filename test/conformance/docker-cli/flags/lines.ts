/** Command lines for `service create` and `service update`, written by fast-check from the values of flag-values.ts. */
import * as fc from 'fast-check';
import type { Flags } from './comparison.ts';
import { createFlags, type FlagValues, updateFlags } from './flag-values.ts';

const mostFlags = 5;
/** A pair of create and update lines draws from at most this many flag names, so that the update changes values that the create line set. */
const mostNames = 4;

/** A command line. For an update, `before` has the flags that create the service. */
export interface Line {
  readonly flags: Flags;
  readonly before: Flags;
}

type Table = ReadonlyMap<string, FlagValues>;

/** Picks an unusual value only occasionally, because a refusal of one value would leave the line's other values untested. */
function mixedValue({ usual, unusual }: FlagValues): fc.Arbitrary<string> {
  return fc.oneof(
    { arbitrary: fc.constantFrom(...usual), weight: 8 },
    { arbitrary: fc.constantFrom(...(unusual.length > 0 ? unusual : usual)), weight: 1 },
  );
}

const usualValue = ({ usual }: FlagValues): fc.Arbitrary<string> => fc.constantFrom(...usual);

/** Generates a few flags with values. Any flag except a boolean flag may be repeated. */
function flagsOf(table: Table, value: (values: FlagValues) => fc.Arbitrary<string>): fc.Arbitrary<Flags> {
  const flag = fc.constantFrom(...table).chain(([name, values]) =>
    value(values).map((text) => {
      const whole = `${name}=${text}`;
      return { key: values.isSwitch ? name : whole, whole };
    }),
  );
  return fc
    .uniqueArray(flag, { minLength: 1, maxLength: mostFlags, selector: ({ key }) => key })
    .map((flags) => flags.map(({ whole }) => whole));
}

/** Generates lines for `service create`. `files` has the same meaning as in createFlags. */
export function createLines(files: string): fc.Arbitrary<Line> {
  return flagsOf(createFlags(files), mixedValue).map((flags) => ({ flags, before: [] }));
}

/** Generates lines for `service update`. */
export function updateLines(files: string): fc.Arbitrary<Line> {
  const created = createFlags(files);
  const only = (table: Table, names: readonly string[]): Table =>
    new Map([...table].filter(([flag]) => names.includes(flag.replace(/-(?:add|rm)$/, ''))));
  const names = [...created.keys()].filter((name) => only(updateFlags, [name]).size > 0);
  return fc.subarray(names, { minLength: 1, maxLength: mostNames }).chain((common) =>
    fc.record({
      flags: flagsOf(only(updateFlags, common), mixedValue),
      before: flagsOf(only(created, common), usualValue),
    }),
  );
}
