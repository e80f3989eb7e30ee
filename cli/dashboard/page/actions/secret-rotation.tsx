/** Gives a secret a new value. */
import { useEffect, useState } from 'preact/hooks';
import type { ServiceRow } from '../../../../proto/api/overview.ts';
import { type Secret, stackLabel } from '../../../../proto/objects/objects.ts';
import { call } from '../data/api.ts';
import type { SecretRow } from '../data/cluster.ts';
import { TextArea } from '../parts/elements.tsx';
import { Dialog } from './dialog.tsx';

/** Returns the secret's stack if the docker CLI deployed that stack. */
async function dockerStackOf(id: string): Promise<string | undefined> {
  const name = (await call<Secret>('GET', `/secrets/${id}`)).Spec.Labels[stackLabel];
  if (!name) return undefined;
  const { Source } = await call<{ Source?: string }>('GET', `/stacks/${encodeURIComponent(name)}`);
  return Source === undefined ? name : undefined;
}

export function RotateSecret({
  secret: { ID, Name },
  users,
}: {
  secret: SecretRow;
  users: readonly ServiceRow[];
}) {
  const [text, setText] = useState('');
  const [file, setFile] = useState<File>();
  const [dockerStack, setDockerStack] = useState<string>();
  // Errors are ignored here, because the rotation itself reports an unreadable secret.
  useEffect(() => void dockerStackOf(ID).then(setDockerStack, () => {}), [ID]);
  const run = async () => {
    if (!file === !text) throw new Error('Either enter a value or choose a file.');
    const bytes = new Uint8Array(await (file ?? new Blob([text])).arrayBuffer());
    const Data = btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(''));
    const version = await call<{ ID: string }>('POST', `/secrets/${ID}/versions`, { Data });
    return version.ID === ID ? `${Name} has this value already.` : `${Name} has a new version.`;
  };
  return (
    <Dialog
      title={`Rotate ${Name}`}
      verb="Rotate"
      command={['secret', 'update', Name, file?.name ?? '-']}
      run={run}
    >
      <TextArea label="New value" rows={4} value={text} onInput={setText} />
      <label>
        Or a file
        <input type="file" onChange={(event) => setFile(event.currentTarget.files?.[0])} />
      </label>
      {dockerStack && (
        <p class="note busy">
          Stack {dockerStack} was deployed with docker stack deploy. Put the new value into the secret’s file
          too. Otherwise that command fails next time with “only updates to Labels are allowed”.
        </p>
      )}
      {users.length > 0 && (
        <p>
          These services get the new value, by default through a rolling restart:{' '}
          {users.map((one) => one.Name).join(', ')}.
        </p>
      )}
    </Dialog>
  );
}
