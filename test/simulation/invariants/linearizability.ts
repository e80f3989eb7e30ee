/**
 * Checks that the history of a register is linearizable: each operation must appear to take effect at one moment between its call and its return
 * (Herlihy and Wing 1990). The search is Wing and Gong's algorithm, with Lowe's cache of visited states. A write with an unknown outcome may take effect
 * at any time after its call, or never.
 */

export interface RegisterOperation {
  readonly kind: 'read' | 'write' | 'swap';
  /** The value that was written or read. */
  readonly value: string;
  /** The value that a swap expected the register to have. */
  readonly expected?: string;
  /** `refused`: a swap found another value. `unknown`: there was no response. */
  readonly outcome: 'done' | 'refused' | 'unknown';
  /** `called` and `returned` are readings of a counter that all operations share. `returned` is infinite when there was no response. */
  readonly called: number;
  readonly returned: number;
}

/** Returns undefined when `history` is linearizable for a register that starts with `initial`. Otherwise describes where it fails. */
export function linearizabilityFault(
  history: readonly RegisterOperation[],
  initial: string,
): string | undefined {
  const operations = relevant(history).sort((left, right) => left.called - right.called);
  const seen = new Set<string>();
  let furthest = -1;
  let furthestState = initial;

  const search = (left: readonly RegisterOperation[], state: string): boolean => {
    if (left.every((operation) => operation.outcome === 'unknown')) return true;
    const key = `${state}|${left.map((operation) => operation.called).join(',')}`;
    if (seen.has(key)) return false;
    seen.add(key);
    if (operations.length - left.length > furthest) {
      furthest = operations.length - left.length;
      furthestState = state;
    }
    const firstReturn = Math.min(...left.map((operation) => operation.returned));
    for (const operation of left) {
      if (operation.called > firstReturn) break;
      const next = step(operation, state);
      if (next === undefined) continue;
      if (
        search(
          left.filter((other) => other !== operation),
          next,
        )
      )
        return true;
    }
    return false;
  };

  if (search(operations, initial)) return undefined;
  return `after ${furthest} of ${operations.length} operations the register held ${furthestState}, and no operation fits: ${describe(operations)}`;
}

/** The value after the operation; undefined when the operation is impossible in `state`. */
function step({ kind, value, expected, outcome }: RegisterOperation, state: string): string | undefined {
  switch (kind) {
    case 'read':
      return value === state ? state : undefined;
    case 'write':
      return value;
    case 'swap':
      if (outcome === 'refused') return state === expected ? undefined : state;
      return state === expected ? value : undefined;
  }
}

/** Drops reads without a response. Also drops unanswered writes whose value was never read, unless they may explain a refused swap. */
function relevant(history: readonly RegisterOperation[]): RegisterOperation[] {
  const seen = new Set<string>();
  for (const { kind, value, expected, outcome } of history) {
    if (kind === 'read' && outcome === 'done') seen.add(value);
    if (expected !== undefined && outcome !== 'refused') seen.add(expected);
  }
  const lastRefusal = Math.max(
    ...history.map(({ outcome, returned }) => (outcome === 'refused' ? returned : 0)),
    0,
  );
  return history.filter(({ kind, value, outcome, called }) => {
    if (outcome !== 'unknown') return true;
    return kind !== 'read' && (seen.has(value) || called < lastRefusal);
  });
}

function describe(operations: readonly RegisterOperation[]): string {
  return operations
    .map(({ kind, value, expected, outcome, called, returned }) => {
      const span = `${called}–${returned === Number.POSITIVE_INFINITY ? '?' : returned}`;
      return `${kind} ${expected === undefined ? '' : `${expected}→`}${value} ${outcome === 'done' ? '' : outcome} ${span}`.replace(
        / +/g,
        ' ',
      );
    })
    .join('; ');
}
