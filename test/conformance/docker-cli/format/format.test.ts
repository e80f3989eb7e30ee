/**
 * Tests that `--format` of `ls`, `ps`, `inspect`, `info` and `version` prints the same text as the docker CLI 28. It covers each field that docker
 * documents and each field of an object. Both clients talk to one simulated daemon.
 */
import assert from 'node:assert/strict';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { TestDaemon, waitFor } from '../../../cli/clusters/daemon.ts';
import { type ClientOutput, dockerProgram, runDocker, runShoal } from '../clients.ts';
import { formatCases, inspectedObjects, removedFields } from './cases.ts';

/** How many docker CLI processes run at once. */
const clientsAtOnce = 4;

interface Pair {
  readonly docker: ClientOutput;
  readonly shoal: ClientOutput;
}

async function runBoth(socket: string, args: readonly string[]): Promise<Pair> {
  const [docker, shoal] = await Promise.all([runDocker(socket, args), runShoal(socket, args)]);
  return { docker, shoal };
}

const age = /\b(?:less than a second|1 second|\d+ seconds|about a minute|\d+ minutes)(?= ago)/gi;

/** Masks ages, because an age (and so a column's width) may change between the runs of the two clients. */
function withoutAges(text: string): string {
  return age.test(text) ? text.replace(age, 'AGE').replace(/ {2,}/g, '  ') : text;
}

/** Runs all command lines, several at once. */
async function runAll(socket: string, lines: readonly (readonly string[])[]): Promise<Map<string, Pair>> {
  const pairs = new Map<string, Pair>();
  const rest = [...lines];
  const work = async (): Promise<void> => {
    for (let args = rest.shift(); args !== undefined; args = rest.shift())
      pairs.set(args.join(' '), await runBoth(socket, args));
  };
  await Promise.all(Array.from({ length: clientsAtOnce }, work));
  return pairs;
}

/** Fields whose name in JSON differs from their name in templates. */
const templateNames: Readonly<Record<string, string>> = {
  Id: 'ID',
  ApiVersion: 'APIVersion',
  CpuCfsPeriod: 'CPUCfsPeriod',
  CpuCfsQuota: 'CPUCfsQuota',
  HttpProxy: 'HTTPProxy',
  HttpsProxy: 'HTTPSProxy',
};

/** Returns templates for all fields of a JSON value. Whole structs are skipped, because their text contains pointer addresses. */
function fieldTemplates(value: unknown, path = ''): string[] {
  const json = `${path} {{json ${path}}}`;
  if (typeof value !== 'object' || value === null || Array.isArray(value))
    return [`${path} {{${path}}}`, json];
  const fields = Object.entries(value)
    .filter(([name]) => /^\w+$/.test(name) && name !== 'Client' && name !== 'ClientInfo')
    .flatMap(([name, field]) => fieldTemplates(field, `${path}.${templateNames[name] ?? name}`));
  return path === '' ? fields : [json, ...fields];
}

