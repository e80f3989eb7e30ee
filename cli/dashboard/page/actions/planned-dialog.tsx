/** A dialog that shows the managers' plan for an action, and runs the action only if the plan is still current. */

import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import type { ActionPlan, Plan } from '../../../../proto/api/services.ts';
import { byId } from '../data/cluster.ts';
import { useLoaded } from '../data/loading.ts';
import { Problem, Sentence } from '../parts/elements.tsx';
import { Dialog } from './dialog.tsx';
import { PlanView } from './plan-view.tsx';

interface Props<P> {
  title: string;
  verb: string;
  makePlan: () => Promise<P>;
  /** The values of the fields that the plan depends on. */
  inputs?: unknown;
  command: (plan: P | undefined) => readonly string[];
  run: (plan: P) => Promise<string>;
  /** Render the form fields above and below the plan. */
  above?: (plan: P | undefined) => ComponentChildren;
  below?: (plan: P) => ComponentChildren;
}

export function PlannedDialog<P extends Plan | ActionPlan>(props: Props<P>) {
  const { title, verb, makePlan, inputs, command, run, above, below } = props;
  const [attempt, setAttempt] = useState(0);
  const loaded = useLoaded([inputs, attempt], makePlan);
  const { value: plan, isCurrent } = loaded;
  const refusal = loaded.error ?? (plan && 'Refusal' in plan ? plan.Refusal : undefined);
  const submit = async () => {
    if (!isCurrent) return undefined;
    if (!plan || refusal) return void setAttempt(attempt + 1);
    return run(plan).catch((error) => {
      setAttempt(attempt + 1);
      throw error;
    });
  };
  const otherVerb = isCurrent ? refusal && 'Check again' : 'Planning…';
  return (
    <Dialog title={title} verb={otherVerb || verb} command={command(plan)} run={submit}>
      {above?.(plan)}
      {plan && 'Services' in plan && <PlanView plan={plan} />}
      {plan && 'Effects' in plan && plan.Effects.length > 0 && (
        <ul class="effects" aria-label="Plan" aria-busy={!isCurrent}>
          {plan.Effects.map((effect) => (
            <li key={effect}>
              <Sentence text={effect} />
            </li>
          ))}
        </ul>
      )}
      <Problem text={refusal && `Not possible now: ${withNames(refusal)}`} />
      {plan && !refusal && below?.(plan)}
    </Dialog>
  );
}

/** Replaces the ids of nodes, networks and services in Docker's messages with their names. */
function withNames(message: string): string {
  const kinds = [byId.node, byId.network, byId.service];
  const nameOf = (id: string) => kinds.map(({ value }) => value.get(id)?.Name).find(Boolean) ?? id;
  return message.replace(/\b[a-z0-9]{25}\b/g, nameOf);
}
