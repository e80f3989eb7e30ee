/** Reads the settings of a project's services that affect mounts. In a project's strings, `$` is escaped as `$$`. */
import { type ProjectService, scaleOf } from '../project/project.ts';

export const stickyLabel = 'shoal.volume.sticky';

export function escaped(text: string): string {
  return text.replaceAll('$', '$$$$');
}

export function unescaped(text: string): string {
  return text.replaceAll('$$', '$');
}

/** Whether the user lets the service run on any node and use that node's data. */
export function runsAnywhere({ deploy }: ProjectService): boolean {
  return deploy?.mode?.startsWith('global') === true || deploy?.labels?.[stickyLabel] === 'false';
}

export function replicasOf(service: ProjectService): number {
  const most = service.deploy?.labels?.['shoal.autoscale.max'];
  return most === undefined ? scaleOf(service) : Number(most);
}
