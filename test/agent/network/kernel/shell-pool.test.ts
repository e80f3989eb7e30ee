import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import * as fc from 'fast-check';
import { ShellPool } from '../../../../agent/network/kernel/shell-pool.ts';

const run = promisify(execFile);

describe('a pool of shells', function () {
  this.timeout(60_000);
  const shells = new ShellPool();

  it('passes parameters and input to a program, and returns its output unchanged', async () => {
    const text = fc.string({ unit: 'binary', maxLength: 40 }).filter((one) => !one.includes('\0'));
    const input = fc.string({ unit: 'binary', maxLength: 3_000 });
    await fc.assert(
      fc.property(text, input, fc.integer({ min: 0, max: 255 }), async (parameter, read, code) => {
        const script = 'printf %s "$1"; printf %s "$1" >&2; cat; exit "$2"';
        const ended = await shells.run(['sh', '-c', script, 'name', parameter, String(code)], read);
        assert.deepEqual(ended, { code, output: parameter + read, errors: parameter });
      }),
      { numRuns: 50 },
    );
  });

  it('continues with the next program when a program does not read its input', async () => {
    const much = 'exit 3\n'.repeat(100_000);
    for (const input of [much, 'exit 4\n', '']) {
      assert.deepEqual(await shells.run(['true'], input), { code: 0, output: '', errors: '' });
    }
    const { output } = await shells.run(['cat'], much);
    assert.ok(output === much);
  });

  it('reports a missing program as shells do', async () => {
    const { code, errors } = await shells.run(['no-such-program'], 'input');
    assert.equal(code, 127);
    assert.match(errors, /not found/);
  });

  it('runs several programs at once, and replaces a shell that has exited', async () => {
    const both = ['one', 'two'].map((word) => shells.run(['cat'], word));
    assert.deepEqual(
      (await Promise.all(both)).map(({ output }) => output),
      ['one', 'two'],
    );
    await assert.rejects(shells.run(['sh', '-c', 'kill -9 $PPID'], ''), /sh ended unexpectedly/);
    assert.equal((await shells.run(['echo', 'again'], '')).output, 'again\n');
  });

  it('does not keep the parent process running, and exits with the parent', async () => {
    const path = new URL('../../../../agent/network/kernel/shell-pool.js', import.meta.url).href;
    const program = `const { ShellPool } = await import('${path}');
      console.log((await new ShellPool().run(['sh', '-c', 'echo $PPID'], '')).output);`;
    const { stdout } = await run(process.execPath, ['--input-type=module', '-e', program]);
    const pid = Number(stdout);
    assert.ok(pid > 1);
    const { waitFor } = await import('../../../lab/lab.ts');
    await waitFor('the shell to end', 10_000, () => {
      try {
        process.kill(pid, 0);
        return false;
      } catch {
        return true;
      }
    });
  });
});
