/** Tests autoscaling by real CPU load, by memory and by a metric, with both shoal and the docker CLI. */
import assert from 'node:assert/strict';
import type { Service } from '../../../proto/objects/objects.ts';
import { clientOf, leaderHost, runningTasks, tasksOf } from '../cluster.ts';
import { type Lab, type LabHost, waitFor } from '../lab.ts';
import { idle } from '../requests.ts';

export function autoscaleTests(labOf: () => Lab): void {
  let lab: Lab;
  let host: LabHost;

  before(() => {
    lab = labOf();
    host = lab.host(1);
  });

  const replicas = async (on: LabHost, name: string): Promise<number | undefined> =>
    (await clientOf(on).get<Service>(`/services/${name}`)).Spec.Mode.Replicated?.Replicas;
  /** Waits for `count` replicas, and calls `meanwhile` repeatedly during the wait, because a task may be replaced when a busy node is marked down. */
  const reaches = (on: LabHost, name: string, count: number, meanwhile = async () => {}, most = count) =>
    waitFor(`${count} replicas of ${name}`, 120_000, async () => {
      await meanwhile();
      const now = await replicas(on, name);
      if (now !== undefined && now >= count && now <= most) return true;
      throw new Error(`${now}; ${(await on.shoal('service', 'why', name)).stdout.split('\n')[0]}`);
    });

  it('adds tasks under CPU load, removes them afterwards, and continues under a new leader', async () => {
    // The task runs a busy loop while a file exists. Its CPU limit is so low that the task reaches it even on a busy machine.
    const loop =
      'while true; do if [ -e /tmp/busy ]; then i=0; while [ $i -lt 20000 ]; do i=$((i+1)); done; else sleep 1; fi; done';
    const limits = ['--limit-cpu', '0.04'];
    const scaling = ['max=3', 'target=60%', 'down-window=10s', 'cooldown=5s'].flatMap((pair) => [
      `--autoscale-${pair.split('=')[0]}`,
      pair.slice(pair.indexOf('=') + 1),
    ]);
    await host.shoal(
      'service',
      'create',
      '--name',
      'web',
      ...limits,
      ...scaling,
      'busybox:lab',
      'sh',
      '-c',
      loop,
    );
    await waitFor('the task', 60_000, async () => (await runningTasks(host, 'web')).length === 1);
    await waitFor('a first measurement', 60_000, async () =>
      /autoscale: cpu is .*% per task, target 60%/.test((await host.shoal('service', 'why', 'web')).stdout),
    );
    assert.equal(await replicas(host, 'web'), 1);
    const busy = async (on: LabHost, is: boolean): Promise<void> => {
      for (const { ID } of await runningTasks(on, 'web'))
        await on.shoal('task', 'exec', ID, ...(is ? ['touch', '/tmp/busy'] : ['rm', '-f', '/tmp/busy']));
    };
    await reaches(host, 'web', 2, () => busy(host, true), 3);
    assert.match((await host.shoal('service', 'why', 'web')).stdout, /went from 1 to 2 at .*cpu is/);
    await reaches(host, 'web', 3, () => busy(host, true));
    const leader = await leaderHost(lab, host);
    await leader.killShoald();
    const observer = lab.hosts.find((one) => one !== leader)!;
    await waitFor('another leader', 60_000, async () => (await leaderHost(lab, observer)) !== leader);
    await leader.startShoald();
    await reaches(observer, 'web', 3, () => busy(observer, true));
    await busy(observer, false);
    await reaches(observer, 'web', 1);
    host = observer;
    await host.shoal('service', 'rm', 'web');
  });

  it('scales up from zero tasks and back to zero based on another service’s metric, with labels set by the stock CLI', async () => {
    const serve = 'mkdir /www; echo "jobs 0" > /www/metrics; exec httpd -f -p 80 -h /www';
    await host.docker(
      'service',
      'create',
      '--detach',
      '--name',
      'queue',
      '--init',
      'busybox:lab',
      'sh',
      '-c',
      serve,
    );
    const labels = {
      max: '3',
      min: '0',
      metric: 'prometheus:jobs',
      source: 'queue',
      target: '10',
      port: '80',
      'down-window': '0s',
      cooldown: '0s',
    };
    const flags = Object.entries(labels).flatMap(([key, value]) => [
      '--label',
      `shoal.autoscale.${key}=${value}`,
    ]);
    const worker = ['--name', 'work', '--replicas', '0', ...flags, ...idle];
    await host.docker('service', 'create', '--detach', ...worker);
    await waitFor('a first measurement', 60_000, async () =>
      /autoscale: jobs is 0 at queue, target 10 per task/.test(
        (await host.shoal('service', 'why', 'work')).stdout,
      ),
    );
    const say = (jobs: number) =>
      host.shoal('task', 'exec', 'queue.1', 'sh', '-c', `echo "jobs ${jobs}" > /www/metrics`);
    await say(12);
    await reaches(host, 'work', 2);
    await waitFor('its tasks', 60_000, async () => (await runningTasks(host, 'work')).length === 2);
    // The stock CLI sends back the spec that it has read, including the current number of replicas.
    await host.docker('service', 'update', '--detach', '--env-add', 'A=1', 'work');
    assert.equal(await replicas(host, 'work'), 2);
    await say(0);
    await reaches(host, 'work', 0);
    // A job's tasks run to completion, so autoscaling doesn't change their number.
    const job = ['--name', 'job', '--mode', 'replicated-job', '--replicas', '6', '--max-concurrent', '1'];
    await host.docker('service', 'create', '--detach', ...job, ...flags, 'busybox:lab', 'sleep', '3');
    const concurrent = async () =>
      (await clientOf(host).get<Service>('/services/job')).Spec.Mode.ReplicatedJob?.MaxConcurrent;
    await waitFor('none at a time', 60_000, async () => (await concurrent()) === 0);
    await say(25);
    await waitFor('three at a time', 60_000, async () => (await concurrent()) === 3);
    await waitFor('all to be complete', 120_000, async () => {
      const tasks = await tasksOf(host, 'job');
      return tasks.filter(({ Status }) => Status.State === 'complete').length === 6;
    });
    await say(0);
    await waitFor('none again', 60_000, async () => (await concurrent()) === 0);
    await host.shoal('service', 'rm', 'job', 'work', 'queue');
  });

  it('scales by memory usage, and refuses conflicting options with an error that names them', async () => {
    const hold = 'dd if=/dev/zero of=/dev/shm/held bs=1M count=30; sleep 1d';
    const labels = ['max=2', 'metric=memory', 'target=20m'].flatMap((pair) => [
      '--label',
      `shoal.autoscale.${pair}`,
    ]);
    await host.docker(
      'service',
      'create',
      '--detach',
      '--name',
      'mem',
      '--init',
      ...labels,
      'busybox:lab',
      'sh',
      '-c',
      hold,
    );
    await reaches(host, 'mem', 2);
    await assert.rejects(
      host.docker('service', 'create', '--detach', '--label', 'shoal.autoscale.min=2', 'busybox:lab', 'true'),
      /shoal\.autoscale\.min has no effect without shoal\.autoscale\.max/,
    );
    await host.shoal('service', 'rm', 'mem');
  });
}
