/** Tests nodes on which a network or a published port does not work, and a Docker Swarm on the same hosts. */
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { clientOf, formCluster, nodesSeenBy, runningTasks, tasksOf } from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { create, idle, nodeNamed, waitForReason, waitForRunning, webServer } from '../requests.ts';

const boundMs = 60_000;
const killed = ['--stop-signal', 'SIGKILL', '--restart-delay', '1s'];

/** Returns a wrapper for the real nft that adds a syntax error to its input while the file `FOLDER/HOSTNAME` exists. */
function nftWrapper(folder: string): string {
  const real = execFileSync('sh', ['-c', 'PATH=$PATH:/usr/sbin command -v nft'], { encoding: 'utf8' }).trim();
  return `#!/bin/bash
[[ $1 == -i || $1 == -f ]] || exec ${real} "$@"
exec ${real} "$@" < <(while IFS= read -r line; do
  [[ -e ${folder}/$HOSTNAME ]] && line=\${line/add /add oops }
  printf '%s\\n' "$line"
done)
`;
}

describe('lab: networks that a node can’t use', function () {
  this.timeout(boundMs * 3);
  let lab: Lab;
  let h1: LabHost;
  let h2: LabHost;
  let folder: string;

  const fetched = async (url: string) => (await lab.script('exec', 'sw', 'curl', '-sm2', url)).stdout.trim();
  const noProblems = () =>
    waitFor('the problems to end', boundMs, async () =>
      (await nodesSeenBy(h1)).every(({ Problems }) => !Problems),
    );

  /** Starts a client that waits for a service. */
  function waiting(client: 'docker' | 'shoal', ...args: string[]) {
    const [program = '', ...first] =
      client === 'docker' ? ['docker'] : [process.execPath, join(h1.release, 'dist/cli/shoal.js')];
    const PATH = [lab.environment.LAB_ENGINE_BIN, process.env.PATH].filter(Boolean).join(':');
    const child = spawn(program, [...first, '-H', `unix://${h1.shoalSocket}`, ...args], {
      env: { ...process.env, PATH },
    });
    let output = '';
    for (const stream of [child.stdout, child.stderr]) stream.on('data', (chunk) => (output += chunk));
    const exitCode = new Promise((resolve) => child.on('close', resolve));
    const says = async (reason: RegExp) => {
      await waitFor(`${client} to say ${reason}`, boundMs, () => reason.test(output) || assert.fail(output));
      assert.equal(child.exitCode, null, output);
    };
    return { says, exitCode };
  }

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(2, 'shoal-unusable');
    [h1, h2] = [lab.host(1), lab.host(2)];
    folder = join('/var/lib', lab.name, 'wrapper');
    mkdirSync(folder, { recursive: true });
    writeFileSync(join(folder, 'nft'), nftWrapper(folder), { mode: 0o755 });
    await formCluster(lab, 1, { environment: [`PATH=${folder}:${process.env.PATH}:/usr/sbin:/sbin`] });
    await h1.shoal('swarm', 'update', '--dispatcher-heartbeat', '5s');
    await h1.shoal('network', 'create', '-d', 'overlay', 'app');
    const everywhere = ['--mode', 'global', '--network', 'app', '-p', '8080:80', ...killed];
    await h1.shoal('service', 'create', '--name', 'old', ...everywhere, ...webServer('old'));
  });

  after(async () => {
    await lab?.down();
  });

  it('a node that can’t load its nftables rules keeps its tasks and starts no new tasks, and both CLIs show the reason', async () => {
    const before = (await runningTasks(h1, 'old')).map(({ ID }) => ID);
    writeFileSync(join(folder, 'h2'), '');
    const pinned = ['--network', 'app', '--constraint', 'node.hostname==h2', ...killed, ...idle];
    const shoal = waiting('shoal', 'service', 'create', '--name', 'first', ...pinned);
    await shoal.says(/on node h2, the rules of the networks can't be loaded: nft: .*syntax error/);
    const docker = waiting(
      'docker',
      'service',
      'create',
      '--no-resolve-image',
      '--name',
      'second',
      ...pinned,
    );
    await docker.says(/no suitable node/);
    await waitForReason(
      h1,
      'second',
      /no suitable node .*on node h2, the rules of the networks can't be loaded/,
    );
    await h1.shoal(
      'service',
      'create',
      '--name',
      'free',
      '--replicas',
      '2',
      '--network',
      'app',
      ...killed,
      ...idle,
    );
    const { ID } = await nodeNamed(h1, 'h1');
    assert.deepEqual(
      (await tasksOf(h1, 'free')).map(({ NodeID }) => NodeID),
      [ID, ID],
    );
    await assert.rejects(
      h1.shoal('service', 'update', '--label-add', 'a=b', 'old'),
      /the tasks are running, but on node h2, the rules/,
    );
    await waitForReason(h1, 'first', /no suitable node/);
    assert.deepEqual(await runningTasks(h1, 'first'), []);
    rmSync(join(folder, 'h2'));
    assert.deepEqual(await Promise.all([shoal.exitCode, docker.exitCode]), [0, 0]);
    assert.deepEqual(
      (await runningTasks(h1, 'old')).map(({ ID }) => ID),
      before,
    );
    await h1.shoal('service', 'rm', 'first', 'second', 'free');
  });

  it('the tasks of a new service wait until one node can publish its port', async () => {
    const hold = async (host: LabHost) =>
      (await host.exec('sh', '-c', 'busybox nc -ll -p 8081 -e true >/dev/null 2>&1 & echo $!')).stdout.trim();
    const [pid1, pid2] = [await hold(h1), await hold(h2)];
    const flags = ['--no-resolve-image', '--name', 'held', '-p', '8081:80', ...killed];
    const docker = waiting('docker', 'service', 'create', ...flags, ...webServer('held'));
    await docker.says(/no node can publish/);
    await waitForReason(h1, 'held', /no suitable node .*port 8081\/tcp is held by another program/);
    assert.deepEqual(await runningTasks(h1, 'held'), []);
    await h2.exec('kill', pid2);
    assert.equal(await docker.exitCode, 0);
    assert.equal(await fetched(`${h2.address}:8081`), 'held');
    await h1.exec('kill', pid1);
    await h1.shoal('service', 'rm', 'held');
    await noProblems();
  });

  it('tasks stay off a node while another program there uses the network’s vxlan id', async () => {
    await h1.shoal('network', 'create', '-d', 'overlay', 'taken');
    const { Options } = await clientOf(h1).get<{ Options: Record<string, string> }>('/networks/taken');
    const id = Options['com.docker.network.driver.overlay.vxlanid_list']!;
    await h2.exec('ip', 'link', 'add', 'other', 'type', 'vxlan', 'id', id, 'dstport', '4789');
    await create(h1, 'both', '--mode', 'global', '--network', 'taken', ...killed, ...idle);
    await waitForReason(h1, 'both', new RegExp(`on node h2, .* usually a Docker Swarm, uses vxlan id ${id}`));
    await waitFor('the task on h1', boundMs, async () => (await runningTasks(h1, 'both')).length === 1);
    await h2.exec('ip', 'link', 'delete', 'other');
    await waitForRunning(h1, 'both', 2);
    await h1.shoal('service', 'rm', 'both');
  });

  it('Docker Swarm and Shoal work side by side on the same hosts, and Shoal keeps working after the Swarm is removed', async () => {
    const bothAnswer = async () => {
      for (const { address } of [h1, h1, h2, h2]) assert.equal(await fetched(`${address}:8080`), 'old');
    };
    await lab.script('allow', '2378');
    await h1.engine(
      'swarm',
      'init',
      '--listen-addr',
      `${h1.address}:2378`,
      '--advertise-addr',
      `${h1.address}:2378`,
    );
    const token = (await h1.engine('swarm', 'join-token', '-q', 'worker')).stdout.trim();
    await h2.engine(
      'swarm',
      'join',
      '--listen-addr',
      `${h2.address}:2378`,
      '--token',
      token,
      `${h1.address}:2378`,
    );
    await h1.engine('network', 'create', '-d', 'overlay', 'theirs');
    for (const { name } of lab.hosts) {
      const flags = [
        '--name',
        `on-${name}`,
        '--constraint',
        `node.hostname==${name}`,
        '--network',
        'theirs',
        ...killed,
      ];
      await h1.engine(
        'service',
        'create',
        '-d',
        '--no-resolve-image',
        '--endpoint-mode',
        'dnsrr',
        ...flags,
        ...webServer(name),
      );
    }
    await waitFor('the Swarm’s tasks to reach each other', boundMs, async () => {
      const id = (await h1.engine('ps', '-q', '--filter', 'name=on-h1')).stdout.trim();
      return (await h1.engine('exec', id, 'timeout', '2', 'wget', '-qO-', 'on-h2')).stdout === 'h2\n';
    });
    const names = async (list: Promise<{ stdout: string }>) =>
      (await list).stdout.split('\n').filter((name) => name.startsWith('ingress'));
    const listing = ['network', 'ls', '--format', '{{.Name}}'];
    assert.match((await names(h2.engine(...listing))).join(), /^ingress,ingress\.\w{12}$/);
    await bothAnswer();
    for (const host of [h2, h1]) await host.engine('swarm', 'leave', '--force');
    await h1.shoal('service', 'update', '--force', 'old');
    await bothAnswer();
    await noProblems();
    for (const host of lab.hosts) assert.deepEqual(await names(host.docker(...listing)), ['ingress']);
  });
});
