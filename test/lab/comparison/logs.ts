/** Observes `docker service logs` byte for byte. Only times, ids and the names of nodes are replaced. */
import { spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { request } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { waitFor } from '../lab.ts';
import type { ComparedCluster, Observations } from './compared-cluster.ts';

/** Programs that write to standard output and standard error, and then exit. */
const programs: Record<string, { flags?: string[]; script: string }> = {
  lines: { script: 'echo one; echo two; echo trouble >&2; echo three' },
  'no final newline': { script: 'echo one; printf last; printf unfinished >&2' },
  'empty lines and spaces': { script: 'printf "\\n\\n  indented \\n\\ttab\\r\\nprogress 1\\rprogress 2\\n"' },
  'line in several writes': { script: 'printf "begin "; sleep 0.3; printf "middle "; sleep 0.3; echo end' },
  'line that begins with a time': { script: 'echo 2020-01-02T03:04:05.000000000Z a=b text' },
  'long lines': {
    script: 'for size in 16383 16384 16385 40000; do head -c $size /dev/zero | tr "\\0" x; echo; done',
  },
  'line of 2 MB': { script: 'head -c 2000000 /dev/zero | tr "\\0" x; echo' },
  'many lines': { script: 'seq 20000' },
  'UTF-8 and colours': { script: 'printf "größe 日本 \\033[31mred\\033[0m\\n"' },
  binary: { script: 'printf "\\000\\001\\377\\376 \\200\\n"' },
  'binary with the driver local': {
    flags: ['--log-driver', 'local'],
    script: 'printf "\\000\\001\\377\\376 \\200\\nlast"',
  },
  'long line with the driver local': {
    flags: ['--log-driver', 'local'],
    script: 'head -c 40000 /dev/zero | tr "\\0" x; echo',
  },
  terminal: { flags: ['--tty'], script: 'echo one; echo trouble >&2; printf last' },
  'long line on a terminal': {
    flags: ['--tty'],
    script: 'head -c 40000 /dev/zero | tr "\\0" x; echo; echo next',
  },
  details: {
    flags: [
      '--env',
      'COLOUR=light blue,=',
      '--container-label',
      'tier=gold',
      '--log-driver',
      'json-file',
      '--log-opt',
      'env=COLOUR',
      '--log-opt',
      'labels=tier',
    ],
    script: 'echo one; head -c 20000 /dev/zero | tr "\\0" x; echo',
  },
  'driver none': { flags: ['--log-driver', 'none'], script: 'echo one' },
};

const serviceOf = (what: string): string => `log${Object.keys(programs).indexOf(what)}`;

/** Makes bytes easy to compare. Long runs of one character are replaced by a count, and text that is still long is replaced by its hash. */
function shown(cluster: ComparedCluster, bytes: Buffer): string {
  const text = cluster
    .withRoles(bytes.toString('latin1'))
    .replace(/20[2-9]\d-\d\d-\d\dT(?!03:04:05\.0{9})[\d:]{8}\.\d{9}Z/g, '<time>')
    .replace(/x{100,}/g, (run) => `<${run.length} x>`);
  if (text.length < 2_000) return JSON.stringify(text);
  return `${JSON.stringify(text.slice(0, 200))} and more, SHA-256 ${createHash('sha256').update(text).digest('hex')}`;
}

function logsCommand(cluster: ComparedCluster, args: string[]) {
  const PATH = [cluster.lab.environment.LAB_ENGINE_BIN, process.env.PATH].filter(Boolean).join(':');
  const command = ['-H', `unix://${cluster.socketOf('first')}`, 'service', 'logs', ...args];
  return spawn('docker', command, { env: { ...process.env, PATH }, timeout: 60_000 });
}

async function printed(cluster: ComparedCluster, ...args: string[]): Promise<string> {
  const child = logsCommand(cluster, args);
  const ended = new Promise((resolve) => child.on('close', resolve));
  const [stdout, stderr, status] = await Promise.all([buffer(child.stdout), buffer(child.stderr), ended]);
  return `status ${status}, stdout ${shown(cluster, stdout)}, stderr ${shown(cluster, stderr)}`;
}

/** Returns the raw API response with its frames, as clients other than the docker CLI see it. */
function response(cluster: ComparedCluster, path: string): Promise<string> {
  return new Promise((resolve, reject) => {
    request({ socketPath: cluster.socketOf('first'), path: `/v1.47${path}` }, (received) => {
      const head = `${received.statusCode} ${received.headers['content-type']}`;
      buffer(received).then((body) => resolve(`${head} ${shown(cluster, body)}`), reject);
    })
      .on('error', reject)
      .end();
  });
}

/** Returns what a client receives when it starts following the logs before the task writes. */
async function followed(cluster: ComparedCluster): Promise<string> {
  const script = 'echo before; until test -e /tmp/go; do sleep 0.2; done; echo after; printf last';
  await cluster.create(
    'followed',
    'second',
    '--restart-condition',
    'none',
    'busybox:lab',
    'sh',
    '-c',
    script,
  );
  const container = await cluster.container('followed', 'second');
  const child = logsCommand(cluster, ['--follow', '--raw', 'followed']);
  let received = '';
  child.stdout.on('data', (chunk) => {
    received += chunk;
  });
  try {
    await waitFor(`the first line in ${cluster.kind}`, 30_000, () => received.includes('before'));
    await cluster.run(container, 'touch /tmp/go');
    await waitFor(`the last line in ${cluster.kind}`, 30_000, () => received.includes('last'));
    return JSON.stringify(received);
  } finally {
    child.kill();
    await cluster.docker('service', 'rm', 'followed');
  }
}

export async function observeLogs(cluster: ComparedCluster): Promise<Observations> {
  await Promise.all(
    Object.entries(programs).map(async ([what, { flags = [], script }]) => {
      await cluster.create(
        serviceOf(what),
        'second',
        '--restart-condition',
        'none',
        ...flags,
        'busybox:lab',
        'sh',
        '-c',
        script,
      );
      await cluster.taskIn(serviceOf(what), 'complete');
    }),
  );
  await cluster.learnRoles();
  const observations: Observations = { '--follow': await followed(cluster) };
  for (const what of Object.keys(programs))
    observations[what] = await printed(cluster, '--raw', serviceOf(what));
  const withFlags = [
    ['lines', '--no-trunc'],
    ['lines', '--no-task-ids'],
    ['lines', '--no-trunc --no-resolve'],
    ['lines', '--raw --timestamps'],
    ['lines', '--raw --tail 0'],
    ['lines', '--raw --since 2099-01-01T00:00:00Z'],
    ['many lines', '--raw --tail 2'],
    ['no final newline', '--no-task-ids'],
    ['long lines', '--no-task-ids'],
    ['long lines', '--raw --timestamps'],
    ['long lines', '--raw --tail 2'],
    ['terminal', '--no-task-ids'],
    ['terminal', '--raw --timestamps'],
    ['details', '--no-task-ids --details'],
    ['details', '--raw --details --timestamps'],
  ] as const;
  for (const [what, flags] of withFlags) {
    observations[`${what} with ${flags}`] = await printed(cluster, ...flags.split(' '), serviceOf(what));
  }
  const task = await cluster.taskIn(serviceOf('many lines'), 'complete');
  observations['one task'] = await printed(cluster, '--raw', '--tail', '1', task.ID);
  for (const [what, query] of [
    ['lines', 'stdout=1'],
    ['lines', 'stderr=1'],
    ['long lines', 'stdout=1'],
    ['terminal', 'stdout=1'],
  ] as const) {
    observations[`API for ${what} with ${query}`] = await response(
      cluster,
      `/services/${serviceOf(what)}/logs?${query}`,
    );
  }
  await cluster.docker('service', 'rm', ...Object.keys(programs).map(serviceOf));
  return observations;
}
