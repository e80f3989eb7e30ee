/** Tests the work of shoal-hold, against a played engine. */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { connectToHold, holdAttachment } from '../../../agent/engine/docker/docker-attachments.ts';
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import { ResumableStream } from '../../../proto/engine/resumable-stream.ts';
import { realClock, waitFor } from '../wait.ts';

/** An engine with one container. `waits` has the responses to /wait, by their condition. */
class PlayedEngine {
  readonly clock = realClock();
  readonly program = new PassThrough();
  readonly waits = { 'next-exit': new PassThrough(), removed: new PassThrough() };
  isAttached = false;
  isLocked = false;
  inspections = 0;

  async stream({ query }: { query: { condition: 'next-exit' | 'removed' } }) {
    return this.waits[query.condition];
  }

  async hijack() {
    this.isAttached = true;
    return this.program;
  }

  async request() {
    this.inspections += 1;
    if (this.isLocked) throw new Error('no response');
    return { json: { State: { Pid: 1 } } };
  }
}

describe('shoal-hold', function () {
  this.timeout(30_000);
  let directory: string;
  let engine: PlayedEngine;
  let held: Promise<void>;
  let client: ResumableStream;
  const api = () => engine as unknown as EngineClient;

  beforeEach(async () => {
    directory = mkdtempSync(join(tmpdir(), 'shoal-hold-'));
    engine = new PlayedEngine();
    client = new ResumableStream();
    held = holdAttachment(api(), 'a', join(directory, 'hold-a.sock'));
    await waitFor(() => engine.isAttached, 10_000, 'the attachment');
  });

  afterEach(async () => {
    client.destroy();
    engine.waits.removed.end('{}');
    await held;
    rmSync(directory, { recursive: true });
  });

  async function output(): Promise<Buffer> {
    const socket = await connectToHold(api(), 'a', { program: [], directory });
    void client.carryOn(socket.ref());
    return buffer(client);
  }

  it('makes a program wait for its client, but reads the last output of a program that has exited', async () => {
    const chunk = Buffer.alloc(50_000);
    for (let count = 0; count < 120; count += 1) engine.program.write(chunk);
    engine.program.end();
    await waitFor(() => engine.inspections > 1, 10_000, 'two checks of the container');
    assert.equal(engine.program.readableEnded, false);
    // An engine answers no request about the container until that output has been read.
    engine.isLocked = true;
    await waitFor(() => engine.program.readableEnded, 10_000, 'the end of the output');
    engine.waits['next-exit'].end('{"StatusCode":4}');
    assert.equal((await output()).length, 120 * chunk.length);
    assert.deepEqual(client.outcome, { exitCode: 4 });
  });

  it('reports no exit code if the output has ended because the engine stopped', async () => {
    engine.program.end('part');
    engine.waits['next-exit'].destroy(new Error('aborted'));
    assert.equal(String(await output()), 'part');
    assert.deepEqual(client.outcome, { problem: 'the connection to its engine was lost (aborted)' });
  });
});
