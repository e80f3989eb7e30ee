/**
 * Causes faults in the lab while clients work: killed and stopped processes, hosts without power, cut connections, full and
 * failing disks, wrong clocks, dead engines, changes of role. Each fault lasts for a while and is repaired. A host has only one
 * fault at a time.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { clientOf, leaderHost, nodesSeenBy } from '../cluster.ts';
import { type Lab, type LabHost, waitFor } from '../lab.ts';
import { clockFile, type Daemons } from './daemons.ts';
import type { HostDisks } from './disks.ts';

/** Repairs the fault. */
type Undo = () => Promise<void>;

interface Fault {
  readonly weight: number;
  /** Whether this host can have the fault now. */
  readonly fits?: (host: LabHost) => boolean;
  readonly begin: (host: LabHost) => Promise<Undo>;
}

const atATime = 2;

export interface NemesisOptions {
  readonly lab: Lab;
  readonly disks: HostDisks;
  readonly daemons: Daemons;
  /** The first `managers` hosts are managers from the beginning, and stay managers. */
  readonly managers: number;
  /** The mean time between two faults, and the mean duration of a fault. */
  readonly gapMs: number;
  readonly lastsMs: number;
  readonly log: (words: string) => void;
}

export class Nemesis {
  readonly counts: Record<string, number> = {};
  /** Faults that could not be caused or repaired. */
  readonly troubles: string[] = [];
  readonly #options: NemesisOptions;
  readonly #busy = new Set<LabHost>();
  readonly #under = new Set<Promise<void>>();
  #isOver = false;
  #running: Promise<void> | undefined;

  constructor(options: NemesisOptions) {
    this.#options = options;
  }

  /** Hosts without a fault. */
  get withoutFault(): LabHost[] {
    return this.#options.lab.hosts.filter((host) => !this.#busy.has(host));
  }

  start(): void {
    this.#running = this.#run();
  }

  /** Stops causing faults. Resolves when all faults are repaired. */
  async stop(): Promise<void> {
    this.#isOver = true;
    await this.#running;
    await Promise.all(this.#under);
    await this.#options.lab.script('heal');
  }

  async #run(): Promise<void> {
    const kinds = this.#kinds();
    // Each kind of fault happens once before any happens again, so that short runs have many kinds.
    let left: [string, Fault][] = [];
    while (!this.#isOver) {
      await pause(this.#options.gapMs * (0.3 + 1.4 * Math.random()));
      if (this.#isOver || this.#under.size >= atATime) continue;
      if (left.length === 0)
        left = shuffled(Object.entries(kinds).flatMap(([name, one]) => Array(one.weight).fill([name, one])));
      const [name, fault] = left.pop()!;
      const host = pick(this.withoutFault.filter((one) => fault.fits?.(one) ?? true));
      if (host === undefined) continue;
      const work = this.#do(name, fault, host).finally(() => {
        this.#under.delete(work);
      });
      this.#under.add(work);
    }
  }

