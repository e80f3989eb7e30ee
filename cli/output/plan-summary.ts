/** Prints plans, which say what a deploy or an update would do and on which nodes. */

import type { PlannedService } from '../../proto/api/services.ts';
import { boundText } from '../../proto/api/volumes.ts';
import { changeWithoutSecrets, lineWithoutSecrets } from '../../proto/objects/spec-diff.ts';
import { counted } from '../../proto/syntax/wording.ts';
import { print } from './output.ts';

export const showValuesOption = [
  '--show-values',
  'show the values of variables, commands and labels in the changes',
] as const;

export function shownServices(services: readonly PlannedService[], showValues = false): PlannedService[] {
  return services.map((service) => {
    const Changes = service.Changes.map(changeWithoutSecrets);
    return showValues ? service : { ...service, Changes, Differences: Changes.map(lineWithoutSecrets) };
  });
}

/** Prints the changes of each service. */
export function printServices(services: readonly PlannedService[], showValues = false): void {
  for (const service of shownServices(services, showValues)) {
    print(`${service.Action} service ${service.Name}`);
    for (const difference of service.Differences) print(`    ${difference}`);
    for (const { Task, From, Node, Reason, Volumes } of service.Replaced) {
      const where = Reason === '' ? `${From} → ${Node}` : `from ${From}, then waits: ${Reason}`;
      print(`    restarts ${Task}: ${where}${volumesNote(Volumes)}`);
    }
    for (const { Task, Node, Reason, Volumes } of service.Started) {
      print(
        `    starts ${Task}${Reason === '' ? ` on ${Node}` : `, which waits: ${Reason}`}${volumesNote(Volumes)}`,
      );
    }
    if (service.Stopped > 0) print(`    stops ${counted(service.Stopped, 'task')}`);
    if (service.Action === 'update') print(`    leaves ${counted(service.Untouched, 'task')} unchanged`);
  }
}

function volumesNote(names: readonly string[] = []): string {
  return names.length === 0 ? '' : ` (${boundText(names)})`;
}
