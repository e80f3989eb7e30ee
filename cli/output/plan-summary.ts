/** Plans as text: what a deploy or an update would do, and where. */

import type { PlannedService } from '../../proto/api/services.ts';
import { boundText } from '../../proto/api/volumes.ts';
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
    if (service.Stopped > 0) print(`    stops ${tasks(service.Stopped)}`);
    if (service.Action === 'update') print(`    leaves ${tasks(service.Untouched)} unchanged`);
  }
}

function volumesNote(names: readonly string[] = []): string {
  return names.length === 0 ? '' : ` (${boundText(names)})`;
}

function tasks(count: number): string {
  return count === 1 ? '1 task' : `${count} tasks`;
}
