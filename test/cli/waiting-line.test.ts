import assert from 'node:assert/strict';
import {
  endWaitingLine,
  lendingTerminal,
  startWaitingLine,
  type Terminal,
  waitingFor,
} from '../../cli/client/waiting-line.ts';
import { VirtualClock } from '../simulation/effects/clock.ts';

const erase = '\x1b[K';
const lineFor = (subject: string, seconds: number) => `${erase}  Waiting for ${subject} (${seconds} s)\r`;

describe('cli: the line that says what a command waits for', () => {
  let clock: VirtualClock;
  let terminal: Terminal;
  let written: string[];
  let isReading: boolean;

  /** Returns what the terminal has got since the last call. */
  function during(ms: number): string {
    const endMs = clock.monotonicMs() + ms;
    while ((clock.nextDueMs() ?? Infinity) <= endMs) clock.fireNext();
    return written.splice(0).join('');
  }

  beforeEach(() => {
    clock = new VirtualClock();
    written = [];
    isReading = false;
    const output = () => ({ isTTY: true, columns: 60, write: (text: string) => written.push(text) > 0 });
    terminal = { stdout: output(), stderr: output(), isReading: () => isReading };
    startWaitingLine(clock, terminal);
  });
  afterEach(endWaitingLine);

  it('appears after each silent second, and makes way for output', () => {
    assert.equal(during(750), '');
    assert.equal(during(1_250), lineFor('the cluster', 1) + lineFor('the cluster', 2));
    terminal.stdout.write('web\n');
    assert.equal(during(750), `${erase}web\n`);
    assert.equal(during(250), lineFor('the cluster', 3));
  });

  it('leaves nothing behind at its end', () => {
    during(1_000);
    endWaitingLine();
    assert.equal(clock.nextDueMs(), undefined);
    terminal.stderr.write('done\n');
    assert.equal(during(5_000), `${erase}done\n`);
  });

  it('names the newest wait, without control characters and cut to one line', async () => {
    void waitingFor('web', new Promise(() => {}));
    const inner = Promise.withResolvers<void>();
    const failing = waitingFor(`\x07${'x'.repeat(100)}`, inner.promise);
    const shown = during(1_000).slice(erase.length, -1);
    assert.match(shown, /^ {2}Waiting for \?x+/);
    assert.equal(shown.length, 59);
    inner.reject(new Error('failed'));
    await assert.rejects(failing, /failed/);
    assert.equal(during(250), lineFor('web', 1));
  });

  it('stays away from a question, a progress bar and typed input', () => {
    for (const text of ['Remove it? [y/N] ', '\x1b[18G', '\r\x1b[2Kcopying: [==  ]']) {
      terminal.stderr.write(text);
      assert.equal(during(2_000), text);
    }
    terminal.stderr.write('\r\x1b[2K');
    isReading = true;
    assert.equal(during(2_000), '\r\x1b[2K');
    isReading = false;
    assert.equal(during(250), lineFor('the cluster', 8));
  });

  it('draws nothing after its mark while any other program may ask for a password', async () => {
    const login = Promise.withResolvers<void>();
    const lent = lendingTerminal('Logging in', () => login.promise);
    await lendingTerminal('Working', () => {});
    assert.equal(during(5_000), `${erase}Logging in\r`);
    login.resolve();
    await lent;
    assert.equal(during(250), erase + lineFor('the cluster', 5));
  });
});
