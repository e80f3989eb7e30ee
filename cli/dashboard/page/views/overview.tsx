/** The dashboard's start view, which shows problems, totals, load, and the nodes with their tasks. */

import type { Usage } from '../../../../proto/api/overview.ts';
import { DeployAction } from '../actions/stack-deploy.tsx';
import { byId, nodes, reservedOn, services, sum, tasks } from '../data/cluster.ts';
import { isJob, taskHealth } from '../data/health.ts';
import { problems } from '../data/problems.ts';
import { formatCount } from '../data/text.ts';
import { href } from '../data/view-path.ts';
import { Heading } from '../parts/elements.tsx';
import { ProblemList } from '../parts/problem-list.tsx';
import { Meter, resources, UsageCharts, useUsage } from '../parts/usage.tsx';
import { NodeMap } from './node-map.tsx';

export function Overview() {
  const usage = useUsage();
  return (
    <>
      <Heading title="Overview">
        <DeployAction />
      </Heading>
      <ProblemList problems={problems.value} />
      <Totals usage={usage.value} />
      <NodeMap usage={usage.value} />
      <UsageCharts {...usage} />
    </>
  );
}

function Totals({ usage }: { usage: Usage | undefined }) {
  const ready = nodes.value.filter(({ State }) => State === 'ready');
  const lasting = services.value.filter((service) => !isJob(service) && service.Desired > 0);
  const wanted = tasks.value.filter((task) => taskHealth(task).tone !== 'idle');
  const counts = [
    ['nodes', 'Nodes ready', ready, nodes.value],
    ['services', 'Services running', lasting.filter(({ Running, Desired }) => Running >= Desired), lasting],
    [
      'tasks',
      'Tasks running',
      wanted.filter(
        ({ State, NodeID, Reason }) =>
          State === 'running' && !(Reason && byId.node.value.get(NodeID!)?.State === 'down'),
      ),
      wanted,
    ],
  ] as const;
  const measured = ready.flatMap(({ ID }) => usage?.Latest[ID] ?? []);
  const amounts = {
    used: measured.length > 0 ? sum(measured) : undefined,
    reserved: sum(ready.map(reservedOn)),
    total: sum(ready.map(({ Resources }) => Resources)),
  };
  return (
    <div class="totals">
      {counts.map(([section, title, part, all]) => (
        <a key={section} class="card" href={href(section)}>
          <small>{title}</small>
          <div>
            <strong>{formatCount(part.length)}</strong> <small>of {formatCount(all.length)}</small>
          </div>
        </a>
      ))}
      {resources.map((resource) => (
        <div key={resource.key} class="card">
          <small>{resource.title}</small>
          <Meter resource={resource} {...amounts} />
        </div>
      ))}
    </div>
  );
}
