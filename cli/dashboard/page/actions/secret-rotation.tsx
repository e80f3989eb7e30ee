/** Gives a secret a new value. */
import { useState } from 'preact/hooks';
import type { ServiceRow } from '../../../../proto/api/overview.ts';
import { call } from '../data/api.ts';
import type { SecretRow } from '../data/cluster.ts';
import { TextArea } from '../parts/elements.tsx';
import { Dialog } from './dialog.tsx';

export function RotateSecret({
  secret: { ID, Name },
  users,
}: {
  secret: SecretRow;
  users: readonly ServiceRow[];
}) {
  const [text, setText] = useState('');
  const [file, setFile] = useState<File>();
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
      {users.length > 0 && (
        <p>
          These services get the new value, by default through a rolling restart:{' '}
          {users.map((one) => one.Name).join(', ')}.
        </p>
      )}
    </Dialog>
  );
}
