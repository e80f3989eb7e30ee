/** Shows a volume's state, the progress of its operation, its copies and its snapshots. */

import { useEffect, useState } from 'preact/hooks';
import type { ListedSnapshot } from '../../../../proto/api/backups.ts';
import { copiesText, type InspectedVolume, userName } from '../../../../proto/api/volumes.ts';
import { shortId } from '../../../../proto/backup/snapshot-tags.ts';
import { includesStack } from '../../../../proto/objects/stack-patterns.ts';
import type { VolumeOperation } from '../../../../proto/objects/volume.ts';
import { isSlotPin } from '../../../../proto/options/volume-mounts.ts';
import { isShoalError } from '../../../../proto/runtime/errors.ts';
import { Action } from '../actions/dialog.tsx';
import { call, open, parseResponse, repeat } from '../data/api.ts';
import { byId, mayDeploy, user } from '../data/cluster.ts';
import { volumeHealth } from '../data/health.ts';
import { useLoaded } from '../data/loading.ts';
import { problems } from '../data/problems.ts';
import { formatBytes } from '../data/text.ts';
import { href } from '../data/view-path.ts';
import { Facts, Heading, Pending, Problem, Sentence, Time } from '../parts/elements.tsx';
import { AdviceList, ProblemList } from '../parts/problem-list.tsx';
import { idOf, Table, timeColumn } from '../parts/table.tsx';
import { actionColumn } from './forms.tsx';
import { Remove } from './removal.tsx';
import { BackUpVolume, CancelOperation, MoveVolume, RestoreVolume, volumePath } from './volume-dialogs.tsx';

/** Fetches the volume every second to show progress. Sizes are not requested, so no node is queried. */
function useVolume(name: string) {
  const [state, setState] = useState<{ volume?: InspectedVolume; isMissing?: boolean; error?: string }>({});
  useEffect(() => {
    const read = async (signal: AbortSignal) => {
      try {
        setState({ volume: parseResponse(await (await open(volumePath(name), { signal })).text()) });
      } catch (error) {
        if (!isShoalError(error, 'not-found')) throw error;
        setState({ isMissing: true });
      }
    };
    return repeat(1_000, read, (error) => setState((last) => ({ ...last, error })));
  }, [name]);
  return state;
}

export function VolumeView({ name }: { name: string }) {
  const { volume, isMissing, error } = useVolume(name);
  const stacks = user.value?.Stacks ?? [];
  // A grant lets a user see the volume of another stack, but not change it.
  const mayChange = mayDeploy.value && (!volume?.ID || includesStack(stacks, volume.Stack));
  return (
    <>
      {volume ? <Details volume={volume} mayChange={mayChange} /> : <Heading title={name} />}
      {volume || isMissing ? <Problem text={error} /> : <Pending error={error} />}
      {isMissing && <p>The cluster has no volume {name}. It may have been removed.</p>}
      {mayChange && (volume || isMissing) && !isSlotPin(name) && (
        <Snapshots name={name} version={volume?.Backup?.LastSuccess?.Snapshot} />
      )}
    </>
  );
}

export function NodeLink({ Node, NodeID }: { Node: string; NodeID: string }) {
  return byId.node.value.has(NodeID) ? <a href={href('nodes', NodeID)}>{Node}</a> : Node;
}

export function UserLinks({ Users }: Pick<InspectedVolume, 'Users'>) {
  return (
    <span class="links">
      {Users.map((one) => (
        <a key={userName(one)} href={href('services', one.Service)}>
          {userName(one)}
        </a>
      ))}
    </span>
  );
}

