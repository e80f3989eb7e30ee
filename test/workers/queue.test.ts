import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { type Job, JobQueue, nextLimit } from './queue.ts';

describe('the queue of test files', () => {
  it('hands out each job once, in order and within the limit, and runs jobs that need an idle machine last, one at a time', async () => {
    const limits = fc.iterator(fc.integer({ min: 1, max: 4 }), { minLength: Infinity });
    await fc.assert(
      fc.property(fc.array(fc.boolean(), { maxLength: 20 }), limits, (quiet, limit) => {
        const jobs = quiet.map(
          (needsQuiet, at): Job => ({ path: '', name: `${at}`, timeoutMs: 1, needsQuiet }),
        );
        const queue = new JobQueue(jobs);
        const running: Job[] = [];
        const taken: Job[] = [];
        while (!queue.isDone) {
          const most = limit.next().value!;
          const job = queue.take(most);
          if (job === undefined) {
            assert.ok(running.length > 0, 'no job runs, and none is handed out');
            queue.end(running.splice(most % running.length, 1)[0]!);
            continue;
          }
          running.push(job);
          taken.push(job);
          assert.ok(running.length <= (running.some(({ needsQuiet }) => needsQuiet) ? 1 : most));
        }
        assert.deepEqual(taken, [
          ...jobs.filter((job) => !job.needsQuiet),
          ...jobs.filter((job) => job.needsQuiet),
        ]);
      }),
    );
  });

  it('runs one background job beyond the limit, more when the other jobs leave room, and a quiet job after them all', () => {
    const job = (name: string): Job => {
      return {
        path: '',
        name,
        timeoutMs: 1,
        isBackground: name.startsWith('back'),
        needsQuiet: name === 'quiet',
      };
    };
    const jobs = ['quiet', 'back1', 'back2', 'back3', 'a', 'b', 'c'].map(job);
    const queue = new JobQueue(jobs);
    const startedAfter = (...ended: string[]): string[] => {
      for (const one of jobs) if (ended.includes(one.name)) queue.end(one);
      const started: string[] = [];
      for (let next = queue.take(2); next; next = queue.take(2)) started.push(next.name);
      return started;
    };
    assert.deepEqual(startedAfter(), ['a', 'b', 'back1']);
    assert.deepEqual(startedAfter('a'), ['c']);
    assert.deepEqual(startedAfter('back1'), ['back2']);
    assert.deepEqual(startedAfter('b', 'c'), ['back3']);
    assert.deepEqual(startedAfter('back2'), []);
    assert.deepEqual(startedAfter('back3'), ['quiet']);
  });

  it('runs four jobs that mostly wait beyond the limit, and a quiet job after them', () => {
    const job = (name: string, more = {}): Job => ({ path: '', name, timeoutMs: 1, ...more });
    const waiting = ['w1', 'w2', 'w3', 'w4', 'w5'].map((name) => job(name, { mostlyWaits: true }));
    const others = [
      job('a'),
      job('b'),
      job('back', { isBackground: true }),
      job('quiet', { needsQuiet: true }),
    ];
    const jobs = [...others, ...waiting];
    const queue = new JobQueue(jobs);
    const startedAfter = (...ended: string[]): string[] => {
      for (const one of jobs) if (ended.includes(one.name)) queue.end(one);
      const started: string[] = [];
      for (let next = queue.take(1); next; next = queue.take(1)) started.push(next.name);
      return started;
    };
    assert.deepEqual(startedAfter(), ['w1', 'w2', 'w3', 'w4', 'a', 'back']);
    assert.deepEqual(startedAfter('w1'), ['w5']);
    assert.deepEqual(startedAfter('w2', 'w3', 'w4'), []);
    assert.deepEqual(startedAfter('a'), ['b']);
    assert.deepEqual(startedAfter('b', 'back'), []);
    assert.deepEqual(startedAfter('w5'), ['quiet']);
  });
});

describe('the number of files that run at once', () => {
  for (const [title, limit, cores, idleCores, running, expected] of [
    ['grows by one while half a core is idle', 2, 2, 0.5, 2, 3],
    ['does not grow further before the additional file has started', 3, 2, 1, 2, 3],
    ['stays while a little time is idle', 4, 2, 0.3, 4, 4],
    ['falls without idle time', 4, 2, 0, 4, 3],
    ['is at least the number of cores', 2, 2, 0, 2, 2],
    ['is at most three for each core', 6, 2, 2, 6, 6],
    ['is at most eight on a large machine', 8, 64, 50, 8, 8],
  ] as const) {
    it(title, () => assert.equal(nextLimit(limit, { cores, idleCores, running }), expected));
  }
});
