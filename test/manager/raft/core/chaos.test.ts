/**
 * Checks Raft's safety properties (paper, figure 3) under lost, duplicated and reordered messages, crashes between any two
 * writes, snapshots and membership changes. The members must agree again once the faults end. A failure prints its seed.
 * SHOAL_SEED selects other runs, and SHOAL_RUNS sets their number.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import type { ConfChangeSingle, Message } from '../../../../manager/raft/core/types.ts';
import { seededRandom } from '../../../simulation/effects/random.ts';
import { confStateOf, Group, type Member, type Options } from './group.ts';

/** Records facts about the whole group, and checks that they stay true. */
class Witness {
  readonly #leaders = new Map<number, number>();
  /** Maps each log index to the state digest after that entry, and to the lowest term in which the entry was seen as committed. */
  readonly #history = new Map<number, { digest: string; term: number }>();
  #highest = 0;

  applied(member: Member): void {
    const { term } = member.core.status();
    const known = this.#history.get(member.applied);
    if (known === undefined) {
      this.#history.set(member.applied, { digest: member.digest, term });
      this.#highest = Math.max(this.#highest, member.applied);
      return;
    }
    assert.equal(
      member.digest,
      known.digest,
      `state machine safety: member ${member.id} at ${member.applied}`,
    );
    known.term = Math.min(known.term, term);
  }

  /** Records and checks a member's state. Call it after every step. */
  observe(member: Member): void {
    const { role, term } = member.core.status();
    if (role !== 'leader') return;
    const known = this.#leaders.get(term);
    if (known !== undefined) {
      assert.equal(member.id, known, `election safety: term ${term}`);
      return;
    }
    this.#leaders.set(term, member.id);
    for (let index = this.#highest; index > 0; index--) {
      const committed = this.#history.get(index);
      if (committed === undefined || committed.term >= term) continue;
      assert.ok(member.storage.lastIndex() >= index, `leader completeness: term ${term} lacks ${index}`);
      return;
    }
  }

  get elections(): number {
    return this.#leaders.size;
  }

  get highest(): number {
    return this.#highest;
  }
}

/** Two logs that have an entry with the same index and term must be identical up to that entry. */
function assertLogsMatch(a: Member, b: Member): void {
  const first = Math.max(a.storage.firstIndex(), b.storage.firstIndex());
  let agree = false;
  for (let index = Math.min(a.storage.lastIndex(), b.storage.lastIndex()); index >= first; index--) {
    const [ours] = a.storage.entries(index, index + 1, 0);
    const [theirs] = b.storage.entries(index, index + 1, 0);
    if (ours!.term === theirs!.term) agree = true;
    if (agree) assert.deepEqual(ours, theirs, `log matching: members ${a.id} and ${b.id} at ${index}`);
  }
}

class Chaos {
  readonly witness = new Witness();
  readonly group: Group;
  readonly #dice: ReturnType<typeof seededRandom>;
  readonly #withChanges: boolean;
  /** The remaining steps of each member's current Ready. */
  readonly #steps = new Map<Member, (() => void)[]>();
  #proposed = 0;

