/**
 * Tests that the same flags of `service create` and `service update` give the same spec, or are both refused, with our client and
 * with the docker CLI 28. fast-check generates the command lines. SHOAL_FLAG_LINES sets their number, and SHOAL_SEED gives other lines.
 */
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import * as fc from 'fast-check';
import { dockerProgram, runDocker } from '../clients.ts';
import { describeOutcomes, FlagComparison, isSame, type Outcomes } from './comparison.ts';
import { exceptions } from './exceptions.ts';
import { createFlags, otherFlags, updateFlags } from './flag-values.ts';
import { createLines, type Line, updateLines } from './lines.ts';

const samples = { numRuns: Number(process.env.SHOAL_FLAG_LINES ?? 60) };
const clientsAtOnce = 3;

/** Returns the command lines for which the clients differ and no exception applies. Several lines run in parallel. */
async function differences(
  lines: readonly Line[],
  run: (line: Line) => Promise<Outcomes | undefined>,
): Promise<string[]> {
  const found: string[] = [];
  const rest = [...lines];
  const work = async (): Promise<void> => {
    for (let line = rest.shift(); line !== undefined; line = rest.shift()) {
      const outcomes = await run(line);
      if (!outcomes || isSame(outcomes)) continue;
      if (!exceptions.some((one) => one.explains(line.flags, line.before)))
        found.push(`${JSON.stringify(line)}\n${describeOutcomes(outcomes)}`);
    }
  };
  await Promise.all(Array.from({ length: clientsAtOnce }, work));
  return found;
}

describe('flags of service create and update: the same specs as from docker', function () {
  this.timeout(120_000 + samples.numRuns * 1_000);
  let comparison: FlagComparison;
  before(async function () {
    if (!existsSync(dockerProgram)) this.skip();
    comparison = await FlagComparison.start();
  });
  after(() => comparison?.stop());

  it('each flag of docker is tested', async () => {
    const tested = { create: createFlags(''), update: updateFlags };
    for (const [command, flags] of Object.entries(tested)) {
      const { stdout } = await runDocker(comparison.socket, ['service', command, '--help']);
      const known = [...stdout.matchAll(/^ +(?:-\w, )?(--[\w-]+)/gm)].map(([, flag]) => flag!);
      assert.deepEqual(
        known.filter((flag) => !flags.has(flag) && !otherFlags.includes(flag)),
        [],
      );
    }
  });

  const check = (found: readonly string[]): void =>
    assert.equal(found.length, 0, `${found.length} of ${samples.numRuns}:\n${found.slice(0, 5).join('\n')}`);

  it('service create sends the same specs as docker for generated flags', async () => {
    const lines = await fc.sample(createLines(comparison.folder), samples);
    check(await differences(lines, (line) => comparison.create(line.flags)));
  });

  for (const flags of [['--limit-pids=-1'], ['--mode=replicated-job', '--max-concurrent=10']]) {
    it(`${flags.join(' ')} gives the same spec`, async () => {
      check(await differences([{ flags, before: [] }], (line) => comparison.create(line.flags)));
    });
  }

  it('service update sends the same specs as docker for generated flags', async () => {
    const lines = await fc.sample(updateLines(comparison.folder), samples);
    check(await differences(lines, (line) => comparison.update(line.before, line.flags)));
  });
});
