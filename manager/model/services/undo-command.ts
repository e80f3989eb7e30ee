/** Finds the command that undoes a service's update. Pure. */
import { type Service, stackLabel } from '../../../proto/objects/objects.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { View } from '../view.ts';
import { hasData } from './update-style.ts';

/**
 * Returns the command that undoes the service's last update. If a deploy has changed other services too, those have to go back with it.
 * There is no command after a rollback of the stack, because undoing that would bring the failed release back. The same goes for a stack
 * whose earlier deploys include a failed one and no good one.
 */
export function undoCommand(view: View, { Spec, Private }: Service): string | undefined {
  const [stack] = view.find('stack', 'name', Spec.Labels[stackLabel] ?? '');
  const { Watched = [], Outcome, ReturnsTo, Spared } = stack?.Deployment ?? {};
  if (Spared?.includes(Private.RevisionID))
    return `${shoal} stack rollback --to ${ReturnsTo} ${stack!.Spec.Name}`;
  const isFromDeploy = Watched.includes(Private.RevisionID);
  if (isFromDeploy && ReturnsTo !== undefined) return undefined;
  const target = stack?.History.find((one) => one.Outcome?.State === 'good');
  if (isFromDeploy && !target && stack!.History.some((one) => one.Outcome?.State === 'failed'))
    return undefined;
  return isFromDeploy && Watched.length > 1 && Outcome?.State !== 'good' && target
    ? `${shoal} stack rollback --to ${target.Number} ${stack!.Spec.Name}`
    : `${shoal} service rollback ${Spec.Name}`;
}

/** Returns the words that advice to go back needs if the service writes data with a new image. They are empty otherwise. */
export function dataCaveat({ Spec, PreviousSpec }: Service): string {
  const isNewImage = Spec.TaskTemplate.ContainerSpec.Image !== PreviousSpec?.TaskTemplate.ContainerSpec.Image;
  return isNewImage && hasData(Spec) ? ', unless its new image has converted its data' : '';
}
