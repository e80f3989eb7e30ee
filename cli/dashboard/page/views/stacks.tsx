/** The stack list and the detail view of a stack. */

import type { ServiceRow } from '../../../../proto/api/overview.ts';
import { RemoveAction } from '../actions/planned-change.tsx';
import { DeployAction } from '../actions/stack-deploy.tsx';
import { stacks, tasks } from '../data/cluster.ts';
import { isJob, notRunning, serviceHealth, serviceReason, worst } from '../data/health.ts';
import { problemsOf } from '../data/problems.ts';
import { Heading, Missing, Tabs } from '../parts/elements.tsx';
import { ProblemList } from '../parts/problem-list.tsx';
import { healthColumn, linkColumn, Table } from '../parts/table.tsx';
import { UsageOf } from '../parts/usage.tsx';
import { DeploymentNotes, useProgress } from './deployment.tsx';
import { History } from './history.tsx';
import { ServiceTable } from './services.tsx';
import { TaskTable } from './tasks.tsx';

function stackHealth(services: readonly ServiceRow[]) {
  const health = worst(services.map(serviceHealth))!;
  const runs = services.some(({ Running }) => Running > 0);
  if (runs && health.tone === 'good') return { ...health, word: 'running' };
  return runs && health === notRunning ? { ...health, word: 'degraded' } : health;
}

/** Explains a stack's state with the reason of its least healthy service, among the services that have a reason. */
function stackReason(services: readonly ServiceRow[]) {
  const explained = services.filter(serviceReason);
  const word = worst(explained.map(serviceHealth))?.word;
  const service = explained.find((one) => serviceHealth(one).word === word);
  return service && `${service.Name}: ${serviceReason(service)}`;
}

export function Stacks() {
  const total = (services: ServiceRow[], key: 'Running' | 'Desired') =>
    services.reduce((sum, one) => sum + (isJob(one) ? 0 : one[key]), 0);
  return (
    <>
      <Heading title="Stacks">
        <DeployAction />
      </Heading>
      <Table<[string, ServiceRow[]]>
        noun="stacks"
        rows={[...stacks.value]}
        keyOf={([name]) => name}
        columns={[
          linkColumn('Name', 'stacks', ([name]) => name),
          healthColumn(([, services]) => stackHealth(services)),
          { title: 'Services', value: ([, services]) => services.length },
          {
            title: 'Tasks',
            value: ([, services]) => `${total(services, 'Running')}/${total(services, 'Desired')}`,
          },
          {
            title: 'Reason',
            value: ([, services]) => stackReason(services),
          },
        ]}
      />
    </>
  );
}

export function StackView({ name }: { name: string }) {
  const services = stacks.value.get(name);
  const progress = useProgress(name);
  if (!services) return <Missing what={`stack ${name}`} />;
  const ids = new Set(services.map(({ ID }) => ID));
  return (
    <>
      <Heading title={name} health={stackHealth(services)}>
        <RemoveAction kind="stack" name={name} />
        <DeployAction stack={name} />
      </Heading>
      <DeploymentNotes stack={name} progress={progress} />
      <ProblemList problems={[...ids].flatMap(problemsOf)} />
      <Tabs
        of={{
          Services: (
            <>
              <ServiceTable rows={services} />
              <UsageOf selection={{ stack: name }} />
            </>
          ),
          Tasks: <TaskTable rows={tasks.value.filter(({ ServiceID }) => ids.has(ServiceID))} />,
          History: (
            <History
              kind="stack"
              name={name}
              version={`${Math.max(...services.map(({ Version }) => Version))} ${progress?.Deployment?.Outcome.State}`}
            />
          ),
        }}
      />
    </>
  );
}
