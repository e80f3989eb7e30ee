/**
 * Kills and restarts the leader of three members under load, with separate processes, real disks and TLS. After SIGKILL, a new leader is elected. The
 * restarted member must never depose the new leader, and no acknowledged entry may be missing. SHOAL_KILL_ROUNDS sets the number of rounds, which is two
 * by default.
 */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setImmediate, setTimeout } from 'node:timers/promises';
import type { Member } from '../../../manager/raft/raft-node.ts';
import { PutClient, putRequest } from '../../bench/raft/put-protocol.ts';
import { clusterId, MemberProcess } from '../../bench/raft/raft-member.ts';
import { waitClosely } from '../../lab/lab.ts';
import { makeRoot, type TestRoot } from '../../proto/certificates.ts';

const rounds = Number(process.env.SHOAL_KILL_ROUNDS ?? 2);
/** When SHOAL_KILL_ROUNDS is set, the clients write as fast as they can and use all processors. */
const pauseMs = process.env.SHOAL_KILL_ROUNDS ? 0 : 20;
const pause = () => (pauseMs > 0 ? setTimeout(pauseMs) : setImmediate());
const clients = 8;
const boundMs = 60_000;

interface Seat {
  process: MemberProcess;
  member: Member;
  clientAddress: string;
}

describe('a Raft leader that is killed and restarted under load', function () {
  this.timeout(rounds * boundMs + boundMs);
  const seats: Seat[] = [];
  let folder: string;
  let root: TestRoot;
  let isLoading = true;
  let acknowledged = 0;

  async function start(raftId: number, again?: string): Promise<Seat> {
    const identity = await root.issue({ nodeId: `node-${raftId}`, role: 'manager', clusterId });
    const child = new MemberProcess();
    const members = seats.map(({ member }) => member);
    const order = { raftId, folder: join(folder, String(raftId)), identity, members };
    try {
      const { member, clientAddress } = await child.start({ ...order, ...(again && { again }) });
      return { process: child, member, clientAddress };
    } catch (error) {
      await child.end();
      throw error;
    }
  }

  before(async () => {
    root = await makeRoot();
    folder = mkdtempSync(join(tmpdir(), 'shoal-killed-'));
    for (let raftId = 1; raftId <= 3; raftId += 1) {
      const seat = await start(raftId);
      seats.push(seat);
      if (raftId > 1) await seats[0]!.process.admit(seat.member);
    }
  });

  after(async () => {
    isLoading = false;
    await Promise.all(seats.map(({ process: child }) => child.end()));
    rmSync(folder, { recursive: true, force: true });
  });

  /** The results of a client's puts, which are numbered from 1. */
  interface Told {
    lastAcknowledged: number;
    /** Puts with an unknown outcome: the member was stopped, or there was no leader. */
    readonly unsure: Set<number>;
  }

  /** Sends puts through each member in turn, and skips members that don't respond. */
  async function load(number: number): Promise<Told> {
    const told: Told = { lastAcknowledged: 0, unsure: new Set() };
    let count = 0;
    for (let turn = number; isLoading; turn += 1) {
      const client = new PutClient(seats[turn % seats.length]!.clientAddress);
      try {
        while (isLoading) {
          count += 1;
          await client.put(putRequest(Buffer.from(`client-${number}#${count}`), randomBytes(256)));
          told.lastAcknowledged = count;
          acknowledged += 1;
          await pause();
        }
      } catch {
        told.unsure.add(count);
        // The member was killed or there is no leader, so the client tries the next member.
      } finally {
        client.close();
      }
      await pause();
    }
    return told;
  }

  /** Checks that the member has applied every acknowledged put. */
  async function checkNothingIsLost(seat: Seat, clients: readonly Told[]): Promise<void> {
    const counted = await seat.process.counted();
    for (const [number, { lastAcknowledged, unsure }] of clients.entries()) {
      const { last = 0, missing = new Set<number>() } = counted.get(`client-${number}`) ?? {};
      const lost = [...missing].filter((at) => at <= lastAcknowledged && !unsure.has(at));
      const where = `member ${seat.member.raftId}, client ${number}`;
      assert.ok(last >= lastAcknowledged, `${where}: the last put is ${last}, not ${lastAcknowledged}`);
      assert.deepEqual(lost, [], `${where}: acknowledged puts are missing`);
    }
  }

  const leader = async (): Promise<Seat | undefined> => {
    for (const seat of seats) if (await seat.process.leads()) return seat;
    return undefined;
  };

  it(`never deposes the new leader, and no acknowledged entry is lost, in ${rounds} rounds`, async () => {
    const loading = Array.from({ length: clients }, (_, number) => load(number));
    for (let round = 1; round <= rounds; round += 1) {
      const killed = await waitClosely('one to lead', boundMs, leader);
      killed.process.kill();
      const next = await waitClosely('another one to lead', boundMs, async () => {
        const found = await leader();
        return found !== killed && found;
      });
      const { term } = await next.process.role();
      const { raftId, address } = killed.member;
      Object.assign(killed, await start(raftId, address));
      const { applied } = await next.process.role();
      await waitClosely('the killed one to catch up', boundMs, async () => {
        const role = await killed.process.role();
        return role.leaderId === next.member.raftId && role.applied >= applied;
      });
      const before = acknowledged;
      await waitClosely('the load to go on', boundMs, () => acknowledged >= before + 10 * clients);
      const after = await next.process.role();
      assert.deepEqual(
        [after.leads, after.term],
        [true, term],
        `round ${round}: the leader and its term stay`,
      );
    }
    isLoading = false;
    const told = await Promise.all(loading);
    assert.ok(told.every(({ lastAcknowledged }) => lastAcknowledged > 0));
    const last = await waitClosely('one to lead', boundMs, leader);
    const { applied } = await last.process.role();
    for (const seat of seats) {
      await waitClosely(
        'all to catch up',
        boundMs,
        async () => (await seat.process.role()).applied >= applied,
      );
      await checkNothingIsLost(seat, told);
    }
  });
});
