/**
 * Checks that a cluster's objects are consistent. In: a store. Out: the numbers of objects, and a description of
 * each fault.
 */
import type { NodeId } from '../../proto/objects/ids.ts';
import { nodeName } from '../../proto/objects/node.ts';
import type { Cluster } from '../../proto/objects/objects.ts';
import { isTerminal } from '../../proto/objects/task-state.ts';
import { leadsToRoots, rootDigestOf } from '../../proto/pki/certificate.ts';
import { parseJoinToken } from '../../proto/pki/credentials.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import type { Random } from '../../proto/runtime/runtime.ts';
import { issueLocally } from '../ca/root.ts';
import { listUsers } from '../model/access/users.ts';
import { firstMissing, referencesOf } from '../model/services/object-references.ts';
import { type Kind, kinds } from '../model/tables.ts';
import type { View } from '../model/view.ts';

/** The contents of a store, and its faults. */
export interface ConsistencyReport {
  readonly counts: Readonly<Record<Kind, number>>;
  readonly managers: readonly string[];
  readonly workers: readonly string[];
  readonly services: readonly string[];
  readonly users: readonly string[];
  /** The number of tasks with the desired state `running`. */
  readonly wantedTasks: number;
  readonly isLocking: boolean;
  /** Descriptions of the inconsistencies; empty when the store is consistent. */
  readonly faults: readonly string[];
}

/** Checks all objects. `now` is in ms since the epoch. */
export async function checkConsistency(view: View, now: number, random: Random): Promise<ConsistencyReport> {
  const cluster = view.cluster();
  const faults = [
    ...(cluster ? await clusterFaults(cluster, now, random) : ['it contains no cluster']),
    ...serviceFaults(view),
    ...taskFaults(view),
  ];
  const nameOf = (role: 'manager' | 'worker'): string[] => view.find('node', 'role', role).map(nodeName);
  return {
    counts: Object.fromEntries(kinds.map((kind) => [kind, view.count(kind)])) as Record<Kind, number>,
    managers: nameOf('manager'),
    workers: nameOf('worker'),
    services: view.list('service').map((service) => service.Spec.Name),
    users: listUsers(view).map(({ Name }) => Name),
    wantedTasks: view.find('task', 'desiredState', 'running').length,
    isLocking: cluster?.Private.UnlockKey !== undefined,
    faults,
  };
}

/** Checks that the CA's key and the join tokens belong to the trusted root. */
async function clusterFaults(cluster: Cluster, now: number, random: Random): Promise<string[]> {
  const faults: string[] = [];
  const root = cluster.TLSInfo.TrustRoot;
  for (const [role, token] of Object.entries(cluster.JoinTokens)) {
    try {
      if (parseJoinToken(token).rootDigest !== rootDigestOf(root)) throw new Error('the digests differ');
    } catch (error) {
      faults.push(`the ${role} join token does not match the root certificate: ${messageOf(error)}`);
    }
  }
  try {
    const issued = await issueLocally(
      cluster,
      { nodeId: 'rehearsal' as NodeId, role: 'manager' },
      { now, random },
    );
    if (!leadsToRoots(issued.identity.certificatePem, root)) throw new Error('it is from another CA');
  } catch (error) {
    faults.push(`the CA's key cannot sign certificates that the nodes trust: ${messageOf(error)}`);
  }
  return faults;
}

function serviceFaults(view: View): string[] {
  return view.list('service').flatMap(({ Spec }) => {
    const missing = firstMissing(view, referencesOf(Spec));
    return missing
      ? [`service ${Spec.Name} uses ${missing.kind} ${missing.name}, which is not in the backup`]
      : [];
  });
}

function taskFaults(view: View): string[] {
  return view.list('task').flatMap((task) => {
    if (task.DesiredState !== 'running' || isTerminal(task.Status.State)) return [];
    if (view.get('service', task.ServiceID) && !view.get('revision', task.RevisionID)) {
      return [`task ${task.ID} uses revision ${task.RevisionID}, which is not in the backup`];
    }
    return task.NodeID !== undefined && !view.get('node', task.NodeID)
      ? [`task ${task.ID} runs on node ${task.NodeID}, which is not in the backup`]
      : [];
  });
}
