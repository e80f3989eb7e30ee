/** What a change would do. */

import { useEffect, useRef } from 'preact/hooks';
import type { Plan, PlannedService } from '../../../../proto/api/services.ts';
import type { DeployAnswer } from '../../../../proto/api/stacks.ts';
import { boundText } from '../../../../proto/api/volumes.ts';
import { counted } from '../data/text.ts';
import { Badge } from '../parts/elements.tsx';

const tones = { create: 'good', update: 'busy', remove: 'bad', keep: 'idle' } as const;
const mostBound = 10;

export function PlanView({ plan }: { plan: Plan & Partial<DeployAnswer> }) {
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
          {warning}
        </li>
      ))}
      {plan.Services.map((service) => (
        <ServicePlan key={service.Name} {...service} />
      ))}
      {objects('create', plan.Created)}
      {objects('update', plan.Updated)}
      {objects('remove', plan.Removed)}
      {objects('keep', plan.Unchanged)}
    </ul>
  );
}

function ServicePlan({ Action, Name, Differences, Started, Replaced, Stopped, Untouched }: PlannedService) {
  const counts = { starts: Started.length, restarts: Replaced.length, stops: Stopped, keeps: Untouched };
  const effects = Object.entries(counts).flatMap(([verb, count]) =>
    count > 0 ? `${verb} ${counted(count, 'task')}` : [],
  );
  const placed = [...Started, ...Replaced];
  const nodes = [...new Set(placed.flatMap(({ Node }) => Node || []))];
  const bound = placed.filter(({ Volumes }) => Volumes);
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
      {Differences.length > 0 && <pre>{Differences.join('\n')}</pre>}
      {bound.slice(0, mostBound).map(({ Task, Node, Volumes = [] }) => (
        <p key={Task}>
          {Task}
          {Node && ` on ${Node}`}: {boundText(Volumes)}
        </p>
      ))}
      {bound.length > mostBound && <p>and {counted(bound.length - mostBound, 'more task')} with volumes</p>}
      {[...waiting].map(([reason, { length }]) => (
        <p key={reason} class="note busy">
          {counted(length, 'task')} would wait: {reason}
        </p>
      ))}
    </li>
  );
}