function Details({ volume, mayChange }: { volume: InspectedVolume; mayChange: boolean }) {
  const { ID, Name, State, Operation, Outcome, Backup, Problem: problem } = volume;
  const size = useLoaded([ID, volume.Generation, Outcome?.ID], () =>
    call<InspectedVolume>('GET', `${volumePath(Name)}?size=true`),
  ).value?.Size;
  const lastBackup = Backup?.LastSuccess ? <Time at={Backup.LastSuccess.At} /> : 'never';
  const listed = problems.value.filter((one) => one.Object.Type === 'volume' && one.Object.Name === Name);
  const sizeText = size !== undefined && formatBytes(size);
  const copies = [
    ...volume.Copies.filter(({ Status }) => Status !== 'current' && Status !== 'secondary').map(
      ({ Node, Status }) => `on ${Node} (${Status})`,
    ),
    ...volume.OldCopies.map((copy) => `${copy.Name} on ${copy.Node}`),
  ];
  return (
    <>
      <Heading title={Name} health={State === 'unrecorded' ? undefined : volumeHealth({ ...volume, State })}>
        {mayChange && ID && !Operation && (
          <>
            <Action label="Move" opens={() => <MoveVolume volume={volume} />} />
            {!isSlotPin(Name) && (
              <Action label="Back up now" opens={() => <BackUpVolume volume={volume} />} />
            )}
          </>
        )}
        {mayChange && ID && (
          <Remove
            kind="volume"
            id={ID}
            name={Name}
            force={!isSlotPin(Name) && 'Forget the volume, although its node can’t delete the data'}
          >
            <Facts of={{ Size: sizeText, 'Last backup': lastBackup }} />
          </Remove>
        )}
      </Heading>
      <ProblemList problems={listed} />
      {problem && !listed.some(({ Kind }) => Kind === 'volume') && (
        <>
          <Problem text={problem.Message} />
          <AdviceList of={problem} />
        </>
      )}
      {Operation && <Progress name={Name} operation={Operation} mayChange={mayChange} />}
      {!Operation && Outcome && (
        <p class={`note ${Outcome.Error ? 'bad' : 'good'}`} role="status">
          The {Outcome.Kind} {Outcome.Error ? 'failed' : 'succeeded'} (<Time at={Outcome.EndedAt} />)
          <Sentence text={Outcome.Error ? `: ${Outcome.Error}` : '.'} />
        </p>
      )}
      <Facts
        of={{
          Node: volume.Node && <NodeLink {...volume} />,
          Copies: copiesText(volume),
          Size: sizeText,
          Services: volume.Users.length > 0 ? <UserLinks {...volume} /> : 'none',
          'Mounted with': volume.PlacedWith.join(', '),
          'Last backup': lastBackup,
          'Next backup': Backup?.Schedule && <Time at={Backup.Schedule.DueAt} />,
          'Other copies': copies.join('\n'),
        }}
      />
    </>
  );
}

function Progress({
  name,
  operation,
  mayChange,
}: {
  name: string;
  operation: VolumeOperation;
  mayChange: boolean;
}) {
  const { Kind, Description, IsCancelled, IsCommitted, StartedAt } = operation;
  const { Text = '', Bytes, TotalBytes } = operation.Progress ?? {};
  const done = Bytes === undefined ? undefined : Math.min(Bytes, TotalBytes || Bytes);
  return (
    <section class="card column" aria-label="Progress">
      <div class="toolbar">
        <h2>
          The volume is {Description}{' '}
          <small>
            started <Time at={StartedAt} />
          </small>
        </h2>
        {mayChange && !IsCancelled && !IsCommitted && Kind !== 'remove' && (
          <Action
            label={`Cancel the ${Kind}`}
            opens={() => <CancelOperation name={name} operation={operation} />}
          />
        )}
      </div>
      <progress
        aria-label={Kind}
        {...(TotalBytes && done !== undefined ? { value: done, max: TotalBytes } : {})}
        key={!TotalBytes}
      />
      <p>
        {IsCancelled ? 'cancelling' : Text}
        {done !== undefined && `: ${formatBytes(done)}${TotalBytes ? ` of ${formatBytes(TotalBytes)}` : ''}`}
      </p>
    </section>
  );
}

/** Listing snapshots runs restic on a node, so the list is reloaded only after a backup. */
function Snapshots({ name, version }: { name: string; version: string | undefined }) {
  const { value, error } = useLoaded([version], () =>
    call<ListedSnapshot[]>('GET', `${volumePath(name)}/snapshots`),
  );
  return (
    <>
      <h2>Snapshots</h2>
      {value ? (
        <Table<ListedSnapshot>
          noun="snapshots"
          rows={value.toReversed()}
          keyOf={idOf}
          hasFilter={false}
          columns={[
            { title: 'Snapshot', value: ({ ID }) => shortId(ID) },
            timeColumn('Made', ({ Time }) => Time),
            { title: 'Size', value: ({ Size }) => Size, show: ({ Size }) => formatBytes(Size) },
            { title: 'Mode', value: ({ Mode }) => Mode },
            { title: 'Node', value: ({ Node }) => Node },
            { title: 'Saved with', value: ({ Together }) => Together.join(', ') },
            ...actionColumn<ListedSnapshot>((snapshot) => (
              <Action label="Restore" opens={() => <RestoreVolume name={name} snapshot={snapshot} />} />
            )),
          ]}
        />
      ) : (
        <p class="card empty">{error ? `No snapshots can be listed: ${error}` : 'Loading…'}</p>
      )}
    </>
  );
}
