/** Shows the plan of a change. */

import { useEffect, useRef } from 'preact/hooks';
import type { Plan, PlannedService, RemovalPlan } from '../../../../proto/api/services.ts';
import type { DeployAnswer } from '../../../../proto/api/stacks.ts';
import { boundText } from '../../../../proto/api/volumes.ts';
import { changeText } from '../data/change-text.ts';
import { counted, cutOff } from '../data/text.ts';
import { Badge, Sentence } from '../parts/elements.tsx';

const tones = { create: 'good', update: 'busy', remove: 'bad', keep: 'idle' } as const;
const mostBound = 10;

export function PlanView({ plan }: { plan: Plan & Partial<DeployAnswer & RemovalPlan> }) {
  const list = useRef<HTMLUListElement>(null);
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
    <ul class="plan" aria-label="Plan" tabIndex={-1} ref={list}>
      {plan.Warnings?.map((warning) => (
        <li key={warning} class="note busy">
          <Sentence text={warning} />
        </li>
      ))}
      {plan.Services.map((service) => (
        <ServicePlan key={service.Name} {...service} />
      ))}
      {objects('create', plan.Created)}
      {objects('update', plan.Updated)}
      {objects('remove', plan.Removed)}
      {objects('keep', plan.Unchanged)}
      {plan.KeptVolumes?.map(({ Name, Node }) => (
        <li key={`volume ${Name}`}>
          <Badge tone="idle" word="keep" /> volume <b>{Name}</b>{' '}
          <small>its data stays{Node && ` on ${Node}`}</small>
        </li>
      ))}
    </ul>
  );
}

function ServicePlan({
  Action,
  Name,
  Differences,
  Changes,
  Started,
  Replaced,
  Stopped,
  Untouched,
}: PlannedService) {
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
      {Differences.length > 0 && <pre>{(Changes?.map(changeText) ?? Differences).join('\n')}</pre>}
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
