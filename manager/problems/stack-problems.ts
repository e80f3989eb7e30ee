/** Reports the deployments that the managers have rolled back, so that a notification follows. Pure. */
import type { Problem } from '../../proto/api/problems.ts';
import type { Stack } from '../../proto/objects/objects.ts';
import { releaseNumber } from '../../proto/objects/stack.ts';
import { readOnly } from '../../proto/problems/remedies.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { nounWithNames } from '../../proto/syntax/wording.ts';
import { problemOf, serviceObject } from '../model/problem.ts';
import { isRecent } from '../model/stored-time.ts';
import type { View } from '../model/view.ts';
import { rollbackShownMs } from './service-problems.ts';

export function stackProblems(
  view: View,
  { Spec: { Name }, Deployment, History, Backups = [] }: Stack,
  now: number,
): Problem[] {
  const { Outcome, Number: number } = History[0] ?? {};
  const sinceMs = Date.parse(Deployment?.DeployedAt ?? '');
  if (Outcome?.State !== 'failed' || !Outcome.IsRolledBack || !isRecent(sinceMs, rollbackShownMs, now))
    return [];
  // Problems belong to services, and the rollback may have removed the one that has failed.
  const [service] = [
    ...view.find('service', 'name', Outcome.Service),
    ...view.find('service', 'stack', Name),
  ];
  if (!service) return [];
  const except = Outcome.Stays
    ? ` except for ${Outcome.Stays.Services.join(', ')}, whose new image may have converted its data`
    : '';
  const protection = Outcome.StaysProtected
    ? `, with the new protection of ${nounWithNames('route', Outcome.StaysProtected)}`
    : '';
  const target = Deployment!.ReturnsTo!;
  const hasBackups = Backups.some((backup) => backup.Deployment > target);
  return [
    problemOf(serviceObject(service), 'update-rolled-back', {
      topic: `deployment-${number}`,
      Cause: `stack ${Name} was rolled back to deployment ${releaseNumber(History, target)}${except}${protection}, because deployment ${number} has failed: service ${Outcome.Service}: ${Outcome.Reason}`,
      Advice: [
        readOnly(
          `to see the deployments${hasBackups ? ', and the commands that restore their backups' : ''}`,
          `${shoal} stack history ${Name}`,
        ),
        { Text: 'correct the stack and deploy it again; otherwise this problem is cleared after an hour' },
      ],
      sinceMs,
    }),
  ];
}
