/** Says which services get a new task after the cluster has interrupted one, by a drain, a lost node or a reboot. Pure. */
import type { Labels, TaskSpec } from '../objects/objects.ts';

/**
 * `compose up` gives this label to a service whose restart policy says only what happens when its program exits. It is no service option, because
 * managers refuse options that they don't know, and can do without this label.
 */
export const interruptionLabel = 'com.docker.compose.replace-interrupted';

interface Spec {
  readonly Labels: Labels;
  readonly TaskTemplate: Pick<TaskSpec, 'RestartPolicy'>;
}

export function survivesInterruptions({ Labels }: Spec): boolean {
  return Labels[interruptionLabel] === 'true';
}

/** Whether a task that is interrupted gets no successor. */
export function runsOnlyOnce(spec: Spec): boolean {
  return spec.TaskTemplate.RestartPolicy?.Condition === 'none' && !survivesInterruptions(spec);
}