async function createObjects(daemon: TestDaemon): Promise<void> {
  const create = async (line: string): Promise<void> => {
    const { status, stderr } = await runDocker(daemon.socket, line.split(' '));
    assert.equal(status, 0, `${line}: ${stderr}`);
  };
  const file = join(daemon.folder, 'file');
  writeFileSync(file, 'first\nsecond <b>&\n');
  const label = '--label team=blue';
  await daemon.out('swarm', 'init');
  await create(`secret create ${label} key ${file}`);
  await create(`config create --label com.example.my-team=red settings ${file}`);
  await create(`network create --driver overlay ${label} inner`);
  const service = 'service create --detach --no-resolve-image';
  const web =
    '--label com.example.my-team=red --label html=<b> --env A=1 --env B=x --secret key --config settings';
  const more = '--mount type=volume,source=data,target=/data --mount type=tmpfs,target=/tmp,tmpfs-mode=1770';
  const limits =
    '--limit-memory 64m --update-delay 90s --update-max-failure-ratio 0.1 --health-cmd true --health-interval 1500ms';
  const extras =
    '--log-driver json-file --log-opt max-size=1m --cap-add chown --network inner --sysctl net.core.somaxconn=9 --reserve-cpu 0.5 --limit-pids 5 --constraint node.role==manager --workdir /srv';
  await create(
    `${service} --name web --replicas 2 ${web} ${more} ${limits} docker.io/library/nginx:1.25 sleep 1`,
  );
  await create(
    `${service} --name everywhere --mode global ${extras} --user 1:2 --ulimit nofile=1:2 registry.test/team/app:2`,
  );
  await create(`${service} --name web10 --endpoint-mode dnsrr nginx@sha256:${'a'.repeat(64)}`);
  await create(
    `${service} --name web9 -p mode=host,target=80,published=8090 nginx:1@sha256:${'a'.repeat(64)}`,
  );
  await create(
    `${service} --name pinned --constraint node.labels.disk==fast -p 8080-8081:80-81 -p 8082:81 -p 53:53/udp nginx`,
  );
  await create(`${service} --name batch --mode replicated-job --replicas 3 --max-concurrent 1 job:exit-0`);
  const compose = join(daemon.folder, 'app.yml');
  writeFileSync(compose, 'services: {db: {image: "postgres:16"}, cache: {image: "redis:7"}}\n');
  await create(`stack deploy --detach --resolve-image never -c ${compose} app`);
}

describe('--format: the same text as from docker', function () {
  // Nearly a hundred clients are started, which takes long on a busy machine.
  this.timeout(180_000);
  let daemon: TestDaemon;
  let pairs: Map<string, Pair>;

  before(async function () {
    if (!existsSync(dockerProgram)) this.skip();
    daemon = await TestDaemon.start('h1', ['--gossip-addr', '', '--data-plane', 'off']);
    await createObjects(daemon);
    await waitFor('the tasks to run', 30_000, async () => {
      const { stdout } = await runShoal(daemon.socket, [
        'service',
        'ls',
        '--format',
        '{{.Name}}={{.Replicas}}',
      ]);
      return (
        /web=2\/2/.test(stdout) &&
        /everywhere=1\/1/.test(stdout) &&
        /app_db=1\/1/.test(stdout) &&
        /batch=.*3\/3/.test(stdout)
      );
    });
    pairs = await runAll(daemon.socket, formatCases);
  });
  after(() => daemon?.destroy());

  for (const args of formatCases) {
    const line = args.join(' ');
    it(line.replaceAll('\n', ' '), () => {
      const { docker, shoal } = pairs.get(line)!;
      if (removedFields.includes(line.replace('--format ', ''))) {
        assert.notEqual(docker.status, 0);
        assert.notEqual(shoal.status, 0);
        return;
      }
      assert.equal(withoutAges(shoal.stdout), withoutAges(docker.stdout));
      assert.equal(shoal.status, docker.status, shoal.stderr);
    });
  }

  for (const command of inspectedObjects) {
    it(`${command} prints the same text for each field`, async () => {
      const words = command.split(' ');
      const { stdout } = await runDocker(daemon.socket, [...words, '--format', '{{json .}}']);
      const format = fieldTemplates(JSON.parse(stdout)).join('\n');
      const { docker, shoal } = await runBoth(daemon.socket, [...words, '--format', format]);
      assert.equal(docker.status, 0, docker.stderr);
      const expected = docker.stdout.split('\n');
      assert.ok(expected.length > 5);
      const isAddress = (_line: string, at: number): boolean => /0x[0-9a-f]{6}/.test(expected[at] ?? '');
      assert.deepEqual(
        shoal.stdout.split('\n').filter((line, at) => !isAddress(line, at)),
        expected.filter((line, at) => !isAddress(line, at)),
      );
    });
  }
});
