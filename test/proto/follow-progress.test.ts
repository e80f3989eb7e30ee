import assert from 'node:assert/strict';
import { followProgress, jsonLines } from '../../proto/api/follow-progress.ts';
import type { Progress, ProgressState } from '../../proto/api/progress.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import type { Clock } from '../../proto/runtime/runtime.ts';

/** Follows connections that each send their states, and end or throw. The last one repeats. Time passes only during pauses. */
function follow(connections: (ProgressState | Error)[][], onProgress?: () => void, signal?: AbortSignal) {
  let nowMs = 0;
  const clock: Clock = {
    now: () => nowMs,
    monotonicMs: () => nowMs,
    after(delayMs, action) {
      nowMs += delayMs;
      action();
      return { cancel() {} };
    },
  };
  async function* open() {
    for (const step of connections.length > 1 ? connections.shift()! : connections[0]!) {
      if (step instanceof Error) throw step;
      yield { State: step } as Progress;
    }
  }
  return { end: followProgress({ clock, open, onProgress, signal }), nowMs: () => nowMs };
}

describe('the loop that follows a deploy', () => {
  const election = new ShoalError('no-quorum', 'no leader');

  it('outlasts lost connections, streams that end early, and elections', async () => {
    const { end } = follow([['waiting', new Error('reset')], ['waiting'], [election], ['waiting', 'failed']]);
    assert.equal((await end)?.State, 'failed');
  });

  it('gives up after a minute without a message, and at once after a refusal', async () => {
    const silent = follow([['waiting'], [election]]);
    await assert.rejects(silent.end, /no leader/);
    assert.equal(Math.floor(silent.nowMs() / 1000), 60);
    const refused = follow([[new ShoalError('permission-denied', 'refused')]]);
    await assert.rejects(refused.end, /refused/);
    assert.equal(refused.nowMs(), 0);
  });

  it('ends after an interruption, and with the caller’s error, even if that looks temporary', async () => {
    const interrupt = new AbortController();
    assert.equal(await follow([['waiting']], () => interrupt.abort(), interrupt.signal).end, undefined);
    const late = follow([['waiting']], () => {
      throw election;
    });
    await assert.rejects(late.end, /no leader/);
    assert.equal(late.nowMs(), 0);
  });

  it('reads lines that are split within a character', async () => {
    async function* bytes() {
      for (const byte of Buffer.from('"ü"\n2\n')) yield Uint8Array.of(byte);
    }
    const values: unknown[] = [];
    for await (const value of jsonLines(bytes())) values.push(value);
    assert.deepEqual(values, ['ü', 2]);
  });
});
