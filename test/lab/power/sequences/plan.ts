/** Draws a sequence of faults from a seed. Pure. A round has one fault or two overlapping faults, and ends with their repair. */
import { type SeededRandom, seededRandom } from '../../../simulation/effects/random.ts';
import { type FaultName, type HostFault, hostFaults } from '../host-faults.ts';

/** A host is named by what it has at the start of the round. The database's host is drawn most often. */
const roles = ['db', 'db', 'db', 'queue', 'web', 'entry', 'secondary', 'leader'] as const;
const secondFaultShare = 0.4;
const sameHostShare = 0.6;
const lastingShare = 0.6;
const longestGapSeconds = 30;

export interface Round {
  readonly role: (typeof roles)[number];
  readonly fault: FaultName;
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
export function drawRounds(seed: number, faultCount: number): Round[] {
  const random = seededRandom(seed);
  const rounds: Round[] = [];
  while (rounds.flatMap(faultsOf).length < faultCount) rounds.push(drawRound(random));
  return rounds;
}

function drawRound(random: SeededRandom): Round {
  const role = roles[random.integer(roles.length)]!;
  const fault = drawFault(random);
  const faults = random.float() < secondFaultShare ? { fault, second: drawSecond(random, fault) } : { fault };
  const reactionSeconds = Math.max(...faultsOf(faults).map((name) => hostFaults[name].reactionSeconds));
  const isLasting = random.float() < lastingShare && affectsOneHost(faults);
  const seconds = isLasting ? reactionSeconds : random.integer(reactionSeconds);
  return { role, ...faults, seconds, isLasting };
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

export function describeRound({ role, fault, second, seconds, isLasting }: Round): string {
  const place = second?.hostOffset ? 'on another host' : 'there';
  const next = second ? `, after ${second.afterSeconds} s ${second.fault} ${place}` : '';
  return `${fault} on the host of ${role}${next}, ${isLasting ? 'lasting' : `repaired after ${seconds} s`}`;
}
