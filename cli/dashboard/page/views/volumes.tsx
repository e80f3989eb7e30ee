/** The volumes of the cluster, of a node or of a service. */
import { useEffect, useState } from 'preact/hooks';
import { copiesText, type ListedVolume, stateText, userName } from '../../../../proto/api/volumes.ts';
import { isSlotPin } from '../../../../proto/options/volume-mounts.ts';
import { Action } from '../actions/dialog.tsx';
import { call, useApi } from '../data/api.ts';
import { volumeHealth } from '../data/health.ts';
import { formatBytes, naturalOrder } from '../data/text.ts';
import { FindSnapshots } from '../objects/volume-dialogs.tsx';
import { NodeLink, UserLinks } from '../objects/volume-view.tsx';
import { Heading, Pending, Problem, Time } from '../parts/elements.tsx';
import { type Column, healthColumn, linkColumn, Table } from '../parts/table.tsx';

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
  linkColumn('Volume', 'volumes', ({ Name }) => Name),
  healthColumn<Row>(volumeHealth),
  { title: 'Node', value: ({ Node }) => Node, show: (row) => row.Node && <NodeLink {...row} /> },
  {
    title: 'Copies',
    value: (row) => copiesText(row) || (row.State === 'ready' && !isSlotPin(row.Name) ? 'one' : ''),
  },
  { title: 'Size', value: ({ Size }) => Size, show: ({ Size }) => Size !== undefined && formatBytes(Size) },
  {
    title: 'Services',
    value: ({ Users }) => Users.map(userName).join(' '),
    show: ({ Users }) => <UserLinks Users={Users} />,
  },
  {
    title: 'Last backup',
    value: ({ Backup }) => Backup?.LastSuccess?.At,
    show: ({ Backup }) => (Backup?.LastSuccess ? <Time at={Backup.LastSuccess.At} /> : 'never'),
  },
  { title: 'Reason', value: (row) => (row.State === 'busy' ? stateText(row) : row.Problem?.Message) },
];

export function Volumes() {
  const { rows, error } = useVolumes({});
  return (
    <>
      <Heading title="Volumes">
        <Action label="Restore a removed volume" opens={() => <FindSnapshots />} />
      </Heading>
      {rows ? <Problem text={error} /> : <Pending error={error} />}
      {rows && <Table noun="volumes" rows={rows} keyOf={({ Name }) => Name} columns={columns} />}
    </>
  );
}

export function VolumesOf(filters: Filters) {
  const { rows = [] } = useVolumes(filters);
  if (rows.length === 0) return null;
  return <Table noun="volumes" rows={rows} keyOf={({ Name }) => Name} columns={columns} hasFilter={false} />;
}