  async #do(name: string, { begin }: Fault, drawn: LabHost): Promise<void> {
    const { log, lastsMs } = this.#options;
    const host = name.endsWith('leader') ? ((await this.#leader()) ?? drawn) : drawn;
    if (this.#busy.has(host)) return;
    this.#busy.add(host);
    this.counts[name] = (this.counts[name] ?? 0) + 1;
    try {
      log(`${host.name}: ${name}`);
      const undo = await begin(host);
      for (let left = lastsMs * (0.3 + 1.4 * Math.random()); left > 0 && !this.#isOver; left -= 200) {
        await pause(200);
      }
      await undo();
      log(`${host.name}: ${name} put right`);
    } catch (error) {
      const words = `${host.name}: ${name}: ${error instanceof Error ? error.message : String(error)}`;
      log(words);
      this.troubles.push(words);
    } finally {
      this.#busy.delete(host);
    }
  }

  async #leader(): Promise<LabHost | undefined> {
    for (const observer of this.withoutFault) {
      const leader = await leaderHost(this.#options.lab, observer).catch(() => undefined);
      if (leader) return leader;
    }
    return undefined;
  }

  // ------------------------------------------------------------ the faults

  #kinds(): Record<string, Fault> {
    const { lab, disks, daemons, managers } = this.#options;
    const isManager = (host: LabHost): boolean => lab.hosts.indexOf(host) < managers;
    const canStepClocks = daemons.canStepClocks;
    return {
      kill: { weight: 2, begin: (host) => this.#kill(host) },
      'kill leader': { weight: 2, fits: isManager, begin: (host) => this.#kill(host) },
      'orderly stop': { weight: 1, begin: (host) => this.#kill(host, 'SIGTERM') },
      stopped: { weight: 2, begin: (host) => this.#stopProcess(host) },
      'stopped leader': { weight: 1, fits: isManager, begin: (host) => this.#stopProcess(host) },
      'host frozen': { weight: 1, begin: (host) => this.#scripts(host, 'freeze', 'thaw') },
      'power loss': { weight: 2, begin: (host) => this.#powerLoss(host) },
      'cut off': { weight: 2, begin: (host) => this.#scripts(host, 'partition', 'heal') },
      'cut off leader': {
        weight: 1,
        fits: isManager,
        begin: (host) => this.#scripts(host, 'partition', 'heal'),
      },
      'one-way cut': { weight: 2, fits: isManager, begin: (host) => this.#cutOneWay(host) },
      'full disk': {
        weight: 2,
        // Skips fragile disks: filling one allocates all blocks of its image, so it could no longer fail or be repaired.
        fits: (host) => isManager(host) && !disks.of(host).isFragile,
        begin: async (host) => {
          await disks.of(host).fill();
          return () => disks.of(host).makeRoom();
        },
      },
      'failing disk': {
        weight: 2,
        fits: (host) => isManager(host) && disks.of(host).isFragile,
        begin: (host) => this.#failDisk(host),
      },
      ...(canStepClocks
        ? { 'clock step': { weight: 2, begin: (host: LabHost) => this.#stepClock(host) } }
        : {}),
      'engine killed': { weight: 1, begin: (host) => this.#scripts(host, 'crash', 'start') },
      'role changed': {
        weight: 1,
        fits: (host) => !isManager(host),
        begin: (host) => this.#changeRole(host),
      },
    };
  }

  async #kill(host: LabHost, signal: NodeJS.Signals = 'SIGKILL'): Promise<Undo> {
    await host.killShoald(signal);
    return () => this.#options.daemons.start(host);
  }

  async #stopProcess(host: LabHost): Promise<Undo> {
    const pids = host.shoaldPids();
    // Suspending the daemon also suspends its parent, nsenter. A suspended nsenter would not collect the daemon's exit status.
    const parents = pids.map(parentOf);
    for (const pid of pids) process.kill(pid, 'SIGSTOP');
    return async () => {
      for (const pid of [...pids, ...parents]) process.kill(pid, 'SIGCONT');
    };
  }

  async #scripts(host: LabHost, begin: string, undo: string): Promise<Undo> {
    const { lab } = this.#options;
    await lab.script(begin, host.name);
    return async () => {
      await lab.script(undo, host.name);
    };
  }

  async #powerLoss(host: LabHost): Promise<Undo> {
    await host.powerOff();
    return async () => {
      await host.powerOn();
      await this.#options.disks.of(host).mount();
      await this.#options.daemons.start(host);
    };
  }

  async #cutOneWay(host: LabHost): Promise<Undo> {
    const { lab } = this.#options;
    const other = pick(this.withoutFault.filter((one) => one !== host));
    const [from, to] = Math.random() < 0.5 ? [host, other ?? host] : [other ?? host, host];
    await lab.script('cut', '--oneway', from.name, to.name);
    return async () => {
      await lab.script('heal', host.name);
      if (other) await lab.script('heal', other.name);
    };
  }

  /** Waits until the disk failure makes the daemon exit, or for a limited time if the daemon writes nothing. Then the disk is repaired. */
  async #failDisk(host: LabHost): Promise<Undo> {
    const { disks, daemons } = this.#options;
    await disks.of(host).fail();
    return async () => {
      await host.killShoald();
      await disks.of(host).repair();
      await daemons.start(host);
    };
  }

  async #stepClock(host: LabHost): Promise<Undo> {
    const seconds = Math.round((Math.random() * 2 - 1) * 40);
    this.#options.log(`${host.name}: its clock steps by ${seconds} s`);
    writeFileSync(clockFile(host), `${seconds < 0 ? '' : '+'}${seconds}s`);
    return async () => writeFileSync(clockFile(host), '+0s');
  }

  async #changeRole(host: LabHost): Promise<Undo> {
    const role = async (command: 'promote' | 'demote'): Promise<void> => {
      const observer = pick(this.withoutFault.filter((one) => this.#options.lab.hosts.indexOf(one) < 3));
      if (observer === undefined) return;
      const nodes = await nodesSeenBy(observer);
      const node = nodes.find(({ Description }) => Description.Hostname === host.name);
      if (node) await observer.shoal('node', command, node.ID);
    };
    await role('promote').catch((error: Error) => this.#options.log(`not promoted: ${error.message}`));
    return () =>
      waitFor(`${host.name} to be a worker again`, 60_000, async () => {
        await role('demote');
        const info = await Promise.race([
          clientOf(host).get<{ Swarm: { ControlAvailable: boolean } }>('/info'),
          pause(10_000).then(() => Promise.reject(new Error(`${host.name} does not answer /info`))),
        ]);
        return !info.Swarm.ControlAvailable;
      }).then(() => undefined);
  }
}

function parentOf(pid: number): number {
  const status = readFileSync(`/proc/${pid}/status`, 'utf8');
  return Number(/^PPid:\s*(\d+)/m.exec(status)?.[1]);
}

function pick<T>(list: readonly T[]): T | undefined {
  return list[Math.floor(Math.random() * list.length)];
}

function shuffled<T>(list: readonly T[]): T[] {
  return list
    .map((item) => ({ item, at: Math.random() }))
    .sort((left, right) => left.at - right.at)
    .map(({ item }) => item);
}

function pause(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
