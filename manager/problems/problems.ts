/**
 * The list of problems. In: the store and the time. Out: what is wrong, each with its object, cause, start and
 * remedies. `doctor`, `why`, the dashboard, metrics and notifications all show this list. Pure.
 */
import type { Problem, Remedy } from '../../proto/api/problems.ts';
import type { VolumeState } from '../../proto/api/volumes.ts';
import { type Service, stackLabel } from '../../proto/objects/objects.ts';
import { problemOf } from '../../proto/problems/problem.ts';
import { serviceObject, sharedProblems } from '../../proto/problems/shared-rules.ts';
import { groupBy } from '../../proto/runtime/grouping.ts';
import { listUsers } from '../model/access/users.ts';
import type { View } from '../model/view.ts';
import { volumesWithProblems } from '../model/volume-descriptions.ts';
import { backupStatuses } from '../model/volumes/backup-status.ts';
import { mountWarnings } from '../model/volumes/mount-warnings.ts';
import { backupProblems, scheduleProblems, volumeObject } from './backup-problems.ts';
import { repositoryProblems } from './repository-problems.ts';
import { routeProblems } from './route-problems.ts';
import { serviceProblems } from './service-problems.ts';

/** The remedies for volumes depend on the scheduler, so they are passed in. One call serves one list. */
export type VolumeAdviser = (view: View) => (name: string, state: VolumeState) => Remedy[];

/**
 * The most likely causes of other problems come first. `unsettled`: the services whose tasks have to be examined.
 * `before`: the list of a moment ago.
 */
export function problemsOf(
  view: View,
  now: number,
  unsettled = view.list('service'),
  before: readonly Problem[] = [],
  adviser?: VolumeAdviser,
): Problem[] {
  const lacking = new Set(
    before
      .filter(({ Kind }) => Kind === 'missing-replicas' || Kind === 'addresses-exhausted')
      .map((one) => one.Object.ID),
  );
  const examined = {
    nodes: view.list('node'),
    networks: view.list('network').map(({ ID, Spec, IPAMOptions }) => ({
      ID,
      Name: Spec.Name,
      isIngress: Spec.Ingress === true,
      configs: IPAMOptions.Configs,
    })),
    users: listUsers(view).map(({ Name, Certificate }) => ({ Name, ExpiresAt: Certificate.ExpiresAt })),
  };
  const all = [
    ...sharedProblems(examined, now),
    ...volumeProblems(view, now, adviser),
    ...unsettled.flatMap((service) => serviceProblems(view, service, now, lacking.has(service.ID))),
    ...routeProblems(view, now),
    ...backupStatuses(view, now).flatMap((status) => [
      ...backupProblems(status),
      ...repositoryProblems(view, status),
    ]),
    ...view
      .list('service')
      .flatMap((service) => [...scheduleProblems(view, service, now), ...mountProblems(view, service, now)]),
  ];
  return withKnownStarts([...groupBy(all, ({ ID }) => ID).values()].flatMap(numbered), before, now);
}

/** An object can have several problems on one topic. */
function numbered(problems: readonly Problem[]): Problem[] {
  return problems.map((problem, at) => (at === 0 ? problem : { ...problem, ID: `${problem.ID}/${at + 1}` }));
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
    Command: `shoal service update --constraint-add ${constraint} ${Spec.Name}`,
  };
}

/** A problem that lasts keeps the earliest start that was known for it. No start is in the future. */
function withKnownStarts(problems: readonly Problem[], before: readonly Problem[], now: number): Problem[] {
  const known = new Map(before.filter(({ IsPlanned }) => !IsPlanned).map(({ ID, Since }) => [ID, Since]));
  const present = new Date(now).toISOString();
  return problems.map((problem) => {
    const Since = [problem.Since, known.get(problem.ID) ?? present, present].sort()[0]!;
    return Since === problem.Since ? problem : { ...problem, Since };
  });
}
