/** Follows the advice of `doctor` in a cluster of three managers with simulated engines. Each test builds on the previous test. */
import assert from 'node:assert/strict';
import type { Finding } from '../../../cli/diagnosis/finding.ts';
import { TestApi } from '../../manager/api/host.ts';
import { push, testImage } from '../../manager/images/test-image.ts';
import { TestDaemon, waitFor } from '../clusters/daemon.ts';
import { runRemedy } from './run-remedy.ts';

describe('following the advice of doctor', function () {
  this.timeout(180_000);
  let daemons: TestDaemon[] = [];
  const first = () => daemons[0]!;
  const out = (line: string) => first().out(...line.split(' '));
  const findings = async (): Promise<Finding[]> => {
    const { stdout, stderr } = await first().shoal('doctor', '--format', 'json');
    assert.doesNotMatch(stderr, /^Error: /m);
    return JSON.parse(stdout);
  };
  const found = (pattern: RegExp) => async () =>
    (await findings()).find(({ where, what }) => pattern.test(`${where}: ${what}`));
  const finding = async (pattern: RegExp) => {
    let last: Finding | undefined;
    await waitFor(`the finding ${pattern}`, 60_000, async () => {
      last = await found(pattern)();
      return last !== undefined;
    });
    return last!;
  };

  /** Runs the first remedy that a client can run, and waits until the problem is gone. */
  async function follow(pattern: RegExp): Promise<string> {
    const { advice } = await finding(pattern);
    const notes = await runRemedy(
      first().socket,
      advice.find(({ Command, Host, IsReadOnly }) => Command && !Host && !IsReadOnly),
    );
    await waitFor(`the end of ${pattern}`, 60_000, async () => !(await found(pattern)()));
    return notes;
  }

  before(async () => {
    daemons = await Promise.all(['m1', 'm2', 'm3'].map((name) => TestDaemon.start(name)));
    await out(`swarm init --advertise-addr ${first().address} --dispatcher-heartbeat 1s`);
    const token = await out('swarm join-token -q worker');
    for (const daemon of daemons.slice(1))
      await daemon.out('swarm', 'join', '--token', token, first().address);
  });
  after(() => Promise.all(daemons.map((daemon) => daemon.destroy())));

  it('promotes two workers to managers', async () => {
    await follow(/there is one manager/);
    await waitFor(
      'three managers',
      60_000,
      async () => (await out('node ls --format {{.ManagerStatus}}')).match(/Reachable/g)?.length === 2,
    );
  });

  it('suggests neither a restore nor a rollback when a node dies that has a volume without backups', async () => {
    const api = { socketPath: first().socket, send: TestApi.prototype.send, post: TestApi.prototype.post };
    await push(api, 'app', testImage('layer'));
    await out('volume assign data m3 --empty');
    await out('service create -q --name db --update-monitor 1s --mount source=data,target=/data db:1');
    await out('service update -q --env-add A=1 db');
    await daemons[2]!.end('SIGKILL');
    await finding(/^service db: 0 of 1 .* which is down/);
    const all = await findings();
    assert.doesNotMatch(JSON.stringify(all), /volume restore|rollback|\bNODE\b/);
    assert.match(
      await out('service why db'),
      /^volume data: .*\n.*\n +→ to discard all its data .*: shoal volume assign data m1 --empty$/m,
    );
  });

  it('removes the dead manager, after which doctor asks for a third manager', async () => {
    assert.doesNotMatch(await follow(/^m3: it is down/), /stays a manager/);
    const { advice } = await finding(/there are 2 managers/);
    assert.match(advice[0]!.Text, /^add a third manager/);
    await runRemedy(first().socket, advice[0]);
  });

  it('starts the service without its lost data, after which no problem remains', async () => {
    await follow(/^volume data: /);
    await follow(/there are 2 managers/);
    await waitFor('no finding', 60_000, async () => (await findings()).length === 0);
  });
});
