import assert from 'node:assert/strict';
import { ShellPool } from '../../../agent/network/kernel/shell-pool.ts';
import { commandTest } from '../../../agent/self-tests/command-test.ts';
import { realClock } from '../../../cli/runtime.ts';
import { sendSignal } from '../../../proto/runtime/detached-process.ts';
import { processTree } from '../../../proto/runtime/process-activity.ts';
import { waitFor } from '../../lab/lab.ts';

describe('the self-test of commands', function () {
  this.timeout(30_000);

  /** Starts the command, and returns the results of four rounds. */
  async function watch(...command: string[]) {
    const shells = new ShellPool();
    const repaired: unknown[] = [];
    const record = (...repair: unknown[]) => void repaired.push(repair);
    const test = commandTest(shells.openRequests, realClock, { isAllowed: true, record });
    await shells.run(['true'], '');
    const ended = shells.run(command, '').catch(({ message }: Error) => message);
    const { pid } = [...shells.openRequests][0]!;
    const results = [await test.run(), await test.run(), await test.run()];
    await waitFor('the command to start', 10_000, async () => (await processTree(pid)).length > 1);
    return { test, pid, ended, repaired, results: [...results, await test.run()] };
  }

  it('kills a command that does nothing for three rounds, and names it', async () => {
    const { test, ended, repaired, results } = await watch('sleep', '1000');
    assert.deepEqual(results.slice(0, 3), [undefined, undefined, undefined]);
    const failure = await waitFor('the failure', 10_000, test.run);
    assert.deepEqual(failure, { test: 'command', subject: '', detail: 'sleep' });
    await test.repair?.();
    assert.deepEqual([await ended, repaired], ['sh ended unexpectedly', [['command', 'sleep']]]);
    assert.equal(await test.run(), undefined);
  });

  it('leaves a busy command alone', async () => {
    const { pid, results } = await watch('sh', '-c', 'while :; do :; done');
    sendSignal(-pid, 'SIGKILL');
    assert.deepEqual(results, [undefined, undefined, undefined, undefined]);
  });
});
