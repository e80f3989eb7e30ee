/** Pure functions that track which combinations of operation, store and condition have run, and choose the next step. */
import type { SeededRandom } from '../../simulation/effects/random.ts';
import type { Model, StoreKind } from './model.ts';
import { type OperationName, operations, type Step, storesOf } from './operations.ts';

const conditions = ['all up', 'one down'] as const;
/** The weight of a step whose combination has not run yet. Other steps have the weight 1. */
const newWeight = 12;

export type Coverage = ReadonlySet<string>;

function operationsOf({ deployer }: Model): OperationName[] {
  const names = Object.keys(operations) as OperationName[];
  return names.filter((name) => operations[name].deployers?.includes(deployer) ?? true);
}

function keyOf(operation: OperationName, { name }: StoreKind, condition: string): string {
  return `${operation}: ${name}, ${condition}`;
}

export function combinationsOf(model: Model, step: Step): string[] {
  const stores = operations[step.operation].concerns?.(model) ?? storesOf(model, step);
  return stores.map((store) => keyOf(step.operation, store, conditions[model.off ? 1 : 0]));
}

/** Chooses an operation and then one of its steps, preferring combinations that have not run yet. */
export function nextStep(
  model: Model,
  covered: Coverage,
  random: SeededRandom,
  without: readonly string[],
): Step {
  // Always begins with `up`, because the cluster knows a directory only after a service has started with it.
  if (covered.size === 0) return { operation: 'up' };
  // Prefers `up`, because most operations need a running project. If `up` was refused, the node that is off must be powered on first.
  const urgent = model.isUpRefused ? 'power on' : 'up';
  const isNew = (step: Step) => combinationsOf(model, step).some((key) => !covered.has(key));
  const choices = operationsOf(model)
    .filter((operation) => !without.includes(operation))
    .flatMap((operation) => {
      const steps = operations[operation].targets(model).map((target) => ({ operation, ...target }));
      const fresh = steps.filter(isNew);
      if (fresh.length > 0) return Array<Step[]>(newWeight).fill(fresh);
      return steps.length === 0 ? [] : Array<Step[]>(operation === urgent ? 3 * newWeight : 1).fill(steps);
    });
  const steps = choices[random.integer(choices.length)]!;
  return steps[random.integer(steps.length)]!;
}

/** A table with a line for each operation and a column for each kind of store. */
export function coverageText(model: Model, covered: Coverage): string {
  const { stores } = model;
  const row = (first: string, cells: readonly string[]) =>
    [first.padEnd(26), ...cells.map((cell) => cell.padEnd(10))].join('').trimEnd();
  const lines = operationsOf(model)
    .filter((operation) => operation !== 'activate')
    .map((operation) => ({
      operation,
      cells: stores.map((store) =>
        conditions
          .filter((condition) => (operations[operation].condition ?? condition) === condition)
          .map((condition) => (covered.has(keyOf(operation, store, condition)) ? condition.slice(4) : '-')),
      ),
    }));
  const marks = lines.flatMap(({ cells }) => cells.flat());
  return [
    row(
      '',
      stores.map(({ name }) => name),
    ),
    ...lines.map(({ operation, cells }) =>
      row(
        operation,
        cells.map((cell) => cell.join(' ')),
      ),
    ),
    `${marks.filter((mark) => mark !== '-').length} of ${marks.length} combinations have run (up: all nodes up, down: one node down).`,
  ].join('\n');
}
