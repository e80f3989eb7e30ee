/** Reports a service's kills for memory and repeated failures for a day, because it may have recovered before anyone looks. Pure. */

import type { Problem } from '../../proto/api/problems.ts';
import type { Failure } from '../../proto/objects/failure.ts';
import type { Service } from '../../proto/objects/objects.ts';
import { readOnly } from '../../proto/problems/remedies.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { problemOf, serviceObject } from '../model/problem.ts';
import { differenceTest } from '../model/services/dirty-task.ts';
import { failureShownMs } from '../model/services/failures.ts';
import { isRecent } from '../model/stored-time.ts';
import type { View } from '../model/view.ts';

const severalFailures = 3;
/** Failures in quick succession are one event, such as a start before the database is up. */
const oneEventMs = 60_000;

/** While a service has one of the `present` problems, its failures count as planned, so that one fault causes one notification. */
export function failureProblems(view: View, now: number, present: readonly Problem[]): Problem[] {
  const troubled = new Set(present.filter(({ IsPlanned }) => !IsPlanned).map((problem) => problem.Object.ID));
  const recent = view.list('failure').filter(({ At }) => isRecent(Date.parse(At), failureShownMs, now));
  return [...Map.groupBy(recent, ({ ServiceID }) => ServiceID)].flatMap(([id, failures]) => {
    const service = view.get('service', id);
    if (!service || service.IsStopped) return [];
    // An update that replaces the containers may have removed the cause.
    const differenceOf = differenceTest(view, service.Spec);
    const current = failures.filter(
      ({ RevisionID }) => differenceOf({ RevisionID, Status: {} }) !== 'container',
    );
    const problems = [...memoryKills(service, current), ...repeatedFailures(service, current)];
    return troubled.has(id)
      ? problems.map((problem): Problem => ({ ...problem, IsPlanned: true }))
      : problems;
  });
}

function whyRemedy({ Spec }: Service) {
  return readOnly('to see its failures with their last log lines', `${shoal} service why ${Spec.Name}`);
}

function memoryKills(service: Service, failures: readonly Failure[]): Problem[] {
  const kills = failures.filter(({ IsOutOfMemory }) => IsOutOfMemory);
  const [first] = kills;
  if (!first) return [];
  const count = kills.at(-1)!.MemoryKills - first.MemoryKills + 1;
  const Text = service.Spec.TaskTemplate.Resources?.Limits?.MemoryBytes
    ? 'raise its memory limit, or make the program use less'
    : 'give its node more memory, or give the services on that node memory limits';
  return [
    problemOf(serviceObject(service), 'out-of-memory', {
      Cause: `the kernel has killed ${count === 1 ? 'one' : count} of its processes for lack of memory`,
      Advice: [whyRemedy(service), { Text }],
      sinceMs: Date.parse(first.At),
    }),
  ];
}

/** A job's failed runs are a problem of their own, and so are failures that were all kills for memory. */
function repeatedFailures(service: Service, failures: readonly Failure[]): Problem[] {
  const [first, last] = [failures[0], failures.at(-1)];
  if (!first || !last || service.JobStatus || failures.every(({ IsOutOfMemory }) => IsOutOfMemory)) return [];
  const count = last.Number - first.Number + 1;
  const sinceMs = Date.parse(first.At);
  if (count < severalFailures || Date.parse(last.At) - sinceMs < oneEventMs) return [];
  const Cause = `it has failed ${count} times within a day, beginning with: ${first.Reason}`;
  return [
    problemOf(serviceObject(service), 'repeated-failures', { Cause, Advice: [whyRemedy(service)], sinceMs }),
  ];
}
