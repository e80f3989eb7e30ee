/** Reads from a project's services what matters for mounts. Texts in a project have `$$` for `$`. */
import type { ProjectService } from '../project/project.ts';

export const stickyLabel = 'shoal.volume.sticky';

export function escaped(text: string): string {
  return text.replaceAll('$', '$$$$');
}

export function unescaped(text: string): string {
  return text.replaceAll('$$', '$');
}

/** Whether the user wants the service to use whatever each node has. */
export function runsAnywhere({ deploy }: ProjectService): boolean {
  return deploy?.mode?.startsWith('global') === true || deploy?.labels?.[stickyLabel] === 'false';
}

export function replicasOf({ deploy, scale }: ProjectService): number {
  const most = deploy?.labels?.['shoal.autoscale.max'];
  return most === undefined ? (deploy?.replicas ?? scale ?? 1) : Number(most);
}
