/** Tests that following a service's logs continues under a new leader, with new tasks and after agents restart. */
import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { leaderHost } from '../cluster.ts';
import { type Lab, type LabHost, waitFor } from '../lab.ts';

/** Runs `docker service logs --follow` against one host's manager, and collects the output by task. */
class Follower {
  readonly #child: ChildProcess;
  #printed = '';
  #warned = '';

  constructor(host: LabHost, ...args: string[]) {
    const socket = `unix://${host.shoalSocket}`;
    this.#child = spawn('docker', ['-H', socket, 'service', 'logs', '--follow', ...args]);
    // The streams are read separately, because a warning may come in the middle of a line.
    this.#child.stdout?.on('data', (chunk: Buffer) => {
      this.#printed += chunk.toString();
    });
    this.#child.stderr?.on('data', (chunk: Buffer) => {
      this.#warned += chunk.toString();
    });
  }

  get isRunning(): boolean {
    return this.#child.exitCode === null && this.#child.signalCode === null;
  }

  get words(): string {
    return this.#printed + this.#warned;
  }

  /** The numbers that each task has printed, in order of arrival. */
  counts(): Map<string, number[]> {
    const found = new Map<string, number[]>();
    for (const [, task, count] of this.#printed.matchAll(/^(count\.\d+\.\w+)@\S+ +\| tick (\d+)\n/gm)) {
      found.set(task!, [...(found.get(task!) ?? []), Number(count)]);
    }
    return found;
  }

  async end(): Promise<void> {
    if (!this.isRunning) return;
    const ended = new Promise((resolve) => this.#child.once('exit', resolve));
    this.#child.kill('SIGTERM');
    await ended;
  }
}

export function followedLogTests(labOf: () => Lab): void {
  let lab: Lab;
  let leader: LabHost;
  let others: LabHost[];
  let follower: Follower;

  before(async () => {
    lab = labOf();
    // A killed daemon must have time to restart before its node is marked as down and its task is replaced.
    await lab.host(1).shoal('swarm', 'update', '--dispatcher-heartbeat', '5s');
    leader = await leaderHost(lab, lab.host(1));
    others = lab.hosts.filter((host) => host !== leader);
    const settings = ['--name', 'count', '--mode', 'global', '--stop-grace-period', '1s'];
    const elsewhere = ['--constraint', `node.hostname!=${leader.name}`, '--network', 'host'];
    const counting = 'n=0; while true; do n=$((n+1)); echo tick $n; sleep 0.2; done';
    await leader.shoal(
      'service',
      'create',
      '-q',
      ...settings,
      ...elsewhere,
      'busybox:lab',
      'sh',
      '-c',
      counting,
    );
    follower = new Follower(others[0]!, 'count');
  });

  after(async () => {
    await follower?.end();
  });

  const latest = (): number[] => [...follower.counts().values()].map((counts) => counts.at(-1) ?? 0);

  function assertUnbroken(): void {
    for (const [task, counts] of follower.counts()) {
      const whole = Array.from({ length: counts.length }, (_, at) => at + 1);
      const at = counts.findIndex((count, index) => count !== whole[index]);
      const near = `…${counts.slice(Math.max(0, at - 3), at + 5).join(' ')}…`;
      assert.deepEqual(counts, whole, `${task} is told whole, once and in order: ${near}`);
    }
  }

  it('continues without missing or repeated lines when the leader is killed', async () => {
    await waitFor('lines of both tasks', 30_000, () => latest().length === 2 && Math.min(...latest()) > 5);
    const before = latest();
    await leader.killShoald('SIGKILL');
    await waitFor('new lines of both tasks', 40_000, () =>
      latest().every((count, at) => count > before[at]! + 25),
    );
    assert.ok(follower.isRunning, follower.words);
    assertUnbroken();
  });

  it('continues when an agent restarts', async () => {
    const before = latest();
    await others[1]!.killShoald('SIGKILL');
    await leader.startShoald();
    await others[1]!.startShoald();
    await waitFor('new lines of both tasks', 40_000, () =>
      latest().every((count, at) => count > before[at]! + 10),
    );
    assert.ok(follower.isRunning, follower.words);
    assertUnbroken();
  });

  it('shows the logs of replacement tasks from their first line', async () => {
    const before = follower.counts().size;
    await others[0]!.shoal('service', 'update', '--force', '-q', 'count');
    await waitFor('lines of the new tasks', 30_000, () => follower.counts().size === before + 2);
    await waitFor('more of them', 30_000, () =>
      [...follower.counts().values()].slice(before).every((counts) => counts.length > 3),
    );
    assert.ok(follower.isRunning, follower.words);
    assertUnbroken();
  });

  it('names a node that does not respond, after printing all lines from the other nodes', async () => {
    await leader.killShoald('SIGKILL');
    const gone = others[1]!;
    await gone.powerOff();
    await leader.startShoald();
    await waitFor('the node to be down', 40_000, async () =>
      (await others[0]!.docker('node', 'ls')).stdout
        .split('\n')
        .some((line) => line.includes(gone.name) && line.includes('Down')),
    );
    await assert.rejects(others[0]!.docker('service', 'logs', '--tail', '1', 'count'), (error) => {
      assert.match(
        String((error as { stderr?: string }).stderr),
        new RegExp(`node ${gone.name} (is not available|disconnected unexpectedly)`),
      );
      assert.match(String((error as { stdout?: string }).stdout), /tick \d+/);
      return true;
    });
    await waitFor('the follower to get the warning', 30_000, () =>
      new RegExp(`warning: node ${gone.name} (is not available|disconnected unexpectedly)`).test(
        follower.words,
      ),
    );
    assert.ok(follower.isRunning, follower.words);
  });
}
