/** Observes tasks while they start and stop: their DNS names, the signals that they get, and how their exit is reported. */
import { waitFor } from '../lab.ts';
import type { ComparedCluster, Container, Observations } from './compared-cluster.ts';
import { lookUp, reverseQuery, waitForNames } from './names.ts';

const bothNetworks = ['--network', 'app_front', '--network', 'app_back', '--endpoint-mode', 'dnsrr'];
const forever = 'while :; do sleep 1000000 & wait; done';

function fileOf(cluster: ComparedCluster, container: Container, path: string): Promise<string> {
  return waitFor(`${path} in ${container.name} of ${cluster.kind}`, 60_000, () =>
    cluster.run(container, `cat ${path}`),
  );
}

/** Returns a script that first looks up names, and writes to /tmp/first whether they resolved. */
function lookingUpFirst(...names: string[]): string {
  const lookUps = `for name in ${names.join(' ')}; do nslookup -type=a $name. >/dev/null && echo $name found || echo $name missing; done`;
  return `(${lookUps}) >/tmp/found; mv /tmp/found /tmp/first`;
}

/** Observes how the names of `task` resolve for other tasks, on its node and on the other node. */
async function namesOfTask(
  cluster: ComparedCluster,
  service: string,
  task: Container,
): Promise<Observations> {
  const address = cluster.addressOf(await cluster.taskIn(service, 'starting', 'running'), 'app_back');
  const askers = {
    'from itself': task,
    'from the same node': await cluster.container('app_client'),
    'from another node': await cluster.container('app_db', 'second'),
  };
  const observations: Observations = {};
  for (const [where, asker] of Object.entries(askers)) {
    const queries = {
      [`service ${where}`]: service,
      [`tasks.SERVICE ${where}`]: `tasks.${service}`,
      [`task name ${where}`]: task.name,
      [`host name ${where}`]: task.hostname,
      [`PTR ${where}`]: reverseQuery(address),
    };
    Object.assign(observations, await lookUp(cluster, asker, queries));
  }
  const others = {
    'service on its first network': 'www',
    'service on its second network': 'db',
    'outside name': 'outside.example',
  };
  return { ...observations, ...(await lookUp(cluster, task, others)) };
}

export async function observeStart(cluster: ComparedCluster): Promise<Observations> {
  const health = [
    '--health-cmd',
    'test -e /tmp/healthy',
    '--health-start-period',
    '1h',
    '--health-start-interval',
    '1s',
  ];
  const program = [
    '--init',
    'busybox:lab',
    'sh',
    '-c',
    `${lookingUpFirst('www', 'db', 'outside.example')}; echo waiting; ${forever}`,
  ];
  await Promise.all([
    cluster.create('slow', 'first', ...bothNetworks, '--hostname', 'slowhost', ...health, ...program),
    cluster.create(
      'quick',
      'second',
      '--network',
      'app_front',
      '--network',
      'app_back',
      '--publish',
      '8081:80',
      '--hostname',
      'quickhost',
      ...program,
    ),
  ]);
  const [slow, quick] = await Promise.all([cluster.container('slow'), cluster.container('quick', 'second')]);
  const first = {
    'first instruction with a health check': await fileOf(cluster, slow, '/tmp/first'),
    'first instruction with a published port': await fileOf(cluster, quick, '/tmp/first'),
  };
  const task = await cluster.taskIn('slow', 'starting');
  await cluster.learnRoles();
  const logs = async (target: string) =>
    JSON.stringify((await cluster.docker('service', 'logs', '--raw', target)).stdout);
  const whileStarting = {
    ...(await namesOfTask(cluster, 'slow', slow)),
    'logs of the service': await logs('slow'),
    'logs of the task': await logs(task.ID),
  };
  await cluster.run(slow, 'touch /tmp/healthy');
  const other = await cluster.container('app_db', 'second');
  await waitForNames(cluster, other, { slow: 1 });
  const afterwards = await lookUp(cluster, other, {
    'service once it is healthy': 'slow',
    'host name once it is healthy': 'slowhost',
  });
  await cluster.docker('service', 'rm', 'slow', 'quick');
  return { ...first, ...whileStarting, ...afterwards };
}

