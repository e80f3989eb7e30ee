/** Removes a node, network, secret, config, volume or user after showing the plan. */
import { useState } from 'preact/hooks';
import type { VolumeRemovalPlan } from '../../../../proto/api/volumes.ts';
import { Action } from '../actions/dialog.tsx';
import { call } from '../data/api.ts';
import { href } from '../data/route.ts';
import { Checkbox, Field, type Parent } from '../parts/elements.tsx';
import { flagIf } from './form-text.ts';
import { PlannedDialog } from './planned-dialog.tsx';

interface Props extends Parent {
  kind: 'node' | 'network' | 'secret' | 'config' | 'volume' | 'user';
  /** Without it, the name is used. A rotation would leave the id of a secret with an earlier version. */
  id?: string;
  name: string;
  /** What the command line calls the object, if its name is ambiguous. */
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
    // The object's own page would only say that it is missing.
    if (location.hash.startsWith(`${href(`${kind}s`)}/`)) location.hash = href(`${kind}s`);
    return `The ${kind} ${name} was removed.`;
  };
  return (
    <PlannedDialog<VolumeRemovalPlan>
      title={`Remove ${kind} ${name}`}
      verb="Remove"
      planPath={`${path}/remove/plan?force=${isForced}`}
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
