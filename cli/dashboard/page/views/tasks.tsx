/** The task lists and the detail view of a task. */

import type { TaskRow } from '../../../../proto/api/overview.ts';
import type { ServiceWhy, TaskWhy } from '../../../../proto/api/services.ts';
import { isTerminal, type TaskState } from '../../../../proto/objects/task-state.ts';
import { Terminal } from '../actions/terminal.tsx';
import { useApi } from '../data/api.ts';
import { byId, mayDeploy, nodeName, services, taskName, tasks } from '../data/cluster.ts';
import { stateHealth, taskHealth } from '../data/health.ts';
import { href } from '../data/view-path.ts';
import { Facts, Heading, Pending, Problem, Sentence, Tabs } from '../parts/elements.tsx';
import { Logs } from '../parts/logs.tsx';
import { type Column, healthColumn, idOf, linkColumn, Table, timeColumn } from '../parts/table.tsx';

/** The subset of the response of GET /tasks/ID that is used here. */
interface InspectedTask {
  readonly Spec: { ContainerSpec?: { Image: string } };
  readonly NetworksAttachments?: { Network: { Spec: { Name: string } }; Addresses?: string[] }[];
}

const columns: Column<TaskRow>[] = [
  linkColumn('Task', 'tasks', taskName, idOf),
  healthColumn(taskHealth),
  linkColumn(
    'Node',
    'nodes',
    ({ NodeID }) => nodeName(NodeID),
    ({ NodeID }) => NodeID ?? '',
  ),
  timeColumn('Since', ({ Since }) => Since),
  { title: 'Reason', value: ({ Reason }) => Reason },
  {
    title: 'Open',
    value: () => '',
    show: ({ ID, State }) => (
      <span class="links">
        <a href={href('tasks', ID, 'logs')}>Logs</a>
        {mayDeploy.value && State === 'running' && <a href={href('tasks', ID, 'terminal')}>Terminal</a>}
      </span>
    ),
  },
];

export function TaskTable({ rows }: { rows: readonly TaskRow[] }) {
  const ranks = new Map(services.value.map(({ ID }, rank) => [ID, rank]));
  const rankOf = ({ ServiceID }: TaskRow) => ranks.get(ServiceID) ?? ranks.size;
  const sorted = rows.toSorted((a, b) => rankOf(a) - rankOf(b) || (a.Slot ?? 0) - (b.Slot ?? 0));
  return <Table noun="tasks" rows={sorted} keyOf={idOf} columns={columns} />;
}

export function Tasks() {
  return (
    <>
      <Heading title="Tasks" />
      <TaskTable rows={tasks.value} />
    </>
  );
}

export function EndedTasks({ serviceId }: { serviceId: string }) {
  const { value, error } = useApi<ServiceWhy>(`/services/${serviceId}/why`);
  if (!value) return <Pending error={error} />;
  return (
    <Table<TaskWhy>
      noun="ended tasks"
      rows={value.Tasks.filter(({ State }) => isTerminal(State as TaskState)).reverse()}
      keyOf={idOf}
      columns={[
        linkColumn('Task', 'tasks', ({ Name }) => Name, idOf),
        healthColumn(({ State }) => stateHealth(State)),
        { title: 'Node', value: ({ Node }) => Node },
        timeColumn('Ended', ({ Timeline }) => Timeline.at(-1)?.At),
        { title: 'Reason', value: ({ Reason }) => Reason },
        { title: 'Open', value: () => '', show: ({ ID }) => <a href={href('tasks', ID, 'logs')}>Logs</a> },
      ]}
    />
  );
}

export function TaskView({ name: id }: { name: string }) {
  const path = `/tasks/${encodeURIComponent(id)}`;
  const row = byId.task.value.get(id);
  const { value: task, error } = useApi<TaskWhy>(`${path}/why`, row);
  const { Spec, NetworksAttachments = [] } = useApi<InspectedTask>(path, row).value ?? {};
  if (!task) return <Pending error={error} />;
  const service = task.Name.split('.', 1)[0]!;
  const steps = task.Timeline.map((step, key) => ({ ...step, key }));
  const timeline = (
    <Table<(typeof steps)[number]>
      noun="steps"
      rows={steps}
      keyOf={({ key }) => key}
      hasFilter={false}
      columns={[
        timeColumn('Time', ({ At }) => At),
        healthColumn(({ State }) => stateHealth(State)),
        { title: 'Desired', value: ({ DesiredState }) => DesiredState },
        { title: 'Message', value: ({ Text }) => Text },
      ]}
    />
  );
  return (
    <>
      <Heading title={task.Name} health={row ? taskHealth(row) : stateHealth(task.State)} />
      <Problem text={error} />
      {task.Reason && (
        <p class="note busy">
          <Sentence text={task.Reason} />
        </p>
      )}
      <Facts
        of={{
          Service: <a href={href('services', service)}>{service}</a>,
          Node: task.Node,
          Image: Spec?.ContainerSpec?.Image,
          Addresses: NetworksAttachments.flatMap(({ Network, Addresses = [] }) =>
            Addresses.map((address) => `${address.split('/', 1)[0]} (${Network.Spec.Name})`),
          ).join('\n'),
          'Desired state': task.DesiredState,
          ID: task.ID,
        }}
      />
      <Tabs
        of={{
          Timeline: timeline,
          Logs: <Logs path={path} name={task.ID} taskCount={1} />,
          Terminal: mayDeploy.value && <Terminal taskId={task.ID} />,
        }}
      />
    </>
  );
}
