/** Shows the plan of a change. */

import { useEffect, useRef, useState } from 'preact/hooks';
import type { Plan, PlannedService, RemovalPlan } from '../../../../proto/api/services.ts';
import type { DeployAnswer } from '../../../../proto/api/stacks.ts';
import { boundText } from '../../../../proto/api/volumes.ts';
import { differenceLines } from '../data/change-text.ts';
import { counted, cutOff } from '../data/text.ts';
import { Badge, Checkbox, Sentence } from '../parts/elements.tsx';

const tones = { create: 'good', update: 'busy', remove: 'bad', keep: 'idle' } as const;
const mostBound = 10;

export function PlanView({ plan }: { plan: Plan & Partial<DeployAnswer & RemovalPlan> }) {
  const list = useRef<HTMLUListElement>(null);
  const [showsValues, setShowsValues] = useState(false);
  const hasHiddenValues = plan.Services.some(({ Changes }) => Changes.some(({ MayBeSecret }) => MayBeSecret));
  useEffect(() => list.current?.focus(), []);
  const objects = (action: keyof typeof tones, names: DeployAnswer['Created'] = []) =>
    names
      .filter(({ Kind, Name }) => Kind !== 'service' || !plan.Services.some((one) => one.Name === Name))
      .map(({ Kind, Name }) => (
        <li key={`${Kind} ${Name}`}>
          <Badge tone={tones[action]} word={action} /> {Kind} <b>{Name}</b>
        </li>
      ));
  return (
    <>
      <ul class="plan" aria-label="Plan" tabIndex={-1} ref={list}>
        {plan.Warnings?.map((warning) => (
          <li key={warning} class="note busy">
            <Sentence text={warning} />
          </li>
        ))}
        {plan.Services.map((service) => (
          <ServicePlan key={service.Name} {...service} showsValues={showsValues} />
        ))}
        {objects('create', plan.Created)}
        {objects('update', plan.Updated)}
        {objects('remove', plan.Removed)}
        {objects('keep', plan.Unchanged)}
        {plan.Losses?.map((loss) => (
          <li key={loss}>
            <Badge tone="bad" word="remove" /> {loss}
          </li>
        ))}
        {plan.KeptVolumes?.map(({ Name, Node }) => (
          <li key={`volume ${Name}`}>
            <Badge tone="idle" word="keep" /> volume <b>{Name}</b>{' '}
            <small>its data stays{Node && ` on ${Node}`}</small>
          </li>
        ))}
      </ul>
      {hasHiddenValues && (
        <Checkbox label="Show values that may be passwords" value={showsValues} onInput={setShowsValues} />
      )}
    </>
  );
}

function ServicePlan({
  Action,
  Name,
  Changes,
  Started,
  Replaced,
  Stopped,
  Untouched,
  showsValues,
}: PlannedService & { showsValues: boolean }) {
  const counts = { starts: Started.length, restarts: Replaced.length, stops: Stopped, keeps: Untouched };
  const effects = Object.entries(counts).flatMap(([verb, count]) =>
    count > 0 ? `${verb} ${counted(count, 'task')}` : [],
  );
  const placed = [...Started, ...Replaced];
  const nodes = [...new Set(placed.flatMap(({ Node }) => Node || []))];
  const [bound, moreBound] = cutOff(
    placed.filter(({ Volumes }) => Volumes),
    mostBound,
  );
  const waiting = Map.groupBy(
    placed.filter(({ Reason }) => Reason),
    ({ Reason }) => Reason,
  );
  return (
    <li>
      <Badge tone={tones[Action]} word={Action} /> service <b>{Name}</b>{' '}
      <small>
        {effects.join(', ')}
        {nodes.length > 0 && ` · on ${nodes.length > 5 ? counted(nodes.length, 'node') : nodes.join(', ')}`}
      </small>
      {Changes.length > 0 && <pre>{differenceLines(Changes, showsValues).join('\n')}</pre>}
      {bound.map(({ Task, Node, Volumes = [] }) => (
        <p key={Task}>
          {Task}
          {Node && ` on ${Node}`}: {boundText(Volumes)}
        </p>
      ))}
      {moreBound > 0 && <p>and {counted(moreBound, 'more task')} with volumes</p>}
      {[...waiting].map(([reason, { length }]) => (
        <p key={reason} class="note busy">
          {counted(length, 'task')} would wait: <Sentence text={reason} />
        </p>
      ))}
    </li>
  );
}
