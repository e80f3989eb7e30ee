/** `npm run record-corpus` records the files of the corpus that come from Docker's programs, on one lab host with the installed engine and CLI. */
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import http from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { commandLine } from './command-line.ts';
import type { Body, Recorded, Recording } from './conformance/docker-api/recording.ts';
import { Lab, type LabHost, waitFor } from './lab/lab.ts';

const usage =
  'usage: npm run record-corpus -- CORPUS (as root on Debian 12, with the docker CLI 28.2.2 first in PATH)';

async function recordFlags(host: LabHost): Promise<object> {
  // With an older engine's version, the CLI would hide its newer flags.
  const helpOf = async (...words: string[]) =>
    (
      await host.exec(
        'env',
        `PATH=${process.env.PATH}`,
        `DOCKER_HOST=unix://${host.dockerSocket}`,
        'DOCKER_API_VERSION=1.50',
        'docker',
        ...words,
        '--help',
      )
    ).stdout;
  const commands: Record<string, object> = {};
  for (const noun of ['swarm', 'node', 'service', 'stack', 'secret', 'config']) {
    for (const verb of (await helpOf(noun)).split('Commands:')[1]!.match(/(?<=^ {2})[\w-]+/gm)!) {
      const help = await helpOf(noun, verb);
      const flags = [...help.matchAll(/^ {2}(?:(-\w), | {4})(--[\w-]+)(?: (\S+))?/gm)];
      commands[`docker ${noun} ${verb}`] = {
        aliases: /^Aliases:\n +(.*)/m.exec(help)?.[1] ?? null,
        flags: flags.map(([, short = null, flag, type = 'bool']) => ({ flag, short, type })),
      };
    }
  }
  return { commands };
}

async function ask(host: LabHost, path: string, method = 'GET'): Promise<Recorded> {
  const [response] = await once(
    http.request({ socketPath: host.dockerSocket, path, method }).end(),
    'response',
  );
  const { statusCode: status, headers } = response;
  const content = await text(response);
  const body = headers['content-type'] === 'application/json' ? JSON.parse(content) : content;
  return { request: `${method} ${path}`, status, headers, body };
}

async function recordResponses(host: LabHost): Promise<Recording> {
  const paths = [
    '/_ping',
    '/info',
    '/version',
    '/swarm',
    '/swarm/unlockkey',
    '/services?status=true',
    '/services?filters=notjson',
  ];
  for (const list of ['/services', '/tasks', '/nodes'])
    paths.push(encodeURI(`${list}?filters={"bogus":["x"]}`));
  for (const list of ['/nodes', '/services', '/tasks', '/secrets', '/configs', '/networks']) {
    const { status, body } = await ask(host, list);
    const objects: Body[] = status === 200 ? body : [];
    paths.push(list, `${list}/nosuchthing`, ...objects.map(({ ID, Id }) => `${list}/${ID ?? Id}`));
  }
  const recording: Recording = { 'HEAD /_ping': await ask(host, '/_ping', 'HEAD') };
  for (const path of paths) recording[path] = await ask(host, path);
  return recording;
}

/** Starts a swarm with each kind of object, and with tasks in five states that last. */
async function startSwarm(host: LabHost): Promise<void> {
  const create = 'service create --detach --no-resolve-image --name';
  for (const command of [
    `swarm init --advertise-addr ${host.address}`,
    'network create --driver overlay --attachable ov1',
    'secret create s1 /etc/debian_version',
    'config create c1 /etc/debian_version',
    `${create} web --replicas 2 --label a=b --env B=2 --mount type=tmpfs,target=/t --health-cmd true --health-interval 1s
      --secret s1 --config c1 --limit-memory 64m --reserve-cpu 0.1 --constraint node.role==manager --network ov1
      --update-parallelism 1 --publish 8080:80 busybox:lab sleep 1000`,
    `${create} glob --mode global busybox:lab sleep 1000`,
    `${create} failing --replicas 2 --restart-delay 1h busybox:lab false`,
    `${create} unsched --constraint node.labels.x==y busybox:lab true`,
    `${create} job --mode replicated-job busybox:lab true`,
  ])
    await host.engine(...command.split(/\s+/));
  await waitFor('the tasks to settle', 120_000, async () => {
    const states = (await ask(host, '/tasks')).body.map((task: Body) => task.Status.State);
    return states.sort().join(' ') === 'complete failed failed pending ready ready running running running';
  });
}

const [corpus] = commandLine(usage, { allowPositionals: true }).positionals;
if (corpus === undefined) throw new Error(usage);
const folder = join(corpus, 'docker-api');
const save = (name: string, content: object) =>
  writeFileSync(join(folder, name), JSON.stringify(content, null, 1));
mkdirSync(folder, { recursive: true });
const lab = await Lab.up(1, 'shoal-corpus', { LAB_ENGINE_BIN: '' });
try {
  const host = lab.host(1);
  await startSwarm(host);
  save('cli-flags.json', await recordFlags(host));
  save('real-swarm.json', await recordResponses(host));
  await host.engine('swarm', 'leave', '--force');
  save('real-noswarm.json', await recordResponses(host));
} finally {
  await lab.down();
}
