/** Draws a sequence of faults from a seed. Pure. A round has one fault or two overlapping faults, and ends with their repair. */
import { type SeededRandom, seededRandom } from '../../../simulation/effects/random.ts';
import { type FaultName, type HostFault, hostFaults } from '../host-faults.ts';

/** A host is named by what it has at the start of the round. The database's host is drawn most often. */
const roles = ['db', 'db', 'db', 'queue', 'web', 'entry', 'secondary', 'leader'] as const;
const secondFaultShare = 0.4;
const sameHostShare = 0.6;
const lastingShare = 0.6;
const longestGapSeconds = 30;
/** The hosts that return from a snapshot, in turn: a primary, a secondary and the managers' leader. */
const restoredRoles = ['db', 'secondary', 'leader'] as const;
/** The ages of snapshots. `earlier` is the host's last snapshot, from a former round or from before the first. */
const snapshotAges = [0, 0, 20, 'earlier'] as const;

export interface Round {
  readonly role: (typeof roles)[number];
  readonly fault: FaultName;
  /** For a return from a snapshot: how many seconds before the fault it is taken. */
  readonly snapshotAge?: (typeof snapshotAges)[number];
  readonly second?: {
    readonly fault: FaultName;
    readonly afterSeconds: number;
    /** 0 is the host of the first fault, and 1 and 2 are the following hosts. */
    readonly hostOffset: number;
  };
  /** The time from the last fault to the repair. */
  readonly seconds: number;
  /** Whether the repair also waits until the application works. Otherwise it interrupts Shoal's reaction. */
  readonly isLasting: boolean;
}

type Faults = Pick<Round, 'fault' | 'second'>;

const weightedFaults = Object.entries<HostFault>(hostFaults).flatMap(([name, { weight = 1 }]) =>
  Array.from({ length: weight }, () => name as FaultName),
);

export function faultsOf({ fault, second }: Faults): FaultName[] {
  return second ? [fault, second.fault] : [fault];
}

export function affectsOneHost(round: Faults): boolean {
  return !round.second?.hostOffset && !faultsOf(round).some((name) => 'affectsOthers' in hostFaults[name]);
}

/** Returns rounds with at least `faultCount` faults. A longer sequence of the same seed begins with the same rounds. */
export function drawRounds(seed: number, faultCount: number, snapshotShare: number): Round[] {
  const random = seededRandom(seed);
  const rounds: Round[] = [];
  for (let drawn = 0; drawn < faultCount; drawn = rounds.flatMap(faultsOf).length) {
    const returns = rounds.filter(({ snapshotAge }) => snapshotAge !== undefined).length;
    rounds.push(returns < (drawn + 1) * snapshotShare ? drawReturn(random, returns) : drawRound(random));
  }
  return rounds;
}

/** Such a round has no second fault, which could leave the restored host with the only current copy. */
function drawReturn(random: SeededRandom, earlierReturns: number): Round {
  const fault = 'return from a snapshot';
  const role = restoredRoles[earlierReturns % restoredRoles.length]!;
  const snapshotAge = snapshotAges[random.integer(snapshotAges.length)]!;
  return { role, fault, snapshotAge, ...drawRepair(random, { fault }) };
}

function drawRound(random: SeededRandom): Round {
  const role = roles[random.integer(roles.length)]!;
  const fault = drawFault(random);
  const faults = random.float() < secondFaultShare ? { fault, second: drawSecond(random, fault) } : { fault };
  return { role, ...faults, ...drawRepair(random, faults) };
}

function drawRepair(random: SeededRandom, faults: Faults): Pick<Round, 'seconds' | 'isLasting'> {
  const reactionSeconds = Math.max(...faultsOf(faults).map((name) => hostFaults[name].reactionSeconds));
  const isLasting = random.float() < lastingShare && affectsOneHost(faults);
  const seconds = isLasting ? reactionSeconds : random.integer(reactionSeconds);
  return { seconds, isLasting };
}

function drawFault(random: SeededRandom): FaultName {
  return weightedFaults[random.integer(weightedFaults.length)]!;
}

function drawSecond(random: SeededRandom, first: FaultName): NonNullable<Round['second']> {
  const fault = drawFault(random);
  // The root of these hosts is an overlay, which needs free space to be mounted.
  const bootsFull = first === 'full disk' && fault === 'power cut';
  const mayShareHost = first !== 'power cut' && first !== fault && !bootsFull;
  const hostOffset = random.float() < sameHostShare && mayShareHost ? 0 : 1 + random.integer(2);
  const afterSeconds = random.integer(Math.min(longestGapSeconds, hostFaults[first].reactionSeconds));
  return { fault, afterSeconds, hostOffset };
}

export function describeRound({ role, fault, snapshotAge, second, seconds, isLasting }: Round): string {
  const age =
    snapshotAge === undefined ? '' : ` (${snapshotAge === 'earlier' ? snapshotAge : `${snapshotAge} s old`})`;
  const place = second?.hostOffset ? 'on another host' : 'there';
  const next = second ? `, after ${second.afterSeconds} s ${second.fault} ${place}` : '';
  return `${fault}${age} on the host of ${role}${next}, ${isLasting ? 'lasting' : `repaired after ${seconds} s`}`;
}
