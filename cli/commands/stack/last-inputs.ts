/** Compares the repository and the variables of a deploy with those of the stack's last deploy, which may have come from another machine. */
import type { DeployRecord } from '../../../proto/api/stacks.ts';
import {
  type DeployOrigin,
  lostVariables,
  type StackInputs,
  type VariableUse,
} from '../../../proto/objects/stack.ts';
import { isUpgraded } from '../../../proto/rpc/upgraded.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { Context } from '../../client/command-context.ts';
import { printWarnings } from '../service/service-edit.ts';
import { stackPath } from './deploy.ts';

export interface InputFlags {
  readonly yes?: boolean;
  readonly dryRun?: boolean;
  readonly message?: string;
}

export const messageOption = ['-m, --message <text>', 'describe this deployment in the history'] as const;

/** Returns undefined if the manager stores no inputs. */
export async function fetchInputs(context: Context, stack: string): Promise<StackInputs | undefined> {
  const client = context.client();
  return isUpgraded(await client.release()) ? client.get(`${stackPath(stack)}/inputs`) : undefined;
}

/** Returns what the managers are to store of a deploy. `last` is the result of fetchInputs. */
export function recordOf(
  last: StackInputs | undefined,
  Inputs: StackInputs,
  origin: DeployOrigin,
  { message }: InputFlags,
): DeployRecord {
  return last ? { Inputs, Origin: { ...origin, Message: message } } : {};
}

/** Stops if the files use a variable that is no longer set. */
export function requireVariables(
  last: StackInputs | undefined,
  variables: VariableUse,
  flags: InputFlags,
): void {
  const lost = lostVariables(last, variables);
  if (lost.length > 0)
    stopUntilYes(
      `the files use variables that the last deploy had set, and that are not set now: ${lost.join(', ')}. Set them`,
      flags,
    );
}

/** A plan only warns. `text` ends with the remedy. */
export function stopUntilYes(text: string, { yes, dryRun }: InputFlags): void {
  if (yes) return;
  const message = `${text}, or add --yes to deploy without them`;
  if (!dryRun) throw new ShoalError('failed-precondition', message);
  printWarnings([message]);
}
