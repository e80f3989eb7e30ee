/**
 * Builds the list of problems. In: the store and the time. Out: each problem with its object, cause, start time and remedies.
 * `doctor`, `why`, the dashboard, metrics and notifications all show this list. Pure.
 */

import type { Problem, Remedy } from '../../proto/api/problems.ts';
import type { VolumeState } from '../../proto/api/volumes.ts';
import { type Service, stackLabel, type Volume } from '../../proto/objects/objects.ts';
import { readOnly } from '../../proto/problems/remedies.ts';
import { expiryOf } from '../../proto/syntax/duration.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { listUsers } from '../model/access/users.ts';
import { type NamedNode, namedNodes } from '../model/named-nodes.ts';
import { problemOf, serviceObject, withUniqueIds } from '../model/problem.ts';
import type { View } from '../model/view.ts';
import { volumesWithProblems } from '../model/volume-descriptions.ts';
import { backupStatuses } from '../model/volumes/backup-status.ts';
import { mountWarnings } from '../model/volumes/mount-warnings.ts';
import { nodesAhead } from '../model/volumes/recovery.ts';
import {
  backupKeyProblems,
  backupProblems,
  repositoryProblems,
  scheduleProblems,
  volumeObject,
} from './backup-problems.ts';
import { backupTargetProblems } from './backup-target-problems.ts';
import { storedProblems } from './checks/check-record.ts';
import { candidateProblems } from './checks/entry-problems.ts';
import { managerProblems } from './checks/manager-problems.ts';
import { clusterProblems } from './cluster-problems.ts';
import { failureProblems } from './failure-problems.ts';
import { splitFileProblems } from './file-problems.ts';
import { missedRunProblems } from './job-problems.ts';
import { nodeProblems } from './node-problems.ts';
import { optionProblems } from './option-problems.ts';
import { pressureProblems } from './pressure-problems.ts';
import { routeProblems } from './route-problems.ts';
import { selfTestProblems } from './self-test-problems.ts';
import { serviceProblems } from './service-problems.ts';
import { stackProblems } from './stack-problems.ts';
import { ingressProblems, subnetProblems } from './subnet-problems.ts';

const userWarningMs = 14 * 24 * 3_600_000;

/** Computes the remedies for volumes. It is passed in because it depends on the scheduler, and is created once per list. */
export type VolumeAdviser = (view: View) => (name: string, state: VolumeState) => Remedy[];
/** Finds the problems of replicated volumes, which depend on the scheduler too. */
export type ReplicationProblems = (view: View, now: number) => Problem[];

/** Returns the problems, with likely root causes first. `unsettled` lists the services whose tasks must be examined, and `before` is the previous list. */
export function problemsOf(
  view: View,
  now: number,
  unsettled = view.list('service'),
  before: readonly Problem[] = [],
  adviser?: VolumeAdviser,
  ofReplication?: ReplicationProblems,
): Problem[] {
  const lacking = new Set(
    before
      .filter(({ Kind }) => Kind === 'missing-replicas' || Kind === 'addresses-exhausted')
      .map((one) => one.Object.ID),
  );
  const nodes = namedNodes(view.list('node'));
  const hasAutolock = view.cluster()?.Spec.EncryptionConfig.AutoLockManagers;
  const ofServices = unsettled.flatMap((service) =>
    serviceProblems(view, service, now, lacking.has(service.ID)),
  );
  const all = [
    ...nodes.flatMap((node) => managerProblems(node, now)),
    ...clusterProblems(nodes, now),
    ...nodes.flatMap((node) => nodeProblems(node, nodes, now, hasAutolock)),
    ...selfTestProblems(view, nodes, now),
    ...view.list('network').flatMap((network) => subnetProblems(nodes, network, now)),
    ...ingressProblems(view, now),
    ...listUsers(view).flatMap(({ Name, Certificate }) => userProblems(Name, Certificate.ExpiresAt, now)),
    ...volumeProblems(view, now, adviser),
    ...view.list('volume').flatMap((volume) => laterCopyProblems(view, volume, nodes, now)),
    ...view.list('volume').flatMap((volume) => splitFileProblems(view, volume)),
    ...optionProblems(view, now),
    ...(ofReplication?.(view, now) ?? []),
    ...ofServices,
    ...failureProblems(view, now, ofServices),
    ...view.list('service').flatMap(missedRunProblems),
    ...view.list('stack').flatMap((stack) => stackProblems(view, stack, now)),
    ...routeProblems(view, now),
    ...candidateProblems(view, now),
    ...backupKeyProblems(view, now),
    ...backupTargetProblems(view, now),
    ...backupStatuses(view, now).flatMap((status) => [
      ...backupProblems(status),
      ...repositoryProblems(view, status),
    ]),
    ...view
      .list('service')
      .flatMap((service) => [...scheduleProblems(view, service, now), ...mountProblems(view, service, now)]),
  ];
  const measured = storedProblems(view, nodes);
  // Where the store and a check show the same fault, the check has the details.
  const measuredIds = new Set(measured.map(({ ID }) => ID));
  const listed = [...withUniqueIds(all).filter(({ ID }) => !measuredIds.has(ID)), ...measured];
  const problems = listed.filter(({ IsNote }) => !IsNote);
  return withKnownStarts([...pressureProblems(view, nodes, problems), ...problems], before, now);
}

