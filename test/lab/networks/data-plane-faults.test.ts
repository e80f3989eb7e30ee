/**
 * Tests that after random operations and faults, every host's kernel agrees with the plan, and that leaving the cluster restores
 * the host's earlier state. SHOAL_NETWORK_FAULTS sets the number of faults, and SHOAL_SEED chooses them. Normal runs have a few
 * faults from a fixed seed.
 */
import assert from 'node:assert/strict';
import { messageOf } from '../../../proto/runtime/errors.ts';
import { formCluster, isReady, nodesSeenBy, runningTasks, tasksOf } from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { hostState, planOn, staleness } from './host-state.ts';
import { NetworkChaos } from './network-chaos.ts';
import { networkEvidence } from './network-evidence.ts';
import { pathEvidence, requestFrom, virtualAddressRequests } from './virtual-addresses.ts';

const hostCount = 4;
const managers = 3;
const count = Number(process.env.SHOAL_NETWORK_FAULTS ?? 15);
const seed = Number(process.env.SHOAL_SEED ?? 7);
const healMs = 120_000;
const perFaultMs = 5_000;
/** Time limit for collecting all diagnostics once. The commands may wait for managers that don't respond. */
const evidenceMs = 600_000;

describe('lab: networks under faults', () => {
  let lab: Lab;
  let chaos: NetworkChaos;
  const stateBefore = new Map<LabHost, string[]>();

  before(async function () {
    const missing = labMissing();
    if (missing) return this.skip();
    lab = await Lab.up(hostCount, 'shoal-lab-chaos');
    for (const host of lab.hosts) {
      // Runs a container first. An engine adds permanent rules and addresses for its first container and its first IPv6 container, even without a
      // cluster.
      await host.engine('run', '--detach', '--name', 'first', 'busybox:lab', 'sleep', '1000');
      await host.engine('network', 'create', '--ipv6', '--subnet', 'fd00:1::/64', 'six');
      await host.engine('run', '--rm', '--network', 'six', 'busybox:lab', 'true');
      await host.engine('network', 'rm', 'six');
      // The kernel adds this route only after it has checked that no other interface has the link-local address.
      await waitFor(`the anycast route of docker0 on ${host.name}`, 30_000, async () => {
        const { stdout } = await host.exec('ip', '-6', 'route', 'show', 'table', 'local');
        return stdout.includes('anycast fe80:: dev docker0');
      });
      await host.engine('rm', '--force', 'first');
      stateBefore.set(host, await hostState(host));
    }
    await formCluster(lab, managers);
    chaos = new NetworkChaos({ lab, managers, seed, gapMs: 300, lastsMs: 2_500 });
  });

  after(async () => {
    await lab?.down();
  });

  afterEach(async function () {
    this.timeout(evidenceMs);
    if (this.currentTest?.state === 'failed') console.log(await networkEvidence(lab, lab.host(1)));
  });

  /** Returns the network problems that the managers list for a host. */
  async function problemsOf(host: LabHost): Promise<string[]> {
    const node = (await nodesSeenBy(lab.host(1))).find(
      ({ Description }) => Description.Hostname === host.name,
    );
    return (node?.Problems ?? []).map(({ Message }) => Message);
  }

  /** Restarts the engine on each node whose problem report recommends a restart, as an operator would. */
  async function startToldEngines(): Promise<void> {
    for (const host of lab.hosts) {
      if (!(await problemsOf(host)).some((message) => /restart the engine/.test(message))) continue;
      await lab.script('crash', host.name);
      await lab.script('start', host.name);
      chaos.steps.push(`${host.name}: its engine is restarted, as its problem says`);
    }
  }

  const steps = () => `seed ${seed}:\n${chaos.steps.join('\n')}`;

  it('each host’s kernel matches its agent’s desired state, and that state matches the managers’ objects', async function () {
    this.timeout(healMs * 3 + count * perFaultMs);
    await chaos.run(count);
    assert.deepEqual(chaos.troubles, [], steps());
    const [first] = lab.hosts;
    await waitFor(`every node to be back, ${steps()}`, healMs, async () =>
      (await nodesSeenBy(first!)).every(isReady),
    );
    await startToldEngines();
    for (const name of chaos.services.keys()) {
      await waitFor(`${name} to run as asked, ${steps()}`, healMs, async () => {
        const tasks = (await tasksOf(first!, name)).filter(({ DesiredState }) => DesiredState === 'running');
        return tasks.every(({ Status }) => Status.State === 'running');
      });
    }
    for (const host of lab.hosts) {
      let last = '';
      const isSo = async () => {
        last = [
          (await staleness(host, first!)) ?? '',
          ...(await planOn(lab, host)),
          ...(await problemsOf(host)),
        ]
          .filter(Boolean)
          .join('\n');
        return last === '';
      };
      await waitFor(`${host.name} to be as planned`, healMs, isSo).catch((error: unknown) => {
        throw new Error(`${error instanceof Error ? error.message : error}\n${last}\n${steps()}`);
      });
    }
  });

  it('every published port answers on every host', async () => {
    const [first] = lab.hosts;
    for (const [name, { port }] of chaos.services) {
      if (port === undefined || (await runningTasks(first!, name)).length === 0) continue;
      for (const host of lab.hosts) {
        await waitFor(`${name} on ${host.name}:${port}, ${steps()}`, healMs, async () => {
          const ask = ['exec', 'sw', 'curl', '-s', '-m', '3', `http://${host.address}:${port}/`];
          return (await lab.script(...ask)).stdout.trim() === name;
        });
      }
    }
  });

  it('every service answers at its virtual address and name, from every task that shares a network with it', async function () {
    this.timeout(healMs * 3);
    const questions = await virtualAddressRequests(lab, lab.host(1), [...chaos.services.keys()]);
    for (const question of questions) {
      const { host, service, address } = question;
      for (const to of [address, service]) {
        await waitFor(`${service} by ${to} on ${host.name}, ${steps()}`, healMs, async () => {
          return (await requestFrom(question, to)) === service;
        }).catch(async (error: unknown) => {
          throw new Error(`${messageOf(error)}\n${await pathEvidence(question)}`);
        });
      }
    }
  });

  it('leaving the cluster restores each host’s network state from before it joined', async function () {
    this.timeout(healMs * 2);
    for (const host of [...lab.hosts].reverse()) await host.shoal('swarm', 'leave', '--force');
    for (const host of lab.hosts) {
      // The faults have also deleted the engine's rules. The engine adds them again when it starts, but it sets the forwarding policy to drop only if
      // forwarding is disabled at that time.
      await host.exec('sh', '-c', 'echo 0 >/proc/sys/net/ipv4/ip_forward');
      await lab.script('crash', host.name);
      await lab.script('start', host.name);
      assert.deepEqual(
        difference(stateBefore.get(host) ?? [], await hostState(host)),
        [],
        `${host.name}, ${steps()}`,
      );
    }
  });
});

/** Returns the lines that occur only in `before` or only in `after`, each marked with its origin. */
function difference(before: readonly string[], after: readonly string[]): string[] {
  const [had, has] = [new Set(before), new Set(after)];
  return [
    ...before.filter((line) => !has.has(line)).map((line) => `- ${line}`),
    ...after.filter((line) => !had.has(line)).map((line) => `+ ${line}`),
  ];
}
