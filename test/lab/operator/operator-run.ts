/** Performs steps on a new cluster, and checks the data, the status and doctor's advice after each step. */
import type { Lab } from '../lab.ts';
import { checkAnswersSince, checkNewSnapshots, checkRoute, checkState } from './checks.ts';
import { Client, nowMs } from './client.ts';
import { type Coverage, combinationsOf } from './coverage.ts';
import { Machines } from './machines.ts';
import { firstModel, type Model } from './model.ts';
import { perform, type Step } from './operations.ts';
import { Operator } from './operator.ts';
import { followAdvice } from './remedies.ts';
import type { Round } from './rounds.ts';

/** While all nodes are up, the route must pass on every request during these operations. */
const losslessOperations: readonly Step['operation'][] = [
  'deploy',
  'change',
  'rename service',
  'roll back',
  'restart',
  'move',
];

export class OperatorRun {
  readonly #operator: Operator;
  readonly #log: (line: string) => void;
  readonly #covered = new Set<string>();
  #count = 0;

  private constructor(operator: Operator, log: (line: string) => void) {
    this.#operator = operator;
    this.#log = log;
  }

  /** Starts a run on `lab`, which must have four hosts. */
  static async start(
    lab: Lab,
    { stores, deployer }: Round,
    print: (line: string) => void,
  ): Promise<OperatorRun> {
    const log = (line: string) => print(`${String(nowMs()).padStart(8)} ms  ${line}`);
    const model = firstModel(stores, deployer);
    const machines = await Machines.prepare(lab, model);
    const client = await Client.start(
      lab,
      stores.map(({ name }) => name),
    );
    const operator = new Operator(machines, client, model, (line) => log(`    ${line}`));
    operator.edit();
    return new OperatorRun(operator, log);
  }

  get model(): Model {
    return this.#operator.model;
  }

  get covered(): Coverage {
    return this.#covered;
  }

  async step(step: Step): Promise<void> {
    const operator = this.#operator;
    const { model: before, atMs: sinceMs } = operator.begin();
    const conditions = [
      before.off && `${before.off} is off`,
      before.drained && `${before.drained} is drained`,
      !before.isUp && 'the project is down',
    ];
    this.#count += 1;
    this.#log(`${this.#count}. ${[Object.values(step).join(' '), ...conditions].filter(Boolean).join('; ')}`);
    await perform(operator, step);
    await checkState(operator);
    const isLossless = before.isUp && !before.off && losslessOperations.includes(step.operation);
    await checkRoute(operator, isLossless ? sinceMs : Infinity);
    checkAnswersSince(operator, before, sinceMs);
    await followAdvice(operator, { waitsForNode: true });
    await checkNewSnapshots(operator, before);
    for (const combination of combinationsOf(before, step)) this.#covered.add(combination);
  }

  stop(): void {
    this.#operator.client.stop();
  }
}
