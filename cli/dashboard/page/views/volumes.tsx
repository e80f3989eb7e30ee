/** The volumes of the cluster, of a node or of a service. */
import { useEffect, useState } from 'preact/hooks';
import { type ListedVolume, stateText, userName } from '../../../../proto/api/volumes.ts';
import { call, useApi } from '../data/api.ts';
import { byId } from '../data/cluster.ts';
import { volumeHealth } from '../data/health.ts';
import { href } from '../data/route.ts';
import { formatBytes, naturalOrder } from '../data/text.ts';
import { Heading, Problem } from '../parts/elements.tsx';
import { type Column, healthColumn, Table, timeColumn } from '../parts/table.tsx';

type Filters = { node?: [string]; service?: [string] };

function useVolumes(filters: Filters) {
  const path = `/swarm/volumes?filters=${encodeURIComponent(JSON.stringify(filters))}`;
  const { value, error } = useApi<ListedVolume[]>(path);
  const [sizes, setSizes] = useState(new Map<string, number | undefined>());
  const names = value?.map(({ Name }) => Name).join();
  // Nodes read every directory of a volume to measure it, so sizes are not refreshed with the list.
  useEffect(() => {
    if (!names) return;
    call<ListedVolume[]>('GET', `${path}&size=true`).then(
      (measured) => setSizes(new Map(measured.map(({ Name, Size }) => [Name, Size]))),
      () => {},
    );
  }, [path, names]);
  const rows = value?.map((volume) => ({ ...volume, Size: sizes.get(volume.Name) }));
  return { rows: rows?.sort((a, b) => naturalOrder(a.Name, b.Name)), error };
}

type Row = Omit<ListedVolume, 'Size'> & { Size: number | undefined };

const columns: Column<Row>[] = [
  { title: 'Volume', value: ({ Name }) => Name },
  healthColumn(({ State }) => volumeHealth(State)),
  {
    title: 'Node',
    value: ({ Node }) => Node,
    show: ({ Node, NodeID }) =>
      byId.node.value.has(NodeID) ? <a href={href('nodes', NodeID)}>{Node}</a> : Node,
  },
  { title: 'Size', value: ({ Size }) => Size, show: ({ Size }) => Size !== undefined && formatBytes(Size) },
  {
    title: 'Services',
    value: ({ Users }) => Users.map(userName).join(' '),
    show: ({ Users }) => (
      <span class="links">
        {Users.map((user) => (
          <a key={user.ServiceID} href={href('services', user.Service)}>
            {userName(user)}
          </a>
        ))}
      </span>
    ),
  },
  timeColumn('Last backup', ({ Backup }) => Backup?.LastSuccess?.At),
  { title: 'Reason', value: (row) => (row.State === 'busy' ? stateText(row) : row.Problem?.Message) },
];

export function Volumes() {
  const { rows, error } = useVolumes({});
  return (
    <>
      <Heading title="Volumes" />
      <Problem text={error} />
      {rows && <Table noun="volumes" rows={rows} keyOf={({ Name }) => Name} columns={columns} />}
    </>
  );
}

/** Shows nothing without volumes, or with a daemon that does not record them. */
export function VolumesOf(filters: Filters) {
  const { rows = [] } = useVolumes(filters);
  if (rows.length === 0) return null;
  return <Table noun="volumes" rows={rows} keyOf={({ Name }) => Name} columns={columns} hasFilter={false} />;
}
