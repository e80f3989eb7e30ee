import assert from 'node:assert/strict';
import { VirtualClock } from '../../simulation/effects/clock.ts';
import { seededRandom } from '../../simulation/effects/random.ts';
import { engineCompliance } from './compliance.ts';
import { ControlledEngine } from './controlled-engine.ts';

describe('engine: simulated', () => {
  engineCompliance(async () => {
    const clock = new VirtualClock();
    const engine = new ControlledEngine({
      clock,
      random: seededRandom(7),
      pullMs: [10, 50],
      startMs: [5, 20],
      stopMs: [1, 5],
    });
    return {
      engine,
      image: 'web:1',
      missingImage: 'missing:1',
      lasting: {},
      failing: { image: 'fail:exit-3', config: {} },
      broken: { image: 'broken:1', config: {} },
      until: (promise) => clock.runFor(promise, 60_000),
      waitFor: (condition) => clock.runUntil(condition, 60_000),
      speak: (containerId) => engine.write(containerId, 'hello'),
    };
  });

  it('does not answer during an outage, and has only dead containers afterwards', async () => {
    const clock = new VirtualClock();
    const engine = new ControlledEngine({ clock, random: seededRandom(7) });
    const kinds: string[] = [];
    engine.watch((event) => kinds.push(event.kind), new AbortController().signal);
    const { id } = await clock.runFor(
      engine.create({ name: 'one', labels: {}, image: 'web:1', config: {} }),
      1_000,
    );
    await clock.runFor(engine.start(id), 1_000);
    engine.crash();
    await assert.rejects(engine.inspect(id), /Cannot connect/);
    engine.recover({ containersSurvive: false });
    assert.equal((await engine.inspect(id)).exitCode, 137);
    assert.deepEqual(kinds, ['engine-back', 'container', 'engine-lost', 'engine-back']);
  });

  it('sends no further events of a container that has vanished', async () => {
    const clock = new VirtualClock();
    const engine = new ControlledEngine({ clock, random: seededRandom(7) });
    const labels = { 'shoal.simulated.health': 'healthy' };
    const { id } = await clock.runFor(
      engine.create({ name: 'one', labels, image: 'web:1', config: {} }),
      1_000,
    );
    await clock.runFor(engine.start(id), 1_000);
    engine.vanish(id);
    await clock.run(1_000);
    assert.deepEqual(engine.states(), []);
  });

  it('saves its containers, so that a new engine instance can take them over', async () => {
    const clock = new VirtualClock();
    let memory = '';
    const remember = (text: string): void => {
      memory = text;
    };
    const engine = new ControlledEngine({ clock, random: seededRandom(7), remember });
    const request = { name: 'one', labels: { a: 'b' }, image: 'web:1', config: {} };
    const { id } = await clock.runFor(engine.create(request), 1_000);
    await clock.runFor(engine.start(id), 1_000);
    const next = new ControlledEngine({ clock, random: seededRandom(8), from: memory });
    assert.deepEqual(await next.list({ a: 'b' }), await engine.list({ a: 'b' }));
    assert.equal((await next.inspect(id)).phase, 'running');
  });
});
