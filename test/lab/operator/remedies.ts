/** Runs `shoal doctor` and the commands that it recommends, and checks that they fix the problems. */
import assert from 'node:assert/strict';
import type { Finding } from '../../../cli/diagnosis/finding.ts';
import type { Remedy } from '../../../proto/api/problems.ts';
import { waitFor } from '../lab.ts';
import { checkAnswersSince, checkState, settleMs } from './checks.ts';
import { projectName } from './forms.ts';
import {
  type Contents,
  contentsAt,
  isHealthy,
  lastSnapshot,
  type Model,
  removed,
  replaced,
  runs,
  type Store,
  volumesOf,
  withStores,
} from './model.ts';
import type { Operator, Result } from './operator.ts';

/**
 * Applies a recommended command's effect to the model. Unknown commands are assumed to change nothing, and the later checks verify that. `copyOf`
 * returns the expected contents of a copy, based on the age that doctor reported for the copy.
 */
function effectOf(command: string, model: Model, result: Result, copyOf: (store: Store) => Contents): Model {
  const [, noun, verb, ...words] = command.split(' ');
  const host = words.find((word) => /^h\d$/.test(word));
  if (noun === 'node' && command.includes('--availability active')) return { ...model, drained: undefined };
  const store = model.stores.find((one) => volumesOf(one).some((volume) => words.includes(volume)));
  if (noun !== 'volume' || !store) return model;
  const withData = (contents: Contents | undefined) =>
    replaced(
      model,
      store,
      contents ?? assert.fail(`the model knows no data for \`${command}\``),
      result,
      host,
    );
  switch (verb) {
    case 'move':
      return withStores(model, [store], () => ({ host }));
    case 'rm':
      return removed(model, [store], result);
    case 'restore':
      return withData(
        (store.snapshots.find(({ id }) => words.includes(id)) ?? lastSnapshot(store))?.contents,
      );
    case 'copy':
      return withData(copyOf(store));
    case 'assign': {
      const assigned = withData(words.includes('--empty') ? [] : copyOf(store));
      return withStores(assigned, [store], () => ({ hasStartedAgain: true }));
    }
    default:
      return model;
  }
}

function findingsOfSameStore({ stores }: Model, finding: Finding, findings: readonly Finding[]): Finding[] {
  const places = stores
    .map((store) => volumesOf(store).map((volume) => `volume ${volume}`))
    .find((ofStore) => ofStore.includes(finding.where));
  return findings.filter(
    ({ where, kind }) => where !== finding.where && kind === finding.kind && places?.includes(where),
  );
}

function textOf(findings: readonly Finding[]): string {
  return findings.map((finding) => JSON.stringify(finding)).join('\n');
}

async function askDoctor(operator: Operator): Promise<Finding[]> {
  const { stdout, output } = await operator.shell('shoal doctor --format json');
  assert.ok(stdout.startsWith('[') && !/^Error: /m.test(output), `doctor has failed:\n${output}`);
  // An application fails repeatedly while its database is away, and that stays listed for a day.
  return (JSON.parse(stdout) as Finding[]).filter(({ kind }) => kind !== 'repeated-failures');
}

/** Waits until doctor reports the node that is down and the services that can't run. No other node or service may be reported. */
function trueFindings(operator: Operator): Promise<Finding[]> {
  const { model } = operator;
  const waiting = model.stores.filter((store) => model.isUp && !runs(model, store));
  const services = waiting.map(({ name }) => `service ${projectName}_${model.settings[name]!.service}`);
  const required = [...services, ...(model.off ? [model.off] : [])];
  const volumes = model.stores
    .filter((store) => !runs(model, store))
    .flatMap(volumesOf)
    .map((volume) => `volume ${volume}`);
  const allowed = isHealthy(model) ? [] : [...required, ...volumes, 'cluster'];
  return waitFor('doctor to report what is wrong, and nothing else', settleMs, async () => {
    const findings = await askDoctor(operator);
    // The model does not track failed backups, so findings about backups are allowed. Their remedies must still work.
    const untrue = findings.filter(({ where, kind }) => kind !== 'backup' && !allowed.includes(where));
    const missing = required.filter(
      (one) => !findings.some(({ where, planned }) => where === one && !planned),
    );
    assert.ok(untrue.length === 0, `doctor reports:\n${textOf(untrue)}`);
    assert.ok(
      missing.length === 0,
      `doctor does not report ${missing.join(', ')}, only:\n${textOf(findings)}`,
    );
    return findings;
  });
}

/**
 * Returns the first remedy whose command changes something. It skips remedies that start or remove a host, which are separate
 * operations. It also skips copies of unknown age, because the model can't predict their contents, and an empty volume for a subpath,
 * which Docker doesn't create.
 */
function bestRemedy(
  { off, stores }: Model,
  advice: Finding['advice'],
  waitsForNode: boolean,
): Remedy | undefined {
  const emptiesSubpath = (command: string) =>
    stores.some(
      ({ mount, volume }) =>
        mount === 'subpath' && command.includes(` ${volume} `) && command.endsWith('--empty'),
    );
  const remedy = advice.find(
    ({ Text, Command, IsReadOnly, Host }) =>
      Command &&
      !IsReadOnly &&
      !(off && Host === off) &&
      !Text.includes('age is unknown') &&
      !emptiesSubpath(Command),
  );
  const { Command = '', Host } = remedy ?? {};
  assert.equal(Host, undefined, `doctor recommends \`${Command}\` on ${Host}, which has no fault`);
  const isPostponed =
    /node (demote|rm)/.test(Command) || (waitsForNode && /volume (restore|assign|rm)/.test(Command));
  return off && isPostponed ? undefined : remedy;
}

/**
 * Runs the best command for each problem, until no problem has a command left. With `waitsForNode`, a host that is off keeps its
 * data and stays in the cluster.
 */
export async function followAdvice(
  operator: Operator,
  { waitsForNode }: { waitsForNode: boolean },
): Promise<void> {
  const followed = new Set<string>();
  for (;;) {
    const findings = await trueFindings(operator);
    const remedyOf = ({ advice }: Finding) => bestRemedy(operator.model, advice, waitsForNode);
    const finding = findings.find(remedyOf);
    if (!finding) {
      assert.ok(
        !isHealthy(operator.model) || findings.length === 0,
        `doctor has no command for:\n${textOf(findings)}`,
      );
      return;
    }
    const { Command: first = '', DataFrom = '' } = remedyOf(finding)!;
    // A store runs only when it has all of its volumes. A restore or a move brings them together.
    const others = /^shoal volume (assign|rm) /.test(first)
      ? findingsOfSameStore(operator.model, finding, findings)
      : [];
    const command = [first, ...others.flatMap((other) => remedyOf(other)?.Command ?? [])].join(' && ');
    assert.ok(!followed.has(command), `doctor recommends \`${command}\` again:\n${textOf([finding])}`);
    followed.add(command);
    operator.log(`doctor: ${finding.where}: ${finding.what}`);
    const { model: before, atMs: sinceMs } = operator.begin();
    const copyOf = (store: Store) =>
      contentsAt(operator.history, store, Date.parse(DataFrom) - performance.timeOrigin);
    await operator.run(command, (model, interval) =>
      command.split(' && ').reduce((next, one) => effectOf(one, next, interval, copyOf), model),
    );
    await checkState(operator);
    checkAnswersSince(operator, before, sinceMs);
    await waitFor(`\`${command}\` to end the problem ${textOf([finding])}`, settleMs, async () =>
      (await askDoctor(operator)).every(
        ({ where, kind }) => where !== finding.where || kind !== finding.kind,
      ),
    );
  }
}
