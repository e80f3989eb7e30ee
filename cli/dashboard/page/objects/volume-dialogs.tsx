/** Starts and cancels the move, backup and restore of a volume. The volume's page shows their progress. */
import { useState } from 'preact/hooks';
import type { ListedSnapshot, RestoreVolumeResponse } from '../../../../proto/api/backups.ts';
import type { ActionPlan } from '../../../../proto/api/services.ts';
import type { InspectedVolume, MovePlan } from '../../../../proto/api/volumes.ts';
import { shortId } from '../../../../proto/backup/snapshot-tags.ts';
import type { VolumeOperation } from '../../../../proto/objects/volume.ts';
import type { StartedOperation } from '../../../../proto/volumes/operations.ts';
import { Dialog } from '../actions/dialog.tsx';
import { nodeReference } from '../actions/node-actions.tsx';
import { PlannedDialog } from '../actions/planned-dialog.tsx';
import { call } from '../data/api.ts';
import { byId, nodes } from '../data/cluster.ts';
import { formatBytes } from '../data/text.ts';
import { href } from '../data/view-path.ts';
import { Checkbox, Field, Sentence, Time } from '../parts/elements.tsx';
import { flagIf } from './form-text.ts';
import { Choice } from './forms.tsx';

export function volumePath(name: string): string {
  return `/swarm/volumes/${encodeURIComponent(name)}`;
}

function referenceOf(nodeId = ''): string {
  const node = byId.node.value.get(nodeId);
  return node ? nodeReference(node) : 'NODE';
}

export function MoveVolume({ volume: { ID, Name, Copies } }: { volume: InspectedVolume }) {
  const [Node, setNode] = useState('');
  const [Force, setForce] = useState(false);
  const run = async ({ Version, NodeID }: MovePlan) => {
    const path = `${volumePath(ID)}/move?planVersion=${Version}`;
    const started = await call<StartedOperation>('POST', path, { Node: NodeID, Force });
    return `Moving ${started.Volumes.join(', ')} to ${started.Node}.`;
  };
  const targets = (plan?: MovePlan) => (
    <>
      <fieldset class="targets">
        <legend>To node</legend>
        {plan?.Targets.map((target) => (
          <label key={target.ID} class="checkbox">
            <input
              type="radio"
              name="target"
              disabled={target.Refusal !== undefined}
              checked={target.ID === (Node || plan.NodeID)}
              onChange={() => setNode(target.ID)}
            />
            <b>{target.Name}</b>{' '}
            <small>
              <Sentence text={target.Refusal} />
            </small>
          </label>
        ))}
      </fieldset>
      {Copies.some(({ Status }) => Status !== 'current') && (
        <Checkbox
          label="Replace other data of this name on the node (--force)"
          value={Force}
          onInput={setForce}
        />
      )}
    </>
  );
  return (
    <PlannedDialog<MovePlan>
      title={`Move ${Name}`}
      verb="Move"
      makePlan={() => call('POST', `${volumePath(ID)}/move/plan`, { Node, Force })}
      inputs={{ Node, Force }}
      command={(plan) => ['volume', 'move', ...flagIf(Force, '--force'), Name, referenceOf(plan?.NodeID)]}
      run={run}
      above={targets}
    />
  );
}

export function BackUpVolume({ volume: { ID, Name, PlacedWith } }: { volume: InspectedVolume }) {
  const run = async () => {
    const { Volumes } = await call<StartedOperation>('POST', `${volumePath(ID)}/backup`);
    return `Backing up ${Volumes.join(', ')}.`;
  };
  return (
    <Dialog title={`Back up ${Name}`} verb="Back up" command={['volume', 'backup', Name]} run={run}>
      <p>
        Makes a snapshot in the cluster’s backup target
        {PlacedWith.length > 0 && `, together with ${PlacedWith.join(', ')}`}. Tasks that write to the volume
        are paused briefly, and old snapshots are thinned out, unless the service’s backup labels say
        otherwise.
      </p>
    </Dialog>
  );
}

export function CancelOperation({ name, operation }: { name: string; operation: VolumeOperation }) {
  const run = async () => {
    const { Operation } = await call<InspectedVolume>('GET', volumePath(name));
    if (Operation?.ID !== operation.ID) throw new Error(`The ${operation.Kind} has already ended.`);
    await call('POST', `${volumePath(name)}/cancel`);
    return `Cancelling the ${operation.Kind} of ${name}.`;
  };
  return (
    <Dialog
      title={`Cancel the ${operation.Kind} of ${name}`}
      verb={`Stop the ${operation.Kind}`}
      command={['volume', 'cancel', name]}
      run={run}
    >
      <p>The volume keeps its data and its node. Tasks that were stopped start again.</p>
    </Dialog>
  );
}

export function RestoreVolume({ name, snapshot }: { name: string; snapshot: ListedSnapshot }) {
  const [Node, setNode] = useState('');
  const [typedName, setTypedName] = useState(snapshot.Mode === 'dump' ? `${name}_dump` : '');
  const [Alone, setAlone] = useState(false);
  const As = typedName.trim() === name ? '' : typedName.trim();
  // Set Force only when restoring under the same name, where the plan says which data is replaced. A mistyped name must not overwrite another volume.
  const body = { Snapshot: snapshot.ID, Node, As, Alone, Force: As === '' };
  const run = async ({ Version }: ActionPlan) => {
    const path = `${volumePath(name)}/restore?planVersion=${Version}`;
    const started = await call<RestoreVolumeResponse>('POST', path, body);
    location.hash = href('volumes', As || name);
    return `Restoring ${started.Volumes.join(', ')} on ${started.Node}.`;
  };
  const flags = [
    ...(As ? ['--as', As] : ['--force']),
    ...flagIf(Node !== '', '--node', referenceOf(Node)),
    ...flagIf(Alone, '--alone'),
  ];
  const choices = nodes.value
    .filter(({ State }) => State === 'ready')
    .map(({ ID, Name }) => [ID, Name] as const);
  const fields = () => (
    <>
      <p>
        Snapshot {shortId(snapshot.ID)} was made <Time at={snapshot.Time} /> and has{' '}
        {formatBytes(snapshot.Size)}.
      </p>
      <div class="fields">
        <Field
          label="As a new volume"
          hint={`no, replace ${name}`}
          value={typedName}
          onInput={setTypedName}
        />
        <Choice label="On node" value={Node} onInput={setNode} of={[['', 'the volume’s node'], ...choices]} />
      </div>
      {snapshot.Together.length > 0 && !As && (
        <Checkbox label={`Without ${snapshot.Together.join(', ')}`} value={Alone} onInput={setAlone} />
      )}
    </>
  );
  return (
    <PlannedDialog
      title={`Restore ${name}`}
      verb="Restore"
      makePlan={() => call<ActionPlan>('POST', `${volumePath(name)}/restore/plan`, body)}
      inputs={body}
      command={() => ['volume', 'restore', ...flags, name, shortId(snapshot.ID)]}
      run={run}
      above={fields}
    />
  );
}

/** Finds snapshots by volume name. Backups outlive their volume, and removed volumes are not listed. */
export function FindSnapshots() {
  const [name, setName] = useState('');
  const run = async () => {
    location.hash = href('volumes', name.trim());
    return '';
  };
  return (
    <Dialog
      title="Find the snapshots of a removed volume"
      verb="Find"
      command={['volume', 'snapshots', name.trim() || 'NAME']}
      run={run}
    >
      <Field label="Volume name" value={name} onInput={setName} />
    </Dialog>
  );
}
