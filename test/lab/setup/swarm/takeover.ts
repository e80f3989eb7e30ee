/** Runs `shoal setup --from-swarm` on the workstation, and has the tests that both sizes of the Swarm share. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  assertApplicationWorks,
  assertNoRowIsMissing,
  assertTakenOver,
  runningTasks,
  takeSnapshot,
} from './checks.ts';
import type { SwarmLab } from './swarm-lab.ts';

function command(lab: SwarmLab, flags: string): string {
  const input = flags.includes('--dry-run') ? '/dev/null' : '/mnt/unlock-key';
  return `shoal setup --from-swarm ${flags} ${lab.destinations.join(' ')} <${input} 2>&1`;
}

/** After the race in dockerd's unlock, the engine refuses overlay networks and never opens its gossip port. */
const restartAfterFailedUnlock = `if journalctl -q -u docker -g 'swarm is not active' >/dev/null && [ -z "$(ss -Hlnt 'sport = 7946')" ]; then
    systemctl restart docker; hostname
  fi`;

/** Returns the command's output, and fails if it exits with another status. */
export function fromSwarm(lab: SwarmLab, flags: string, status = 0, mayRestart = true): Promise<string> {
  return lab.workstation
    .shell(`status=0; ${command(lab, flags)} || status=$?
      echo "exit status $status" >&2; test $status = ${status}`)
    .catch(async (cause) => {
      if (mayRestart && /Error: .*restart Docker on its host/.test(cause.message)) {
        const restarted = (await lab.onHosts(restartAfterFailedUnlock)).filter(Boolean);
        if (restarted.length > 0) {
          console.log(`restarted Docker on ${restarted.join(', ')}, as the undo advised`);
          return fromSwarm(lab, flags, status, false);
        }
      }
      const script = `docker node ls; docker stack ps --no-trunc shop --format '{{.Name}} {{.Node}} {{.CurrentState}} {{.Error}}'`;
      const tasks = await lab.cluster('swarm', script).catch(String);
      const hosts = await lab.onHosts(
        'hostname; ip -br link; journalctl -u docker -g "fatal task|timed out" -n 9 || true',
      );
      throw new Error([cause.message, tasks, ...hosts].join('\n'), { cause });
    });
}

/** Kills the command and its ssh processes as soon as it has printed `step`, and returns its output. */
export async function killAt(lab: SwarmLab, flags: string, step: string): Promise<string> {
  // A waiting shell sends the signal, because starting another program for it would take too long.
  const script = `setsid ${command(lab, flags)} & group=$!
    { read -r && kill -KILL -- -$group; } <&0 >/dev/null &
    wait $group`;
  const [program, ...words] = lab.workstation.host.command(script, 'user');
  const child = spawn(program!, words, { stdio: ['pipe', 'pipe', 'ignore'] });
  let output = '';
  child.stdout.setEncoding('utf8').on('data', (text: string) => {
    output += text;
    if (output.includes(`: ${step}`) && child.stdin.writable) child.stdin.end('\n');
  });
  const [status] = await once(child, 'close');
  assert.equal(status, 128 + 9, `the command must be killed at "${step}":\n${output}`);
  return output;
}

/** Takes the Swarm over, checks the result, and returns the seconds of the outage. */
export async function takeOver(lab: SwarmLab): Promise<number> {
  const before = await takeSnapshot(lab, 'swarm');
  const output = await lab.withPriority(() => fromSwarm(lab, '--yes'));
  const outage = /The outage lasted ([\d.]+) s\./.exec(output);
  assert.ok(outage, output);
  assert.match(output, /nothing found/);
  await assertTakenOver(lab, before, output);
  return Number(outage[1]);
}

/** Deploys the Swarm's file to Shoal with both clients, as a CI job with its own login to the registry would. */
export async function assertDeploysReplaceNoTask(lab: SwarmLab): Promise<void> {
  const tasks = await runningTasks(lab);
  const listTasks = () =>
    lab.cluster(
      'shoal',
      "docker stack ps shop -f desired-state=running --format '{{.Name}} {{.ID}}' | grep -v ^shop_migrate | sort",
    );
  const desired = await listTasks();
  await lab.workstation.shell('install -D -m 600 /mnt/docker-login.json .docker/config.json');
  for (const client of ['docker --context shoal', 'shoal']) {
    await lab.workstation.shell(
      `cd /mnt/stack; ${client} stack deploy --with-registry-auth -c stack.yml shop`,
    );
    // Waiting for new rows also gives an update the time to begin.
    await assertNoRowIsMissing(lab);
    await lab.waitForTasks('shoal');
    assert.equal(await listTasks(), desired, client);
    assert.deepEqual(await runningTasks(lab), tasks, client);
  }
  await lab.workstation.shell('rm .docker/config.json');
}

/** Brings the Swarm back after more rows were written under Shoal. */
export async function undo(lab: SwarmLab): Promise<void> {
  await assertNoRowIsMissing(lab);
  const before = await takeSnapshot(lab, 'shoal');
  assert.match(await fromSwarm(lab, '--undo --yes'), /The Swarm runs again\./);
  await assertApplicationWorks(lab, 'swarm', before);
  assert.equal(lab.record('graceful/stops').length, before.stops + 1, 'the tasks must stop only once');
}
