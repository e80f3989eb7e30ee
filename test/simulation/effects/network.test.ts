import assert from 'node:assert/strict';
import { VirtualClock } from './clock.ts';
import { type Endpoint, Network } from './network.ts';
import { SimulatedProcess } from './process.ts';
import { seededRandom } from './random.ts';

describe('simulated network', () => {
  it('does not deliver a call to a process that started after the call was sent', async () => {
    const clock = new VirtualClock();
    const network = new Network(clock, seededRandom(1));
    const started = (machine: string): Endpoint => ({
      machine,
      process: new SimulatedProcess(clock, () => 0),
    });
    const client = started('m1');
    let server: Endpoint | undefined = started('m2');
    const call = (): Promise<string> =>
      network.call(
        client,
        'm2',
        () => server,
        1_000,
        () => 'heard',
      );
    assert.equal(await clock.runFor(call(), 100), 'heard');
    const underWay = call();
    server.process.kill();
    server = started('m2');
    await assert.rejects(clock.runFor(underWay, 100), /connection/);
    assert.equal(await clock.runFor(call(), 100), 'heard');
    server = undefined;
    await assert.rejects(clock.runFor(call(), 100), /connection|refused/);
  });
});
