/** Tests scheduled jobs that are created with either client and run by the managers, also after a change of leader. */
import assert from 'node:assert/strict';
import { leaderHost, tasksOf } from '../cluster.ts';
import { type Lab, type LabHost, waitFor } from '../lab.ts';

export function cronTests(labOf: () => Lab): void {
  let lab: Lab;
  let host: LabHost;

  before(() => {
    lab = labOf();
    host = lab.host(1);
  });

  const runs = async (on: LabHost, name: string): Promise<string> =>
    (await on.shoal('service', 'runs', name)).stdout;
  const completed = async (on: LabHost, name: string): Promise<number> =>
    (await runs(on, name)).match(/Complete/g)?.length ?? 0;

  it('run repeatedly when configured with labels from the stock CLI, and continue under a new leader', async () => {
    const labels = ['--label', 'shoal.cron=*/3 * * * * *', '--label', 'shoal.cron.timezone=Europe/Berlin'];
    const job = ['--mode', 'replicated-job', '--restart-condition', 'none'];
    await host.docker(
      'service',
      'create',
      '--detach',
      '--name',
      'tick',
      ...job,
      ...labels,
      'busybox:lab',
      'true',
    );
    await waitFor('two runs to be complete', 40_000, async () => (await completed(host, 'tick')) >= 2);
    assert.match(
      await runs(host, 'tick'),
      /schedule: \*\/3 \* \* \* \* \* \(Europe\/Berlin\), overlap: forbid, next run: 2/,
    );
    const leader = await leaderHost(lab, host);
    const observer = lab.hosts.find((one) => one !== leader)!;
    await leader.powerOff();
    const before = await waitFor('the others to answer', 20_000, () => completed(observer, 'tick'));
    await waitFor('runs under the next leader', 40_000, async () => {
      return (await completed(observer, 'tick')) >= Math.min(10, before + 2);
    });
    assert.ok((await tasksOf(observer, 'tick')).some((task) => task.Status.State === 'complete'));
    await observer.shoal('service', 'rm', 'tick');
    host = observer;
  });

  it('a run is skipped while the previous run is active, or replaces the previous run with --cron-overlap replace', async () => {
    const job = ['--mode', 'replicated-job', '--cron', '*/2 * * * * *'];
    const { stderr } = await host.shoal(
      'service',
      'create',
      '--name',
      'slow',
      ...job,
      'busybox:lab',
      'sleep',
      '600',
    );
    assert.match(stderr, /runs on its schedule/);
    await waitFor('a skipped run', 30_000, async () =>
      /Skipped: the previous run/.test(await runs(host, 'slow')),
    );
    await host.shoal('service', 'update', '--cron-overlap', 'replace', 'slow');
    await waitFor('a replaced run', 30_000, async () => /Replaced/.test(await runs(host, 'slow')));
    await host.shoal('service', 'rm', 'slow');
  });

  it('an invalid schedule, or a schedule on a service that is not a job, is refused with a specific error', async () => {
    const create = (...flags: string[]) =>
      host.docker('service', 'create', '--detach', ...flags, 'busybox:lab', 'true');
    await assert.rejects(
      create('--mode', 'replicated-job', '--label', 'shoal.cron=daily'),
      /shoal\.cron must be five cron fields/,
    );
    await assert.rejects(create('--label', 'shoal.cron=0 3 * * *'), /shoal\.cron is for jobs/);
  });
}
