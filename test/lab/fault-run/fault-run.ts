/**
 * Causes real faults in a lab cluster while clients and an operator use it. The cluster has three managers and two workers, each with its own engine and
 * disk. After all faults are repaired, the cluster must reach its desired state, every history must be linearizable, and no acknowledged change may be
 * lost.
 */
import type { Config, Service } from '../../../proto/objects/objects.ts';
import { clientOf, containersOn, isReady, nodesSeenBy, runningTasks, tasksOf } from '../cluster.ts';
import { Lab, type LabHost, waitClosely } from '../lab.ts';
import { idle } from '../requests.ts';
import { Daemons } from './daemons.ts';
import { HostDisks } from './disks.ts';
import { Load } from './load.ts';
import { Nemesis } from './nemesis.ts';

const hosts = 5;
const managers = 3;
const service = 'web';
const convergenceMs = 180_000;
const answerMs = 30_000;
const noAnswer = new Error(`no answer in ${answerMs} ms`);

export interface FaultRunOptions {
  readonly labName: string;
  readonly faultsMs: number;
  readonly clients: number;
  readonly gapMs: number;
  readonly lastsMs: number;
  readonly log: (words: string) => void;
}

export interface FaultRunReport {
  readonly seconds: number;
  /** The violated guarantees; empty when all of them held. */
  readonly violations: readonly string[];
  readonly faults: Readonly<Record<string, number>>;
  readonly operations: number;
  readonly acknowledged: number;
  readonly requests: Load['counts'];
  /** The managers that refused their damaged log and joined again, with the reason. */
  readonly rejoined: readonly string[];
  /** Faults that could not be caused, or could not be repaired immediately. */
  readonly troubles: readonly string[];
  readonly convergedAfterMs: number | undefined;
}

/** Runs the faults in a new lab, and removes the lab afterwards. */
export async function runFaults(options: FaultRunOptions): Promise<FaultRunReport> {
  const { log } = options;
  const lab = await Lab.up(hosts, options.labName);
  const disks = new HostDisks(lab);
  const daemons = new Daemons(lab);
  try {
    for (const host of lab.hosts) await disks.add(host, host === lab.host(managers));
    await form(lab, daemons);
    const first = lab.host(1);
    await first.shoal(
      'service',
      'create',
      '--detach',
      '--name',
      service,
      '--replicas',
      '4',
      '--restart-delay',
      '500ms',
      ...idle,
    );
    await waitClosely(
      'the first tasks to run',
      60_000,
      async () => (await runningTasks(first, service)).length === 4,
    );
    log(`the cluster stands; clocks ${daemons.canStepClocks ? 'can' : 'cannot'} be stepped`);
    const nemesis = new Nemesis({ ...options, lab, disks, daemons, managers });
    const managersOf = (): LabHost[] => lab.hosts.slice(0, managers);
    const load = new Load(managersOf);
    const watch = new Operator(() => nemesis.withoutFault.filter((host) => managersOf().includes(host)), log);
    const began = performance.now();
    await load.start(options.clients);
    watch.start();
    nemesis.start();
    await pause(options.faultsMs);
    log('everything is put right');
    await nemesis.stop();
    const healed = performance.now();
    await load.stop();
    await watch.stop();
    const violations = [...watch.violations];
    const unfit = await converged(lab).then(
      () => undefined,
      (error: Error) => error.message,
    );
    if (unfit !== undefined) violations.push(unfit);
    const convergedAfterMs = unfit === undefined ? Math.round(performance.now() - healed) : undefined;
    violations.push(...(await lostOrWrong(lab, load)));
    return {
      seconds: Math.round((healed - began) / 1000),
      violations,
      faults: nemesis.counts,
      operations: load.operations,
      acknowledged: load.acknowledged,
      requests: load.counts,
      rejoined: daemons.rejoined,
      troubles: nemesis.troubles,
      convergedAfterMs,
    };
  } finally {
    await lab.down().finally(() => disks.close());
  }
}

async function form(lab: Lab, daemons: Daemons): Promise<void> {
  await Promise.all(lab.hosts.map((host) => daemons.start(host)));
  const [first, ...others] = lab.hosts;
  await first!.shoal('swarm', 'init', '--advertise-addr', first!.address);
  for (const [at, host] of others.entries()) {
    const { stdout: token } = await first!.shoal(
      'swarm',
      'join-token',
      '-q',
      at + 1 < managers ? 'manager' : 'worker',
    );
    await host.shoal('swarm', 'join', '--token', token.trim(), `${first!.address}:2377`);
  }
  await waitClosely('all nodes to be ready', 60_000, async () => {
    const nodes = await nodesSeenBy(first!);
    return nodes.filter(isReady).length === hosts;
  });
}

