/** Plays rounds of faults under the application's clients. In: the rounds. Out: the outages. Lost or older data is a violation of safety. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type LabHost, waitFor } from '../../lab.ts';
import { isSafetyViolation, safety } from '../../safety.ts';
import {
  allCurrent,
  doneJobs,
  entryAddress,
  hostOf,
  parts,
  queueVolume,
} from '../application/application.ts';
import { type Outage, Visit } from '../application/visit.ts';
import { type FaultName, hostFaults, repair } from '../host-faults.ts';
import { dataVolume, patienceMs, type Shop } from '../shop.ts';
import type { Round } from './plan.ts';

/** A lasting fault is repaired after this time even if the application doesn't work. It is above the limit for an outage. */
const giveUpMs = 60_000;

export class Player {
  readonly #shop: Shop;
  /** The acknowledged jobs of all rounds. */
  readonly jobs = new Set<number>();

  constructor(shop: Shop) {
    this.#shop = shop;
  }

  /** Resolves with the lengths of the outages, in ms. */
  async play(round: Round): Promise<number[]> {
    const shop = this.#shop;
    const { hosts } = shop.lab;
    const first = await this.#hostWith(round.role);
    const second = hosts[(hosts.indexOf(first) + (round.second?.hostOffset ?? 0)) % hosts.length]!;
    const unaffected = hosts.find((host) => host !== first && host !== second)!;
    const places = await Promise.all(parts.map(async (part) => `${part} ${(await hostOf(shop, part)).name}`));
    note(places.join(', '));
    const visit = new Visit(shop.lab, entryAddress, unaffected.address);
    try {
      await clientsWork(visit, patienceMs);
      if (typeof round.snapshotAge === 'number') await this.#takeSnapshot(first, round.snapshotAge, visit);
      const beganMs = performance.now();
      await this.#begin(round.fault, first);
      if (round.second) {
        await sleep(round.second.afterSeconds * 1000);
        await this.#begin(round.second.fault, second);
      }
      await sleep(round.seconds * 1000);
      if (round.isLasting) await clientsWork(visit, giveUpMs).catch(throwIfViolation);

      note('repair');
      await shop.lab.script('heal');
      await Promise.all([...shop.away].map((host) => repair(host, shop)));
      await this.#recover(visit);
      await this.#checkWrites(visit);
      safety.equal(await shop.differingKibibytes(), 0);
      const outages = visit.outages(beganMs);
      outages.forEach(noteOutage);
      return outages.map(({ ms }) => ms);
    } finally {
      visit.end();
      shop.away.clear();
    }
  }

  async #hostWith(role: Round['role']): Promise<LabHost> {
    if (role === 'leader') return this.#shop.leader();
    return role === 'secondary' ? (await this.#shop.roles())[1] : hostOf(this.#shop, role);
  }

  /** The host stands still for a while, so a copy may have to catch up. Clients then write what the snapshot lacks. */
  async #takeSnapshot(host: LabHost, ageSeconds: number, visit: Visit): Promise<void> {
    note(`${host.name}: snapshot`);
    await this.#shop.takeSnapshot(host);
    await sleep(ageSeconds * 1000);
    await this.#recover(visit);
  }

  async #begin(fault: FaultName, host: LabHost): Promise<void> {
    note(`${host.name}: ${fault}`);
    this.#shop.away.add(host);
    await hostFaults[fault].begin(host, this.#shop);
  }

  /** Waits until the application works and is protected. */
  async #recover(visit: Visit): Promise<void> {
    const shop = this.#shop;
    await clientsWork(visit, patienceMs);
    await allCurrent(shop);
    for (const name of [dataVolume, queueVolume])
      await waitFor(
        `${name} to be protected`,
        patienceMs,
        async () => !(await shop.volume(name)).Unprotected,
      );
  }

  async #checkWrites(visit: Visit): Promise<void> {
    const shop = this.#shop;
    for (const [row, atMs] of visit.seen('saved')) shop.acknowledged.set(row, atMs);
    for (const job of visit.seen('queued').keys()) this.jobs.add(job);
    // The worker takes the jobs in order, so these are done once later jobs are.
    await clientsWork(visit, patienceMs);
    const done = await doneJobs(shop);
    const lost = { rows: await shop.lostRows(), jobs: [...this.jobs].filter((job) => !done.has(job)) };
    safety.deepEqual(lost, { rows: [], jobs: [] });
  }
}

/** The time lets a reader find the event in the hosts' logs. */
function note(event: string, atMs = performance.now()): void {
  console.log(`      ${new Date(performance.timeOrigin + atMs).toISOString().slice(11, 19)} ${event}`);
}

function noteOutage({ beganMs, failedForMs }: Outage): void {
  const clients = [...failedForMs].map(([result, ms]) => `${result} ${(ms / 1000).toFixed(1)} s`);
  note(`outage, with the last failures after: ${clients.join(', ')}`, beganMs);
}

function throwIfViolation(error: unknown): void {
  if (isSafetyViolation(error)) throw error;
}

async function clientsWork(visit: Visit, boundMs: number): Promise<void> {
  const sinceMs = performance.now();
  await waitFor('all clients to work', boundMs, () => {
    const missing = visit.seen('missing').size;
    safety.equal(missing, 0, `the application has read empty or older data, which lacked ${missing} numbers`);
    if (visit.hasWorkedSince(sinceMs)) return true;
    throw new Error(`no result: ${visit.failingResults().join(', ')}`);
  });
}