  constructor(seed: number, options: Options, withChanges: boolean) {
    this.#dice = seededRandom(seed);
    this.#withChanges = withChanges;
    const all: Options = { electionTicks: 5, maxInflightMessages: 3, maxSizePerMessageBytes: 40, ...options };
    this.group = new Group(3, { ...all, random: () => this.#dice.float() });
    if (withChanges) {
      for (const id of [4, 5])
        this.group.add(id, confStateOf([]), { ...all, random: () => this.#dice.float() });
    }
    for (const member of this.members) member.onApplied = (each) => this.witness.applied(each);
  }

  get members(): Member[] {
    return [...this.group.members.values()];
  }

  #pick<T>(list: readonly T[]): T {
    return list[this.#dice.integer(list.length)]!;
  }

  step(): void {
    const member = this.#pick(this.members);
    const die = this.#dice.integer(100);
    if (!member.isUp) {
      if (die < 30) member.restart();
    } else if (die < 15) {
      member.core.tick();
    } else if (die < 50) {
      this.#deliverSome();
    } else if (die < 80) {
      this.#process(member);
    } else if (die < 94) {
      this.#propose(member);
    } else if (die < 96) {
      if (member.core.status().role === 'leader') member.core.transferLeader(this.#pick(this.members).id);
      else member.core.reportUnreachable(this.#pick(this.members).id);
    } else if (die < 98) {
      this.#drain(member);
      member.compact(this.#dice.integer(4));
    } else {
      this.#crash(member);
    }
    if (member.isUp) this.witness.observe(member);
  }

  #deliverSome(): void {
    const { network } = this.group;
    for (let count = this.#dice.integer(5); count > 0 && network.length > 0; count--) {
      // Most messages arrive in order, and a few out of order.
      const at = this.#dice.integer(10) === 0 ? this.#dice.integer(network.length) : 0;
      const [message] = network.splice(at, 1) as [Message];
      const fate = this.#dice.integer(20);
      if (fate === 0) {
        this.group.lose(message);
        continue;
      }
      if (fate === 1) network.push(message);
      this.group.deliver(message);
      const to = this.group.get(message.to);
      if (to.isUp) this.witness.observe(to);
    }
  }

  #process(member: Member): void {
    if (this.#dice.integer(3) > 0) {
      this.#drain(member);
      if (member.core.hasReady()) this.group.process(member);
    } else {
      this.#processInSteps(member);
    }
  }

  /** Processes a Ready step by step. Between two steps, the member may handle other events or crash. */
  #processInSteps(member: Member): void {
    const steps = this.#steps.get(member) ?? [];
    const next = steps.shift();
    if (next !== undefined) {
      next();
      return;
    }
    if (!member.core.hasReady()) return;
    const ready = member.core.ready();
    const early = this.#dice.integer(4);
    this.#steps.set(member, [
      () => member.write(ready.hardState, ready.entries, ready.snapshot),
      () => this.group.network.push(...ready.messages.slice(0, early)),
      () => this.group.network.push(...ready.messages.slice(early)),
      () => member.apply(ready.committedEntries),
      () => member.core.advance(),
    ]);
  }

  /** Runs all remaining steps of the member's current Ready. */
  #drain(member: Member): void {
    for (const step of this.#steps.get(member) ?? []) step();
    this.#steps.delete(member);
  }

  #crash(member: Member): void {
    this.#steps.delete(member);
    member.crash();
  }

  #propose(member: Member): void {
    try {
      if (this.#withChanges && this.#dice.integer(6) === 0) this.#proposeChange(member);
      else this.group.propose(member.id, `p${this.#proposed++}`);
    } catch (error) {
      assert.ok(error instanceof Error && error.name === 'ProposalDropped', String(error));
    }
  }

  #proposeChange(member: Member): void {
    const { configuration } = member.core.status();
    const types = ['add-voter', 'add-voter', 'remove', 'add-learner'] as const;
    const changes: ConfChangeSingle[] = [];
    for (let count = this.#dice.integer(3); count >= 0; count--) {
      const target = this.#pick(this.members).id;
      if (!changes.some((change) => change.member === target)) {
        changes.push({ type: this.#pick(types), member: target });
      }
    }
    const leaves = configuration.votersOutgoing.length > 0;
    // One voter is left unchanged, so that the membership change is valid whatever happens to the other members.
    const stays = configuration.voters.find((id) => !changes.some((change) => change.member === id));
    if (!leaves && stays === undefined) return;
    const transition = this.#pick(['auto', 'implicit', 'explicit'] as const);
    const none = new Uint8Array(0);
    member.core.proposeConfChange(
      leaves ? { transition: 'auto', changes: [], context: none } : { transition, changes, context: none },
    );
  }

  /**
   * Detects the only way in which membership changes can halt a group, both here and in etcd's raft. A membership change takes effect only when it is
   * applied, so the remaining voters may still need a removed member's vote. That member refuses its vote because its log is ahead, but it can't become
   * the leader itself.
   */
  #isDeadEnd(): boolean {
    const { members } = this;
    const isVoter = ({ id, confState: { voters, votersOutgoing } }: Member): boolean =>
      voters.includes(id) || votersOutgoing.includes(id);
    const end = ({ storage }: Member): [number, number] => {
      const last = storage.lastIndex();
      return [storage.term(last), last];
    };
    const isAhead = (a: Member, b: Member): boolean => {
      const [[aTerm, aLast], [bTerm, bLast]] = [end(a), end(b)];
      return aTerm > bTerm || (aTerm === bTerm && aLast > bLast);
    };
    const retired = members.filter((member) => member.applied > 0 && !isVoter(member));
    return members.filter(isVoter).every((voter) => retired.some((other) => isAhead(other, voter)));
  }

  /** Ends all faults, and returns whether the group then elects a leader and converges. Only membership changes may prevent that. */
  makePeace(): boolean {
    for (const member of this.members) {
      this.#drain(member);
      if (!member.isUp) member.restart();
    }
    this.group.settle();
    for (let ticks = 0; ticks < 200; ticks++) {
      this.group.tick();
      for (const member of this.members) this.witness.observe(member);
      const leader = this.members.find(({ core }) => core.status().role === 'leader');
      if (leader !== undefined && ticks > 60) {
        this.group.propose(leader.id, 'peace');
        this.group.settle();
        this.group.tick(2);
        this.#assertAgreement(leader);
        return true;
      }
    }
    assert.ok(this.#withChanges && this.#isDeadEnd(), 'no leader after 200 ticks in peace');
    return false;
  }

  #assertAgreement(leader: Member): void {
    const { voters, votersOutgoing, learners } = leader.core.status().configuration;
    assert.ok(leader.appliedTexts.includes('peace'));
    for (const id of [...voters, ...votersOutgoing, ...learners]) {
      const member = this.group.get(id);
      assert.deepEqual([id, member.applied, member.digest], [id, leader.applied, leader.digest]);
    }
  }
}

const kinds: readonly { name: string; options: Options; changes: boolean }[] = [
  {
    name: 'with pre-vote and checked quorum',
    options: { replacesOutdatedCandidates: true },
    changes: false,
  },
  { name: 'without either', options: { preVote: false, checkQuorum: false }, changes: false },
  { name: 'while members come and go', options: { stepDownOnRemoval: true }, changes: true },
];

describe('raft group under lost messages, crashes and snapshots', () => {
  for (const { name, options, changes } of kinds) {
    it(`stays safe and recovers, ${name}`, async function () {
      this.timeout(120_000);
      let elections = 0;
      let entries = 0;
      let deadEnds = 0;
      const runs = Number(process.env.SHOAL_RUNS ?? 30);
      await fc.assert(
        fc.property(fc.integer(), (seed) => {
          const chaos = new Chaos(seed, options, changes);
          for (let i = 0; i < 4_000; i++) chaos.step();
          if (!chaos.makePeace()) deadEnds++;
          const { members } = chaos;
          for (const a of members) for (const b of members) if (a.id < b.id) assertLogsMatch(a, b);
          elections += chaos.witness.elections;
          entries += chaos.witness.highest;
        }),
        { numRuns: runs },
      );
      assert.ok(deadEnds * 4 < runs, `${deadEnds} dead ends`);
      // The safety checks alone would also pass for a group that never elects a leader or commits an entry.
      assert.ok(elections > runs, `${elections} elections`);
      assert.ok(entries > runs * 10, `${entries} entries`);
    });
  }
});