/** Compares each manager's objects with the objects that the clients expect, because data may be lost on only one manager. */
async function lostOrWrong(lab: Lab, load: Load): Promise<string[]> {
  const found = await Promise.all(
    lab.hosts.slice(0, managers).map(async (host) => {
      const configs = await within(answerMs, clientOf(host).get<Config[]>('/configs')).catch(
        (error: Error) => error,
      );
      if (configs instanceof Error) return [`${host.name} tells nothing in the end: ${configs.message}`];
      const names = new Set(configs.map(({ Spec }) => Spec.Name));
      return load.faults(names).map((fault) => `on ${host.name}: ${fault}`);
    }),
  );
  return found.flat();
}

/** Waits until every node is ready, each slot has one running task with one container, and no other container exists. */
async function converged(lab: Lab): Promise<void> {
  const observer = lab.host(1);
  await waitClosely('everything to run as asked', convergenceMs, async () => {
    const nodes = await within(answerMs, nodesSeenBy(observer));
    const unfit = nodes.filter((node) => !isReady(node) || node.Status.Message);
    const names = unfit.map(
      (node) => `${node.Description.Hostname} is ${node.Status.State} ${node.Status.Message ?? ''}`,
    );
    if (names.length > 0) throw new Error(names.join(', '));
    const { Spec } = await clientOf(observer).get<Service>(`/services/${service}`);
    const replicas = Spec.Mode.Replicated?.Replicas ?? 0;
    const running = await runningTasks(observer, service);
    const slots = new Set(running.map((task) => task.Slot));
    const known = running.map((task) => task.Status.ContainerStatus?.ContainerID ?? '').sort();
    const there = (await Promise.all(lab.hosts.map(containersOn))).flat().sort();
    if (slots.size === replicas && known.join() === there.join()) return true;
    throw new Error(
      `${replicas} wanted, ${running.length} run in ${slots.size} slots, ${there.length} containers`,
    );
  });
}

/** Scales and updates the service as an operator does, and checks that no slot has two tasks. */
class Operator {
  readonly violations: string[] = [];
  readonly #hosts: () => readonly LabHost[];
  readonly #log: (words: string) => void;
  #isOver = false;
  #running: Promise<unknown>[] = [];

  constructor(hosts: () => readonly LabHost[], log: (words: string) => void) {
    this.#hosts = hosts;
    this.#log = log;
  }

  start(): void {
    this.#running = [this.#operate(), this.#look()];
  }

  async stop(): Promise<void> {
    this.#isOver = true;
    await Promise.all(this.#running);
  }

  async #operate(): Promise<void> {
    for (let turn = 1; !this.#isOver; turn += 1) {
      for (let left = 8_000; left > 0 && !this.#isOver; left -= 250) await pause(250);
      const host = this.#hosts()[0];
      if (host === undefined || this.#isOver) continue;
      const change =
        turn % 3 === 0
          ? ['--env-add', `TURN=${turn}`]
          : ['--replicas', String(2 + Math.floor(Math.random() * 5))];
      const said = await host.shoal('service', 'update', '--detach', ...change, service).then(
        () => 'done',
        (error: Error) => error.message.split('\n').at(-2) ?? error.message,
      );
      this.#log(`operator at ${host.name}: ${change.join(' ')}: ${said}`);
    }
  }

  async #look(): Promise<void> {
    while (!this.#isOver) {
      await pause(1_500);
      for (const host of this.#hosts()) {
        const tasks = await within(answerMs, tasksOf(host, service)).catch((error: Error) => {
          // A host without a fault has to respond, at least with an error.
          if (error === noAnswer && this.#hosts().includes(host)) this.#log(`${host.name} does not answer`);
          return [];
        });
        const ends = ['complete', 'shutdown', 'failed', 'rejected', 'remove', 'orphaned'];
        const wanted = tasks.filter(
          (task) => task.DesiredState === 'running' && !ends.includes(task.Status.State),
        );
        const slots = new Map<number | undefined, string[]>();
        for (const { Slot, ID } of wanted) slots.set(Slot, [...(slots.get(Slot) ?? []), ID]);
        for (const [slot, ids] of slots) {
          if (ids.length < 2) continue;
          const words = `slot ${slot} has the tasks ${ids.join(', ')}, as ${host.name} shows`;
          this.#log(words);
          this.violations.push(words);
        }
      }
    }
  }
}

function within<T>(boundMs: number, work: Promise<T>): Promise<T> {
  return Promise.race([work, pause(boundMs).then(() => Promise.reject(noAnswer))]);
}

function pause(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
