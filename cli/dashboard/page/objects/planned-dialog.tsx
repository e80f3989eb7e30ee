/** A dialog that shows the managers' plan for an action, and runs the action only with that plan's version. */

import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import { lacksRoute } from '../../../../proto/api/http-errors.ts';
import type { ActionPlan } from '../../../../proto/api/services.ts';
import { Dialog } from '../actions/dialog.tsx';
import { call } from '../data/api.ts';
import { byId } from '../data/cluster.ts';
import { Problem } from '../parts/elements.tsx';
import { useLoaded } from './loading.ts';

interface Props<P> {
  title: string;
  verb: string;
  planPath: string;
  body?: object;
  command: (plan: P | undefined) => readonly string[];
  run: (plan: P) => Promise<string>;
  /** The fields above the plan, and below it. */
  above?: (plan: P | undefined) => ComponentChildren;
  below?: (plan: P) => ComponentChildren;
}

export function PlannedDialog<P extends ActionPlan>(props: Props<P>) {
  const { title, verb, planPath, body, command, run, above, below } = props;
  const [attempt, setAttempt] = useState(0);
  const loaded = useLoaded([planPath, body, attempt], () => call<P>('POST', planPath, body).catch(explain));
  const { value: plan, isCurrent } = loaded;
  const refusal = loaded.error ?? plan?.Refusal;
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
      {plan && plan.Effects.length > 0 && (
        <ul class="effects" aria-label="Plan" aria-busy={!isCurrent}>
          {plan.Effects.map((effect) => (
            <li key={effect}>{effect}</li>
          ))}
        </ul>
      )}
      <Problem text={refusal && `Not possible now: ${withNames(refusal)}`} />
      {plan && !refusal && below?.(plan)}
    </Dialog>
  );
}

/** Docker's messages name nodes, networks and services by their ids. */
function withNames(message: string): string {
  const kinds = [byId.node, byId.network, byId.service];
  const nameOf = (id: string) => kinds.map(({ value }) => value.get(id)?.Name).find(Boolean) ?? id;
  return message.replace(/\b[a-z0-9]{25}\b/g, nameOf);
}

function explain(error: unknown): never {
  if (!lacksRoute(error)) throw error;
  throw new Error('this manager can’t show a plan. Upgrade it to Shoal 0.3.0, or use the command below');
}
