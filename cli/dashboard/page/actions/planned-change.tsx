/** Rollbacks and removals of services and stacks: their plan, then exactly that plan. */

import { useState } from 'preact/hooks';
import type { Plan } from '../../../../proto/api/services.ts';
import type { Service } from '../../../../proto/objects/objects.ts';
import { isShoalError } from '../../../../proto/runtime/errors.ts';
import { call } from '../data/api.ts';
import { problems } from '../data/problems.ts';
import { href } from '../data/route.ts';
import { shellLine } from '../data/text.ts';
import { Action, Dialog } from './dialog.tsx';
import { PlanView } from './plan-view.tsx';

export interface Target {
  readonly kind: 'service' | 'stack';
  readonly name: string;
}

interface Planned {
  readonly plan: Plan;
  /** The manager refuses it when the object has changed since the plan. */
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
    return { plan, apply };
  };
  const change = { target, verb: 'Remove', command: [kind, 'rm', name], result: 'is removed', makePlan };
  return <Action label="Remove" opens={() => dialogOf(change)} />;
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
  return <Action label={to ? `Roll back to ${to}` : 'Roll back'} opens={() => dialogOf(change)} />;
}

async function stackRollback(path: string, to: number | undefined): Promise<Planned> {
  const plan = await call<Plan>('POST', `${path}/rollback/plan?to=${to}`);
  return { plan, apply: () => call('POST', `${path}/rollback?to=${to}&planVersion=${plan.Version}`) };
}

async function serviceRollback(path: string, to: number | undefined): Promise<Planned> {
  const { Spec, PreviousSpec, Version } = await call<Service>('GET', path);
  if (!PreviousSpec && !to)
    throw new Error(`${Spec.Name} has no previous spec. Its History may have an earlier revision.`);
  const query = `version=${Version.Index}&${to ? `to=${to}` : 'rollback=previous'}`;
  const post = (verb: string) => call<Plan>('POST', `${path}/${verb}?${query}`, Spec);
  return { plan: await post(to ? 'rollback/plan' : 'plan'), apply: () => post(to ? 'rollback' : 'update') };
}

async function dialogOf(change: Change) {
  try {
    return <PlanDialog {...change} first={await change.makePlan()} />;
  } catch (error) {
    // Daemons of 0.2.0 have neither the list of problems nor these plans.
    if (problems.value || !isShoalError(error, 'not-found')) throw error;
    throw new Error(
      `This manager is too old to show the plan. Upgrade it, or run: ${shellLine(['shoal', ...change.command])}`,
    );
  }
}

function PlanDialog({ target, verb, command, result, makePlan, first }: Change & { first: Planned }) {
  const [{ plan, apply }, setPlanned] = useState(first);
  const run = async () => {
    try {
      await apply();
      return `${target.name} ${result}.`;
    } catch (error) {
      if (!isShoalError(error, 'out-of-sequence') && !isShoalError(error, 'failed-precondition')) throw error;
      // This throws if the change is no longer possible at all.
      setPlanned(await makePlan());
      throw new Error(
        `Nothing was done, because ${target.name} has changed since the plan was shown. Check the new plan above.`,
      );
    }
  };
  return (
    <Dialog title={`${verb} ${target.kind} ${target.name}`} verb={verb} command={command} run={run}>
      <PlanView plan={plan} />
    </Dialog>
  );
}
