/** Removes a node, network, secret, config, volume or user after showing the plan. */
import { useState } from 'preact/hooks';
import type { VolumeRemovalPlan } from '../../../../proto/api/volumes.ts';
import { Action } from '../actions/dialog.tsx';
import { PlannedDialog } from '../actions/planned-dialog.tsx';
import { call } from '../data/api.ts';
import { href } from '../data/view-path.ts';
import { Checkbox, Field, type Parent } from '../parts/elements.tsx';
import { flagIf } from './form-text.ts';

interface Props extends Parent {
  kind: 'node' | 'network' | 'secret' | 'config' | 'volume' | 'user';
  /** The object's id. If absent, the name is used. Secrets are removed by name, because after a rotation their id refers to an old version. */
  id?: string;
  name: string;
  /** How the command line refers to the object when its name is ambiguous. */
  reference?: string;
  /** The label of a checkbox for --force. */
  force?: string | false;
  onRemoved?: () => void;
}

export function Remove(props: Props) {
  return <Action label="Remove" opens={() => <Removal {...props} />} />;
}

function Removal({ kind, name, id = name, reference = name, force, onRemoved, children }: Props) {
  const [isForced, setForced] = useState(false);
  const [typed, setTyped] = useState('');
  const path = `${kind === 'volume' ? '/swarm' : ''}/${kind}s/${encodeURIComponent(id)}`;
  const run = async ({ Version, DeletesData }: VolumeRemovalPlan) => {
    if (DeletesData && typed.trim() !== name) throw new Error(`Type ${name} to delete its data.`);
    await call('DELETE', `${path}?force=${isForced}&planVersion=${Version}`);
    onRemoved?.();
    // Leave the removed object's page, which would only say that the object is missing.
    if (location.hash.startsWith(`${href(`${kind}s`)}/`)) location.hash = href(`${kind}s`);
    return `The ${kind} ${name} was removed.`;
  };
  return (
    <PlannedDialog<VolumeRemovalPlan>
      title={`Remove ${kind} ${name}`}
      verb="Remove"
      makePlan={() => call('POST', `${path}/remove/plan?force=${isForced}`)}
      inputs={isForced}
      command={() => [kind, 'rm', ...flagIf(isForced, '--force'), reference]}
      run={run}
      above={(plan) => (
        <>
          {children}
          {force && (isForced || (plan && !plan.DeletesData)) && (
            <Checkbox label={force} value={isForced} onInput={setForced} />
          )}
        </>
      )}
      below={({ DeletesData }) =>
        DeletesData && <Field label={`Type ${name} to delete its data`} value={typed} onInput={setTyped} />
      }
    />
  );
}
