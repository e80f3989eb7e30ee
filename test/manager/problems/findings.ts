import { type Finding, findingOf } from '../../../cli/diagnosis/finding.ts';
import { forDoctor } from '../../../manager/api/extensions/maintenance.ts';
import { latestFeatureVersion } from '../../../manager/model/feature-version.ts';
import { checkProblems } from '../../../manager/problems/checks/checks.ts';
import { notesOf } from '../../../manager/problems/notes.ts';
import { problemsOf } from '../../../manager/problems/problems.ts';
import { Store } from '../../../manager/store/store.ts';
import { problemFor } from '../../../proto/api/problems.ts';
import type { HostChecks } from '../../../proto/objects/host-checks.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';
import { plain } from '../../plain.ts';
import { makeCluster } from '../orchestrator/world/objects.ts';

export const encrypting = { 'shoal.encrypt': 'true' };

export const healthy: HostChecks = {
  NowMs: 0,
  RootExpiresMs: Number.MAX_SAFE_INTEGER,
  HasCleanupPolicy: false,
  Hosts: [],
  BlockedPorts: [],
  DataPathPort: 4789,
  FailedProbes: [],
  IsEncrypted: false,
  UnknownSources: [],
};

/** Returns a store in which the cluster and `nodes` were created at the time 0. */
export function storeWith(nodes: readonly ClusterNode[], Labels = {}): Store {
  const store = new Store();
  store.applyEntry(1, {
    now: 0,
    changes: [
      {
        op: 'create',
        kind: 'cluster',
        object: makeCluster({ DataPathPort: 4789, FeatureVersion: latestFeatureVersion, Spec: { Labels } }),
      },
      ...nodes.map((object) => ({ op: 'create', kind: 'node', object }) as const),
    ],
  });
  return store;
}

/** Returns what an admin's `shoal doctor` prints for these nodes and measurements. */
export function findingsOf(nodes: readonly ClusterNode[], measured: Partial<HostChecks> = {}): Finding[] {
  const checks = { ...healthy, ...measured };
  const now = checks.NowMs;
  const store = storeWith(nodes, checks.IsEncrypted ? encrypting : {});
  const fields = { CheckedProblems: checkProblems(store, checks) };
  store.applyEntry(2, { now, changes: [{ op: 'merge', kind: 'cluster', id: store.cluster()!.ID, fields }] });
  return [...forDoctor(problemsOf(store, now)), ...notesOf(store, now)].map((problem) =>
    plain(findingOf(problemFor('admin', problem))),
  );
}
