/** Rolls back or removes a service or stack. The dialog shows the plan first, and then applies exactly that plan. */

import type { Plan } from '../../../../proto/api/services.ts';
import type { Service } from '../../../../proto/objects/objects.ts';
import { isShoalError } from '../../../../proto/runtime/errors.ts';
import { call } from '../data/api.ts';
import { href } from '../data/view-path.ts';
import { Action } from './dialog.tsx';
import { PlannedDialog } from './planned-dialog.tsx';

export interface Target {
  readonly kind: 'service' | 'stack';
  readonly name: string;
}

interface Planned extends Plan {
  /** Applies the plan. The manager refuses if the object has changed since the plan was made. */
  readonly apply: () => Promise<unknown>;
}

interface Change {
  readonly target: Target;
  readonly verb: string;
  readonly command: readonly string[];
  readonly result: string;
  readonly makePlan: () => Promise<Planned>;
}

const pathOf = ({ kind, name }: Target) => `/${kind}s/${encodeURIComponent(name)}`;

export function RemoveAction(target: Target) {
  const { kind, name } = target;
  const makePlan = async () => {
    const plan = await call<Plan>('POST', `${pathOf(target)}/remove/plan`);
    const apply = async () => {
      await call('DELETE', `${pathOf(target)}?planVersion=${plan.Version}`);
      location.hash = href(`${kind}s`);
    };
    return { ...plan, apply };
  };
  const change = { target, verb: 'Remove', command: [kind, 'rm', name], result: 'is removed', makePlan };
  return <Action label="Remove" opens={() => <ChangeDialog {...change} />} />;
}

/** Without `to`, a service returns to its previous spec. */
export function RollBackAction({ to, ...target }: Target & { to?: number }) {
  const { kind, name } = target;
  const change = {
    target,
    verb: 'Roll back',
    command: [kind, 'rollback', ...(to ? ['--to', String(to)] : []), name],
    result: 'is rolling back',
    makePlan: () => (kind === 'stack' ? stackRollback : serviceRollback)(pathOf(target), to),
  };
  return (
    <Action label={to ? `Roll back to ${to}` : 'Roll back'} opens={() => <ChangeDialog {...change} />} />
  );
}

async function stackRollback(path: string, to: number | undefined): Promise<Planned> {
  const plan = await call<Plan>('POST', `${path}/rollback/plan?to=${to}`);
  return { ...plan, apply: () => call('POST', `${path}/rollback?to=${to}&planVersion=${plan.Version}`) };
}

async function serviceRollback(path: string, to: number | undefined): Promise<Planned> {
  const { Spec, PreviousSpec, Version } = await call<Service>('GET', path);
  if (!PreviousSpec && !to)
    throw new Error(`${Spec.Name} has no previous spec. Its History may have an earlier revision.`);
  const query = `version=${Version.Index}&${to ? `to=${to}` : 'rollback=previous'}`;
  const post = (verb: string) => call<Plan>('POST', `${path}/${verb}?${query}`, Spec);
  return { ...(await post(to ? 'rollback/plan' : 'plan')), apply: () => post(to ? 'rollback' : 'update') };
}

function ChangeDialog({ target: { kind, name }, verb, command, result, makePlan }: Change) {
  const run = async ({ apply }: Planned) => {
    await apply().catch((error) => {
      if (!isShoalError(error, 'out-of-sequence') && !isShoalError(error, 'failed-precondition')) throw error;
      throw new Error(`Nothing was done, because ${name} has changed since the plan was shown.`);
    });
    return `${name} ${result}.`;
  };
  return (
    <PlannedDialog
      title={`${verb} ${kind} ${name}`}
      verb={verb}
      makePlan={makePlan}
      command={() => command}
      run={run}
    />
  );
}
