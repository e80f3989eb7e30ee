/**
 * Decides what the cluster stores about the checks of its hosts, and when the next run is due. In: the stored problems, and those that a run has found.
 * Out: the problems to store. Pure.
 */
import type { Problem } from '../../../proto/api/problems.ts';
import type { ImageId, NodeId } from '../../../proto/objects/ids.ts';
import type { NamedNode } from '../../model/named-nodes.ts';
import { theCluster } from '../../model/problem.ts';
import type { View } from '../../model/view.ts';
import { faultOf } from './faults.ts';

const restMs = 300_000;
/** While there are problems, their end should be noticed soon. */
const followUpMs = 60_000;
const confirmMs = 30_000;
/** Webhooks hear of a problem at this age. A younger problem is dropped at its first absence, so that a passing fault wakes nobody. */
const youngMs = 60_000;
/** In larger clusters the pauses grow, so that the leader's work for each minute stays the same. */
const nodesAtFullRate = 100;
/** This bounds the size of the log entry when a fault affects all nodes of a large cluster. */
const maxStored = 200;

export interface CheckRecord {
  readonly problems: readonly Problem[];
  /** The differences from `problems` that the last run has found, and that the next run must confirm. They are not stored. */
  readonly unconfirmed: ReadonlySet<string>;
}

export interface Run {
  readonly found: readonly Problem[];
  /** The nodes that were down or gave no answer. Their problems stay, because nothing new is known. */
  readonly silentNodes: ReadonlySet<string>;
  /** Whether somebody waits for the result, which then counts without a confirmation. */
  readonly isRequested: boolean;
  readonly now: number;
}

export function nextRecord(before: CheckRecord, run: Run): CheckRecord {
  const { silentNodes, isRequested, now } = run;
  const stored = new Map(before.problems.map((problem) => [problem.ID, problem]));
  const found = new Map(limited(run.found).map((problem) => [problem.ID, problem]));
  const unconfirmed = new Set<string>();
  const isConfirmed = (difference: string): boolean => {
    if (isRequested || before.unconfirmed.has(difference)) return true;
    unconfirmed.add(difference);
    return false;
  };
  const present = [...found.values()].flatMap((problem) => {
    const known = stored.get(problem.ID);
    const isKnown = known !== undefined && essenceOf(known) === essenceOf(problem);
    if (isKnown ? !isRequested : !isConfirmed(essenceOf(problem))) return known ?? [];
    return { ...problem, Since: known?.Since ?? new Date(now).toISOString() };
  });
  const absent = before.problems.filter((problem) => {
    if (found.has(problem.ID) || isYoung(problem, now)) return false;
    const isUnknown = silentNodes.has(problem.Object.ID) && needsAnswer(problem);
    return isUnknown || !isConfirmed(`end of ${problem.ID}`);
  });
  const problems = [...present, ...absent];
  const isSame =
    problems.length === stored.size && problems.every((problem) => problem === stored.get(problem.ID));
  return { problems: isSame ? before.problems : problems, unconfirmed };
}

export function pauseMs({ problems, unconfirmed }: CheckRecord, nodeCount: number, now: number): number {
  const faults = problems.filter(({ IsNote }) => !IsNote);
  const isUnsettled = unconfirmed.size > 0 || faults.some((problem) => isYoung(problem, now));
  const usualMs = isUnsettled ? confirmMs : faults.length > 0 ? followUpMs : restMs;
  return usualMs * Math.max(1, nodeCount / nodesAtFullRate);
}

/** Returns the stored problems and notes, except those that the store shows to be outdated. */
export function storedProblems(view: View, nodes: readonly NamedNode[]): Problem[] {
  const stored = view.cluster()?.CheckedProblems ?? [];
  if (stored.length === 0) return [];
  const nodesById = Map.groupBy(nodes, ({ node }) => node.ID);
  return stored.flatMap((problem) => {
    const { Type, ID } = problem.Object;
    if (Type === 'image') return view.get('image', ID as ImageId) ? problem : [];
    if (Type !== 'node') return problem;
    const [named] = nodesById.get(ID as NodeId) ?? [];
    if (!named || (named.node.Status.State === 'down' && problem.Kind !== 'certificate')) return [];
    return { ...problem, Object: { Type, ID, Name: named.name } };
  });
}

/** What must differ for a regular run to store a problem again. Some causes have a figure that differs in each run. */
function essenceOf({ ID, Kind, Cause }: Problem): string {
  return Kind === 'clock' || Kind === 'disk-full' ? ID : `${ID}: ${Cause}`;
}

/** The managers know the certificate of a silent node, and whether the node answers. */
function needsAnswer({ Kind }: Problem): boolean {
  return Kind !== 'certificate' && Kind !== 'unchecked';
}

function isYoung({ Since }: Problem, now: number): boolean {
  return Math.abs(now - Date.parse(Since)) < youngMs;
}

function limited(found: readonly Problem[]): readonly Problem[] {
  if (found.length <= maxStored) return found;
  const omitted = faultOf(theCluster, 'omitted', {
    Cause: `the checks of the hosts have found more than ${maxStored} problems, and the others are not listed`,
    Advice: [{ Text: 'correct the listed problems first' }],
  });
  return [...found.slice(0, maxStored), omitted];
}
