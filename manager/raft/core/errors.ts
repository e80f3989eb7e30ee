/**
 * The errors of the core and its storage. All are ShoalErrors, so that users see a sentence and not a stack trace
 * if one is not handled.
 */
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { MemberId } from './types.ts';

/** The proposal was not appended and never will be; the proposer may try again later. */
export class ProposalDropped extends ShoalError {
  readonly reason: 'no-leader' | 'forwarding-disabled' | 'transferring' | 'removed' | 'too-much-uncommitted';

  constructor(reason: ProposalDropped['reason'], message: string) {
    super('unavailable', message);
    this.name = 'ProposalDropped';
    this.reason = reason;
  }
}

/** The message is not valid for this member, and has changed nothing. */
export class StepError extends ShoalError {
  readonly reason: 'local-message' | 'unknown-member';

  constructor(reason: StepError['reason'], message: string) {
    super('failed-precondition', message);
    this.name = 'StepError';
    this.reason = reason;
  }
}

/** The entry at the index was replaced by a snapshot. */
export class CompactedError extends ShoalError {
  constructor(index: number) {
    super('internal', `raft log entry ${index} is compacted into a snapshot`);
    this.name = 'CompactedError';
  }
}

/** The log has no such entry. From Storage.snapshot(), it means that no snapshot is available yet. */
export class UnavailableError extends ShoalError {
  constructor(what: string) {
    super('internal', `raft log: ${what} is not available`);
    this.name = 'UnavailableError';
  }
}

export type ConfChangeRefusal =
  | 'already-joint'
  | 'no-voters-yet'
  | 'not-joint'
  | 'simple-while-joint'
  | 'removes-all-voters'
  | 'several-voters'
  | 'inconsistent';

/** The membership change is not valid for the present group. */
export class ConfChangeError extends ShoalError {
  readonly reason: ConfChangeRefusal;

  constructor(reason: ConfChangeRefusal, message: string) {
    super('failed-precondition', message);
    this.name = 'ConfChangeError';
    this.reason = reason;
  }
}

/** Throws for a state that only broken memory, a broken disk or a broken peer can cause. The member must then stop. */
export function broken(id: MemberId, what: string): never {
  throw new ShoalError('corrupted', `raft member ${id}: ${what}`);
}
