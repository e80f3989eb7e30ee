/** Volumes that tasks can't use, and services whose mounts split their data. Pure. */
import type { ListedVolume, MountWarning } from '../../proto/api/volumes.ts';
import type { Finding } from './finding.ts';

export function volumeFindings(
  volumes: readonly ListedVolume[],
  warnings: readonly MountWarning[],
): Finding[] {
  return [
    ...volumes.flatMap(({ Name, Problem }) =>
      Problem
        ? [{ where: `volume ${Name}`, what: Problem.Message, remedy: Problem.Remedies.join('\n') }]
        : [],
    ),
    ...warnings.map(({ Service, Message, Remedy }) => ({
      where: `service ${Service}`,
      what: Message,
      remedy: Remedy,
    })),
  ];
}