/** Users' certificates are not renewed automatically, so their expiry is reported. */
function userProblems(Name: string, expiresAt: string, nowMs: number): Problem[] {
  const expiresMs = Date.parse(expiresAt);
  if (expiresMs - nowMs > userWarningMs) return [];
  return [
    problemOf({ Type: 'user', ID: '', Name }, 'certificate', {
      Cause: `its certificate ${expiryOf(expiresMs - nowMs)}`,
      Advice: [
        { Text: 'to issue a new certificate and revoke the old one', Command: `${shoal} user renew ${Name}` },
        { Text: 'if it is no longer needed', Command: `${shoal} user rm ${Name}` },
      ],
      sinceMs: expiresMs - userWarningMs,
    }),
  ];
}

function volumeProblems(view: View, now: number, adviser: VolumeAdviser | undefined): Problem[] {
  const found = volumesWithProblems(view);
  if (found.length === 0) return [];
  const adviceFor = adviser?.(view);
  return found.map(({ name, state, cause, node }) =>
    problemOf(volumeObject(name), 'volume', {
      Cause: cause,
      Advice: adviceFor?.(name, state) ?? [],
      sinceMs: node?.Private.DownSince ?? now,
    }),
  );
}

function laterCopyProblems(
  view: View,
  volume: Volume,
  nodes: readonly NamedNode[],
  sinceMs: number,
): Problem[] {
  const { Name } = volume.Spec;
  return nodesAhead(view, volume).map((ahead) => {
    const { name, reference } = nodes.find(({ node }) => node.ID === ahead.ID)!;
    return problemOf(volumeObject(Name), 'volume', {
      topic: 'later-copy',
      Cause: `node ${name} reports later data than the managers know, so its copy is not used`,
      Advice: [
        readOnly('to compare the copies', `${shoal} volume inspect --pretty ${Name}`),
        {
          Text: 'to use that copy instead of the present data',
          Command: `${shoal} volume assign ${Name} ${reference}`,
        },
        { Text: 'to delete that copy', Command: `${shoal} volume rm --node ${reference} ${Name}` },
        {
          Text: `if the cluster was neither restored nor forced, the report is false: treat ${name} as stolen (SECURITY.md)`,
        },
      ],
      sinceMs,
    });
  });
}

function mountProblems(view: View, service: Service, sinceMs: number): Problem[] {
  return mountWarnings(view, service).map(({ Message, Remedy, Constraint }) =>
    problemOf(serviceObject(service), 'configuration', {
      topic: 'mounts',
      Cause: Message,
      Advice: [{ Text: Remedy }, ...(Constraint ? [constraintRemedy(service, Constraint)] : [])],
      sinceMs,
    }),
  );
}

function constraintRemedy({ Spec }: Service, constraint: string): Remedy {
  const until = stackLabel in Spec.Labels ? ' until the next deploy of its stack' : '';
  return {
    Text: `to add the constraint${until}`,
    Command: `${shoal} service update --constraint-add ${constraint} ${Spec.Name}`,
  };
}

/** A continuing problem keeps its earliest known start time. Start times are never in the future. */
function withKnownStarts(problems: readonly Problem[], before: readonly Problem[], now: number): Problem[] {
  const known = new Map(before.filter(({ IsPlanned }) => !IsPlanned).map(({ ID, Since }) => [ID, Since]));
  const present = new Date(now).toISOString();
  return problems.map((problem) => {
    const Since = [problem.Since, known.get(problem.ID) ?? present, present].sort()[0]!;
    return Since === problem.Since ? problem : { ...problem, Since };
  });
}
