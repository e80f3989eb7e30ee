import assert from 'node:assert/strict';
import { delay } from '../../../proto/runtime/runtime.ts';
import { VirtualClock } from './clock.ts';
import { SimulatedDisk } from './disk.ts';
import { diskOf, SimulatedProcess } from './process.ts';
import { passTime } from './turns.ts';

const made = (): { clock: VirtualClock; process: SimulatedProcess } => {
  const clock = new VirtualClock();
  return { clock, process: new SimulatedProcess(clock, () => 250) };
};

describe('simulated process', () => {
  it('has a wall clock that can be wrong, while its timers stay accurate', async () => {
    const { clock, process } = made();
    assert.equal(process.now(), clock.now() + 250);
    await clock.runFor(delay(process, 40), 100);
    assert.equal(process.monotonicMs(), 40);
  });

  it('handles events that arrived during a pause in order, before new events', async () => {
    const { clock, process } = made();
    const heard: string[] = [];
    process.after(10, () => heard.push('first'));
    process.after(20, () => heard.push('second'));
    process.pause();
    await clock.run(30);
    assert.equal(heard.length, 0);
    process.resume();
    process.run(() => heard.push('third'));
    process.after(10, () => heard.push('fourth'));
    await clock.run(30);
    assert.deepEqual(heard, ['first', 'second', 'third', 'fourth']);
  });

  it('handles one event per interval, in order, while its event loop lags', async () => {
    const { clock, process } = made();
    const heard: [string, number][] = [];
    const hear = (what: string) => () => heard.push([what, clock.monotonicMs()]);
    process.beLate(100);
    process.run(hear('first'));
    process.after(10, hear('second'));
    process.after(60, hear('third'));
    await clock.run(150);
    assert.equal(process.isLateBy(50), true);
    process.beLate(0);
    process.after(10, hear('fourth'));
    await clock.run(100);
    assert.deepEqual(heard, [
      ['first', 0],
      ['second', 100],
      ['third', 100],
      ['fourth', 200],
    ]);
    assert.equal(process.isLateBy(0), false);
  });

  it('advances its clock while it is busy, and handles nothing else meanwhile', async () => {
    const { clock, process } = made();
    const heard: number[] = [];
    process.run(() => process.work(30));
    assert.equal(process.monotonicMs(), 30);
    process.after(10, () => heard.push(clock.monotonicMs()));
    await clock.run(50);
    assert.deepEqual(heard, [30]);
  });

  it('does not fire a timer that was cancelled while it was queued', async () => {
    const { clock, process } = made();
    const heard: string[] = [];
    const timer = process.after(10, () => heard.push('called off'));
    process.pause();
    await clock.run(20);
    timer.cancel();
    process.resume();
    await clock.run(20);
    assert.deepEqual(heard, []);
  });

  it('stops its timers, promises and disk when it is killed', async () => {
    const { clock, process } = made();
    const inner = new SimulatedDisk({ clock, flushMs: 5 });
    const disk = diskOf(process, inner);
    const heard: string[] = [];
    process.after(10, () => heard.push('timer'));
    void process.hold(delay(clock, 10)).then(() => heard.push('promise'));
    void disk.replace('file', new Uint8Array(1)).then(() => heard.push('flush'));
    process.kill();
    void disk.replace('other', new Uint8Array(1)).then(() => heard.push('later'));
    await clock.run(50);
    assert.deepEqual(heard, []);
    await assert.rejects(inner.read('other'));
  });
});

describe('advancing virtual time', () => {
  it('fires timers with promises settled between them, and stops when the condition holds', async () => {
    const clock = new VirtualClock();
    const heard: number[] = [];
    const loop = async (): Promise<void> => {
      for (;;) {
        await delay(clock, 1);
        await Promise.resolve();
        heard.push(clock.monotonicMs());
      }
    };
    void loop();
    await passTime(clock, () => clock.monotonicMs() >= 300);
    assert.equal(clock.monotonicMs(), 300);
    assert.deepEqual(
      heard.slice(0, 299),
      Array.from({ length: 299 }, (_, at) => at + 1),
    );
  });

  it('rejects with the error that a timer throws', async () => {
    const clock = new VirtualClock();
    clock.after(1, () => {
      throw new Error('a fault');
    });
    await assert.rejects(
      passTime(clock, () => false),
      /a fault/,
    );
  });
});
