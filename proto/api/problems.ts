/** The response of /swarm/problems: what is wrong in the cluster, and what to do about it. */
import type { Problem, ProblemKind, ProblemObject } from '../objects/problem.ts';

export type * from '../objects/problem.ts';

/** The response of /swarm/diagnosis: what `shoal doctor` prints. */
export interface Diagnosis {
  readonly Problems: readonly Problem[];
  /** Why the hosts were not checked for this response. */
  readonly Failure?: string;
}

export function problemFor(
  audience: 'admin' | 'others' | 'limited',
  { AdminDetail, AdminAdvice, ForLimitedUsers, ...problem }: Problem,
): Problem {
  if (audience === 'limited') return { ...problem, ...ForLimitedUsers };
  if (audience === 'others') return problem;
  return { ...problem, ...AdminAdvice, Cause: [problem.Cause, AdminDetail].filter(Boolean).join('; ') };
}

/** Returns the object's display name: `cluster`, a node's name, or the type and name of any other object. */
export function objectText({ Type, Name }: ProblemObject): string {
  if (Type === 'cluster') return Type;
  return Type === 'node' ? Name : `${Type} ${Name}`;
}

/** Whether the problem's node is up, but fails its work or lacks what its tasks need. */
export function isImpairment({ Kind }: Problem): boolean {
  return ['self-test', 'engine', 'disk-full', 'memory-full', 'connections-full', 'processes-full'].includes(
    Kind,
  );
}

/** Whether such a problem tells of something that is over. It is announced, but says nothing about the present health of its object. */
export function isPastEvent(kind: ProblemKind | undefined): boolean {
  return kind === 'repair' || kind === 'out-of-memory' || kind === 'repeated-failures';
}
