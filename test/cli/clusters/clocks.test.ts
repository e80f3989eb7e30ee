/** Tests daemons whose wall clocks were a year off for a while. Once the clocks are correct, the cluster recovers by itself. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { library } from '../../lab/fault-run/daemons.ts';
import { TestDaemon, waitFor } from './daemon.ts';

const boundMs = 180_000;

describe('cli: clocks that were a year off', function () {
  this.timeout(900_000);
  let folder: string;
  let daemons: TestDaemon[] = [];

  before(function () {
    if (library === undefined) this.skip();
  });
  beforeEach(() => {
    folder = mkdtempSync(join(tmpdir(), 'shoal-clocks-'));
  });
  afterEach(async () => {
    await Promise.all(daemons.map((daemon) => daemon.destroy()));
    daemons = [];
    rmSync(folder, { recursive: true, force: true });
  });

  /** Sets the wall clock of one daemon, running or not, in the syntax of libfaketime. */
  const setClock = (name: string, offset: string) => writeFileSync(join(folder, name), offset);
  const start = async (name: string, offset = '+0s'): Promise<TestDaemon> => {
    setClock(name, offset);
    const daemon = await TestDaemon.start(name, [], {
      LD_PRELOAD: library!,
      FAKETIME_TIMESTAMP_FILE: join(folder, name),
      FAKETIME_NO_CACHE: '1',
      FAKETIME_DONT_FAKE_MONOTONIC: '1',
    });
    daemons.push(daemon);
    return daemon;
  };
  const enter = async (daemon: TestDaemon, role: 'worker' | 'manager') => {
    const token = await daemons[0]!.out('swarm', 'join-token', '-q', role);
    await daemon.out('swarm', 'join', '--token', token, daemons[0]!.address);
  };
  /** Stops all daemons and starts them with these wall clocks. */
  const restart = async (offsets: Readonly<Record<string, string>>) => {
    await Promise.all(daemons.map((daemon) => daemon.end()));
    for (const { name } of daemons) setClock(name, offsets[name] ?? '+0s');
    await Promise.all(daemons.map((daemon) => daemon.run()));
  };
  /** Waits until a new service runs on these nodes. This shows that the nodes have sessions and that no wrong timestamp blocks them. */
  const works = async (service: string, ...nodes: string[]): Promise<void> => {
    const [manager] = daemons;
    const create = ['service', 'create', '--detach', '--mode', 'global', '--name', service, 'app:1'];
    await waitFor(`service ${service} to be made`, boundMs, async () => {
      return (await manager!.shoal(...create)).status === 0;
    });
    await waitFor(`${service} to run on ${nodes}`, boundMs, async () => {
      const { stdout } = await manager!.shoal(
        'service',
        'ps',
        service,
        '--format',
        '{{.Node}} {{.CurrentState}}',
      );
      return nodes.every((node) => stdout.includes(`${node} Running`));
    });
  };

  /** Waits until `node ls`, `service why` and the first manager's metrics report the expected clock difference, or none. */
  const tells = async (service: string, difference: RegExp | undefined): Promise<void> => {
    const [manager] = daemons;
    const expected =
      difference && new RegExp(`the clock of (manager )?n\\d is ${difference.source} the leader’s`);
    await waitFor(`clocks that differ by ${difference}`, boundMs, async () => {
      const [list, why] = [
        await manager!.shoal('node', 'ls'),
        await manager!.shoal('service', 'why', service),
      ];
      const scraped = await fetch(`http://127.0.0.1:${manager!.metricsPort}/metrics`);
      const gauges = [...(await scraped.text()).matchAll(/^shoal_manager_clock_ahead_seconds\S+ (.*)$/gm)];
      const isMeasured = gauges.some(([, seconds]) => Math.abs(Number(seconds)) > 1);
      if (!expected) return !/the clock of/.test(list.stdout + list.stderr + why.stdout) && !isMeasured;
      return expected.test(list.stdout + list.stderr) && expected.test(why.stdout) && isMeasured;
    });
  };

  for (const [direction, offset] of [
    ['ahead', '+365d'],
    ['behind', '-365d'],
  ] as const) {
    it(`one manager and its worker keep working after both clocks were a year ${direction}`, async () => {
      const [manager, worker] = [await start('n1'), await start('n2')];
      await manager.out('swarm', 'init');
      await enter(worker, 'worker');
      await works('before', 'n1', 'n2');
      await restart({ n1: offset, n2: offset });
      await works('meanwhile', 'n1');
      await restart({});
      await works('after', 'n1', 'n2');
    });
  }

  it('a node can join a cluster that was created a year ahead, once the clock is correct', async () => {
    const [manager, worker] = [await start('n1', '+365d'), await start('n2')];
    await manager.out('swarm', 'init');
    await works('next-year', 'n1');
    setClock('n1', '+0s');
    await waitFor('the worker to be let in', boundMs, async () => {
      const token = await manager.out('swarm', 'join-token', '-q', 'worker');
      return (await worker.shoal('swarm', 'join', '--token', token, manager.address)).status === 0;
    });
    await works('after', 'n1', 'n2');
  });

  it('three managers and a worker keep working after first one clock and then all clocks were a year ahead', async () => {
    for (const name of ['n1', 'n2', 'n3', 'n4']) await start(name);
    const [first, second, third, worker] = daemons;
    await first!.out('swarm', 'init');
    await enter(second!, 'manager');
    await enter(third!, 'manager');
    await enter(worker!, 'worker');
    await works('before', 'n1', 'n2', 'n3', 'n4');
    setClock('n2', '+90m');
    await tells('before', /1h(30m|29m)\d*s? (ahead of|behind)/);
    await restart({ n3: '+365d' });
    await works('without-one', 'n1', 'n2', 'n4');
    await tells('before', /87\d\dh\w* ahead of/);
    setClock('n3', '+0s');
    await works('with-it', 'n1', 'n2', 'n3', 'n4');
    await tells('before', undefined);
    await restart({ n1: '+365d', n2: '+365d', n3: '+365d' });
    await works('meanwhile', 'n1', 'n2', 'n3');
    for (const name of ['n1', 'n2', 'n3']) setClock(name, '+0s');
    await works('after', 'n1', 'n2', 'n3', 'n4');
  });
});
