/** The errors of a Raft member, with `details.outcome` for callers that retry. */
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import type { Member } from './raft-node.ts';

/** Describes a build of Shoal. Managers exchange this description with each other. */
export interface Release {
  /** The package's version. */
  readonly version: string;
  /** The supported versions of the managers' protocol (proto/rpc/link-version.ts). */
  readonly linkVersions: readonly number[];
}

/** Error details that say that nothing was appended, so the caller may retry on any manager. */
const notAppended = { outcome: 'not-appended' };

export function notLeader(leader: Member | undefined): ShoalError {
  if (leader === undefined) {
    return new ShoalError('not-leader', 'this manager is not the leader, and no leader is known', {
      details: notAppended,
    });
  }
  return new ShoalError('not-leader', `this manager is not the leader; ${leader.address} is`, {
    details: { ...notAppended, leader: leader.address },
  });
}

export const outdatedLog =
  "this manager's Raft log differs from what the leader knows, as after a disk was restored from a snapshot: the manager fetches the cluster's state from the others";

export function shuttingDown(): ShoalError {
  return new ShoalError('unavailable', 'this manager is shutting down', { details: notAppended });
}

/** The error of a member that accepts no requests: it was removed, has failed or is shutting down. */
export function stoppedError(isRemoved: boolean, failure: unknown): ShoalError {
  if (isRemoved) {
    const message = 'this manager was removed from the cluster; join it again to manage the cluster';
    return new ShoalError('not-a-manager', message, { details: notAppended });
  }
  if (failure === undefined) return shuttingDown();
  return new ShoalError('internal', `this manager has stopped: ${messageOf(failure)}`, { cause: failure });
}

export function tooLarge(sizeBytes: number, limitBytes: number): ShoalError {
  return new ShoalError(
    'too-large',
    `a change of ${sizeBytes} bytes is too large: at most ${limitBytes} bytes can be changed at once`,
  );
}

/** Returns the error for requests that arrive while the disk is full. */
export function diskFullError(cause: ShoalError): ShoalError {
  return new ShoalError('disk-full', cause.message, { cause, details: { ...cause.details, ...notAppended } });
}

/** Returns the error for a change that the leader has committed but this member has not applied in time. */
export function notAppliedYet(index: number, cause: unknown): ShoalError {
  return new ShoalError(
    'timeout',
    `the change was made, but this manager has not applied it yet (${messageOf(cause)}); do not repeat it`,
    { cause, details: { outcome: 'made', index: String(index) } },
  );
}

/** Returns the error for requests that were in progress when the member stopped. Their changes may have been appended. */
export function withUnknownOutcome(cause: ShoalError): ShoalError {
  return new ShoalError(cause.code, `${cause.message}; it is unknown whether a pending change was made`, {
    cause,
    details: { ...cause.details, outcome: 'unknown' },
  });
}

export function noTransferTarget(): ShoalError {
  return new ShoalError('failed-precondition', 'no other reachable manager can become the leader');
}

/**
 * Returns the error for a manager that has no protocol version in common with this manager. The receiver reads `details` with
 * releaseOf.
 */
export function noCommonVersion({ version, linkVersions }: Release): ShoalError {
  return new ShoalError(
    'not-supported',
    `this manager runs Shoal ${version}, which speaks ${describeVersions(linkVersions)} of the managers’ protocol`,
    { details: { version, linkVersions: linkVersions.join(' ') } },
  );
}

/** The release that a noCommonVersion error names; undefined for any other error. */
export function releaseOf({ details }: ShoalError): Release | undefined {
  const { version, linkVersions } = details;
  if (version === undefined || linkVersions === undefined) return undefined;
  return { version, linkVersions: linkVersions.split(' ').map(Number) };
}

/**
 * Explains why a manager of release `own` can't talk to another manager, and what to do. The text refers to the other manager as
 * "it".
 */
export function incompatible(own: Release, other: Release): string {
  const isOlder = Math.max(...other.linkVersions) < Math.max(...own.linkVersions);
  const toDo = isOlder ? 'upgrade it' : `upgrade the managers that run ${own.version}`;
  return `it runs Shoal ${other.version}, which speaks ${describeVersions(other.linkVersions)} of the managers’ protocol, but Shoal ${own.version} needs ${describeVersions(own.linkVersions, 'or')} in this cluster: ${toDo} (docs/upgrade.md)`;
}

function describeVersions(linkVersions: readonly number[], conjunction = 'and'): string {
  const noun = linkVersions.length > 1 && conjunction === 'and' ? 'versions' : 'version';
  return `${noun} ${linkVersions.join(` ${conjunction} `)}`;
}