/** Observes a task that got its stop signal but keeps running until /tmp/done exists. */
async function observeLingering(cluster: ComparedCluster): Promise<Observations> {
  const script =
    'trap "echo TERM >/tmp/signal" TERM; touch /tmp/ready; until test -e /tmp/done; do sleep 0.2; done';
  const flags = [...bothNetworks, '--hostname', 'lasthost', '--stop-grace-period', '10m'];
  await cluster.create('last', 'first', ...flags, 'busybox:lab', 'sh', '-c', script);
  const last = await cluster.container('last');
  const other = await cluster.container('app_db', 'second');
  await fileOf(cluster, last, '/tmp/ready');
  await waitForNames(cluster, other, { last: 1 });
  await cluster.learnRoles();
  await cluster.docker(
    'service',
    'update',
    '--detach',
    '--constraint-add',
    'node.labels.role==none',
    '--replicas',
    '0',
    'last',
  );
  const signal = await fileOf(cluster, last, '/tmp/signal');
  await waitForNames(cluster, other, { last: 0 });
  const observations = {
    'default signal': signal,
    ...(await namesOfTask(cluster, 'last', last)),
    'connection to another node': await cluster.run(
      last,
      'ping -c 1 -w 5 db >/dev/null && echo works || echo fails',
    ),
  };
  await cluster.run(last, 'touch /tmp/done');
  await cluster.docker('service', 'rm', 'last');
  return observations;
}

/** Stops a task with an update, which keeps the task's record. Returns what the task printed and how it exited. */
async function stopped(
  cluster: ComparedCluster,
  name: string,
  flags: string[],
  script: string,
): Promise<string> {
  await cluster.create(
    name,
    'second',
    ...flags,
    'busybox:lab',
    'sh',
    '-c',
    `${script}; touch /tmp/ready; ${forever}`,
  );
  const container = await cluster.container(name, 'second');
  await fileOf(cluster, container, '/tmp/ready');
  await cluster.taskIn(name, 'running');
  await cluster.docker(
    'service',
    'update',
    '--detach',
    '--args',
    'sleep 1000000',
    '--stop-grace-period',
    '0s',
    name,
  );
  const { Status } = await cluster.taskIn(name, 'shutdown');
  const { stdout } = await cluster.docker('service', 'logs', '--raw', name);
  await cluster.docker('service', 'rm', name);
  return `printed ${JSON.stringify(stdout)}, exit code ${Status.ContainerStatus?.ExitCode}, ${Status.Message}, ${Status.Err ?? 'no error'}`;
}

export async function observeStop(cluster: ComparedCluster): Promise<Observations> {
  const traps = (then: string) =>
    `for signal in HUP INT QUIT USR1 TERM; do trap "echo $signal; ${then}" $signal; done`;
  const [lingering, own, ignored, init] = await Promise.all([
    observeLingering(cluster),
    stopped(cluster, 'signal', ['--stop-signal', 'SIGUSR1'], traps('exit 3')),
    stopped(cluster, 'grace', ['--stop-grace-period', '2s'], traps('true')),
    stopped(cluster, 'init', ['--init'], 'true'),
  ]);
  return {
    ...lingering,
    '--stop-signal': own,
    'end of the grace period': ignored,
    'signal through init': init,
  };
}

const endings: Record<string, string[]> = {
  'exit code 0': ['busybox:lab', 'true'],
  'exit code 7': ['busybox:lab', 'sh', '-c', 'exit 7'],
  'killed by a signal': ['--init', 'busybox:lab', 'sh', '-c', 'kill -SEGV $$'],
  // containerd can miss that a container ran out of memory right after its start (containerd/containerd#8180).
  'out of memory': [
    '--limit-memory',
    '8M',
    'busybox:lab',
    'sh',
    '-c',
    'sleep 3; exec dd if=/dev/zero of=/dev/null bs=1000M count=1',
  ],
  'child out of memory': [
    '--limit-memory',
    '8M',
    'busybox:lab',
    'sh',
    '-c',
    'dd if=/dev/zero of=/dev/null bs=1000M count=1; sleep 1',
  ],
  'unknown program': ['busybox:lab', 'nothing'],
  'unknown user': ['--user', 'nobody-at-all', 'busybox:lab', 'true'],
  'missing source of a bind mount': [
    '--mount',
    'type=bind,source=/nowhere,target=/data',
    'busybox:lab',
    'true',
  ],
  'crash with a health check': [
    '--health-cmd',
    'true',
    '--health-interval',
    '1s',
    'busybox:lab',
    'sh',
    '-c',
    'sleep 5; exit 3',
  ],
  'failing health check': [
    '--init',
    '--health-cmd',
    'false',
    '--health-interval',
    '1s',
    '--health-retries',
    '1',
    'busybox:lab',
    'sleep',
    '1000000',
  ],
};

export async function observeEnds(cluster: ComparedCluster): Promise<Observations> {
  const observations: Observations = {};
  await Promise.all(
    Object.entries(endings).map(async ([what, flags], index) => {
      const name = `end${index}`;
      await cluster.create(name, 'second', '--restart-condition', 'none', ...flags);
      const { Status } = await cluster.taskIn(name, 'complete', 'failed', 'rejected');
      observations[what] = `${Status.State}, exit code ${Status.ContainerStatus?.ExitCode ?? 'none'}`;
      observations[`error for ${what}`] = Status.Err ?? 'none';
      await cluster.docker('service', 'rm', name);
    }),
  );
  return observations;
}
