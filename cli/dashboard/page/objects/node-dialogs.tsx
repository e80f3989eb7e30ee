/** Dialogs for admins: edit a node's labels, remove a node, and show the command that adds a node. */

import { useRef, useState } from 'preact/hooks';
import type { NodeRow } from '../../../../proto/api/overview.ts';
import type { ClusterNode } from '../../../../proto/objects/objects.ts';
import { shoalLine } from '../../../../proto/syntax/recommended-commands.ts';
import { Action, Dialog, InfoDialog } from '../actions/dialog.tsx';
import { nodeReference } from '../actions/node-actions.tsx';
import { changeSpec } from '../actions/spec-change.ts';
import { call, withCommands } from '../data/api.ts';
import { isAdmin } from '../data/cluster.ts';
import { labelsText } from '../data/text.ts';
import { Button, TextArea } from '../parts/elements.tsx';
import { checkLabels, labelEdits, mergeLabels } from './form-text.ts';
import { Choice } from './forms.tsx';
import { Remove } from './removal.tsx';

export function NodeButtons({ node }: { node: NodeRow }) {
  if (!isAdmin.value) return null;
  const reference = nodeReference(node);
  const isWorker = node.Role === 'worker';
  return (
    <>
      <Action label="Edit labels" opens={() => <EditLabels node={node} />} />
      <Remove
        kind="node"
        id={node.ID}
        name={node.Name}
        reference={reference}
        force={isWorker && node.State === 'ready' && 'Remove the node although it is running'}
      >
        {!isWorker && (
          <p>
            First make this manager a worker:{' '}
            <code>{withCommands(shoalLine(['node', 'demote', reference]))}</code>
          </p>
        )}
      </Remove>
    </>
  );
}

/** Only the labels that the user has edited are written, so other changes to the node are kept. */
function EditLabels({ node }: { node: NodeRow }) {
  const [text, setText] = useState(labelsText(node.Labels));
  const seen = useRef(node.Labels);
  const edits = labelEdits(labelsText(node.Labels), text);
  const run = async () => {
    if (edits.size === 0) return 'No label was changed.';
    checkLabels(edits);
    await changeSpec<ClusterNode>(`/nodes/${node.ID}`, (spec) => {
      const { labels, conflicts } = mergeLabels(seen.current, spec.Labels, edits);
      if (conflicts.length > 0) {
        seen.current = spec.Labels;
        throw new Error(
          `Nothing was saved, because someone else has ${conflicts.join(' and ')} meanwhile. Save again to overwrite their changes.`,
        );
      }
      spec.Labels = labels;
    });
    return `The labels of ${node.Name} were saved.`;
  };
  const flags = [...edits].flatMap(([key, value]) =>
    value === undefined ? ['--label-rm', key] : ['--label-add', `${key}=${value}`],
  );
  return (
    <Dialog
      title={`Labels of ${node.Name}`}
      verb="Save"
      command={['node', 'update', ...flags, nodeReference(node)]}
      run={run}
    >
      <TextArea label="KEY=VALUE on each line" rows={8} value={text} onInput={setText} />
      <p>Tasks whose constraints no longer match the labels leave the node.</p>
    </Dialog>
  );
}

type JoinTokens = Record<string, string>;

export function AddNode() {
  const opens = async () => {
    const [{ JoinTokens }, self] = await Promise.all([
      call<{ JoinTokens: JoinTokens }>('GET', '/swarm'),
      call<ClusterNode>('GET', '/nodes/self'),
    ]);
    return (
      <JoinCommand tokens={JoinTokens} address={self.ManagerStatus?.Addr ?? `${self.Status.Addr}:2377`} />
    );
  };
  return isAdmin.value ? <Action label="Add a node" opens={opens} isPrimary /> : null;
}

function JoinCommand({ tokens, address }: { tokens: JoinTokens; address: string }) {
  const [role, setRole] = useState('Worker');
  const [shownRole, setShownRole] = useState('');
  const [copiedRole, setCopiedRole] = useState('');
  const isShown = shownRole === role;
  const lineWith = (token = '') => `shoal swarm join --token ${token} ${address}`;
  const copy = () => navigator.clipboard.writeText(lineWith(tokens[role])).then(() => setCopiedRole(role));
  return (
    <InfoDialog title="Add a node">
      <Choice
        label="Role"
        value={role}
        onInput={setRole}
        of={Object.keys(tokens).map((one) => [one, one.toLowerCase()])}
      />
      <p>Install Shoal on the new machine, and run this command there:</p>
      <figure class="command join" aria-label="Command line">
        <code>{lineWith(isShown ? tokens[role] : '••••••••')}</code>
        <div class="buttons">
          <Button
            label={isShown ? 'Hide token' : 'Show token'}
            onClick={() => setShownRole(isShown ? '' : role)}
          />
          <Button label={copiedRole === role ? 'Copied' : 'Copy'} onClick={copy} />
        </div>
      </figure>
      <p class="note busy">
        Anyone with this token can{' '}
        {role === 'Manager' ? 'take control of the cluster' : 'join and receive tasks with their secrets'}. To
        replace the token, run{' '}
        <code>{withCommands(shoalLine(['swarm', 'join-token', '--rotate', role.toLowerCase()]))}</code>
      </p>
    </InfoDialog>
  );
}
