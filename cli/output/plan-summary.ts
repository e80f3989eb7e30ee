/** Prints plans, which say what a deploy or an update would do and on which nodes. */

import type { PlannedService } from '../../proto/api/services.ts';
import { boundText } from '../../proto/api/volumes.ts';
import { counted } from '../../proto/syntax/wording.ts';
import { print } from './output.ts';

/** Prints the changes of each service. */
export function printServices(services: readonly PlannedService[]): void {
  for (const service of services) {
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
