/** The lists of services and jobs, and the detail view of a service. */

import type { ServiceRow } from '../../../../proto/api/overview.ts';
import { addressText } from '../../../../proto/networks/port-addresses.ts';
import { portRanges } from '../../../../proto/networks/port-ranges.ts';
import type { Service } from '../../../../proto/objects/objects.ts';
import { ServiceActions } from '../actions/service-actions.tsx';
import { useApi } from '../data/api.ts';
import { byId, services, tasks } from '../data/cluster.ts';
import { isJob, mainProblem, serviceHealth, serviceReason } from '../data/health.ts';
import { problemsOf } from '../data/problems.ts';
import { href } from '../data/view-path.ts';
import { Facts, Heading, Missing, Pending, readable, Sentence, Tabs, Time } from '../parts/elements.tsx';
import { Logs } from '../parts/logs.tsx';
import { ProblemList } from '../parts/problem-list.tsx';
import { type Column, healthColumn, idOf, linkColumn, Table, timeColumn } from '../parts/table.tsx';
import { resources, UsageOf, useUsage } from '../parts/usage.tsx';
import { Failures } from './failures.tsx';
import { History, Runs } from './history.tsx';
import { RoutesOf } from './routes.tsx';
import { EndedTasks, TaskTable } from './tasks.tsx';
import { VolumesOf } from './volumes.tsx';

const tasksText = (row: ServiceRow) =>
  isJob(row) ? `${row.Completed}/${row.Desired} completed` : `${row.Running}/${row.Desired}`;
const portsText = ({ Ports }: ServiceRow) =>
  portRanges(Ports)
    .map(
      ({ address, published, target, protocol }) =>
        `${address ? `${addressText(address)}:` : ''}${published || '*'}→${target}/${protocol}`,
    )
    .join(' ');
const scheduleText = ({ Cron }: ServiceRow) => Cron && `${Cron.Schedule} (${Cron.Timezone})`;

function columnsWith(...middle: Column<ServiceRow>[]): Column<ServiceRow>[] {
  return [
    linkColumn('Name', 'services', ({ Name }) => Name),
    healthColumn(serviceHealth),
    { title: 'Tasks', value: tasksText },
    ...middle,
    { title: 'Reason', value: serviceReason },
  ];
}

export function ServiceTable({ rows }: { rows: readonly ServiceRow[] }) {
  const latest = useUsage().value?.Latest ?? {};
  const columns = columnsWith(
    { title: 'Image', value: ({ Image }) => Image.split('@', 1)[0] },
    { title: 'Ports', value: portsText },
    ...resources.map(
      ({ title, key, format }): Column<ServiceRow> => ({
        title,
        value: ({ ID }) => latest[ID]?.[key],
        show: ({ ID }) => latest[ID] && <data value={latest[ID][key]}>{format(latest[ID][key])}</data>,
      }),
    ),
  );
  return <Table noun="services" rows={rows} keyOf={idOf} columns={columns} />;
}

export function Services() {
  return (
    <>
      <Heading title="Services" />
      <ServiceTable rows={services.value.filter((service) => !isJob(service))} />
    </>
  );
}

export function Jobs() {
  const columns = columnsWith(
    { title: 'Schedule', value: scheduleText },
    timeColumn('Next run', ({ Cron }) => Cron?.NextAt),
    { title: 'Last run', value: ({ Cron }) => Cron?.LastOutcome },
  );
  return (
    <>
      <Heading title="Jobs" />
      <Table noun="jobs" rows={services.value.filter(isJob)} keyOf={idOf} columns={columns} />
    </>
  );
}

export function ServiceView({ name }: { name: string }) {
  const service = services.value.find(({ Name }) => Name === name);
  if (!service) return <Missing what={`service ${name}`} />;
  const { ID, Stack, Cron, Update, Reason } = service;
  const health = serviceHealth(service);
  const isUpdating = Update && !Update.State.endsWith('completed');
  return (
    <>
      <Heading title={name} health={health}>
        <ServiceActions service={service} />
      </Heading>
      <ProblemList problems={problemsOf(ID).filter(({ IsPlanned }) => !(IsPlanned && Reason))} />
      {Reason && (isUpdating || !mainProblem(ID)) && (
        <div class={`note column ${health.tone}`}>
          {isUpdating && (
            <progress
              aria-label={`${Update.Done} of ${service.Desired} tasks are up to date`}
              value={Update.Done}
              max={service.Desired}
            />
          )}
          <Sentence text={Reason} />
        </div>
      )}
      <Facts
        of={{
          Tasks: `${tasksText(service)}${service.Mode.startsWith('Global') ? ', global' : ''}`,
          Image: service.Image,
          Stack: Stack && <a href={href('stacks', Stack)}>{Stack}</a>,
          Ports: portsText(service),
          Networks: service.Networks.map((id) => byId.network.value.get(id)?.Name ?? id).join(', '),
          Schedule: scheduleText(service),
          'Next run': Cron?.NextAt && <Time at={Cron.NextAt} />,
          Autoscaling: readable(service.Autoscale ?? ''),
          'Last update': !isUpdating && readable(Update?.Message ?? ''),
        }}
      />
      {service.Routes && <RoutesOf rows={service.Routes} />}
      <Tabs
        of={{
          Runs: Cron && <Runs {...service} />,
          Tasks: (
            <>
              <TaskTable rows={tasks.value.filter(({ ServiceID }) => ServiceID === ID)} />
              <VolumesOf service={[ID]} />
              <UsageOf selection={{ service: ID }} />
            </>
          ),
          Failures: <Failures serviceId={ID} />,
          'Ended tasks': <EndedTasks serviceId={ID} />,
          Logs: <Logs path={`/services/${ID}`} name={name} taskCount={service.Desired} />,
          History: <History kind="service" name={name} version={service.Version} />,
          Spec: <Spec {...service} />,
        }}
      />
    </>
  );
}

function Spec({ ID, Version }: ServiceRow) {
  const { value, error } = useApi<Service>(`/services/${ID}`, Version);
  return value ? (
    <pre class="card">{JSON.stringify(value.Spec, undefined, 2)}</pre>
  ) : (
    <Pending error={error} />
  );
}
