/** Creates secrets, configs and networks, and gives secrets new values. */
import { useEffect, useState } from 'preact/hooks';
import type { ServiceRow } from '../../../../proto/api/overview.ts';
import { type Secret, stackLabel } from '../../../../proto/objects/objects.ts';
import { exampleStack, isStackPattern } from '../../../../proto/objects/stack-patterns.ts';
import { Dialog } from '../actions/dialog.tsx';
import { call } from '../data/api.ts';
import { type SecretRow, user } from '../data/cluster.ts';
import { formatBytes } from '../data/text.ts';
import { Checkbox, Field, TextArea } from '../parts/elements.tsx';
import { checkLabels, flagIf, parseLabels, repeated } from './form-text.ts';
import { Choice } from './forms.tsx';

/** This limit only keeps a huge file from freezing the page. The managers enforce and report their own, lower limits. */
const maxFileBytes = 2 * 2 ** 20;

/** Provides the name and label fields. A user who is limited to certain stacks can create objects only in those stacks. */
function useNaming() {
  const stacks = user.value?.Stacks ?? [];
  const [stack, setStack] = useState(stacks.map(exampleStack)[0]);
  const [typed, setTyped] = useState('');
  const [text, setText] = useState('');
  const prefix = stack && !typed.trim().startsWith(`${stack}_`) ? `${stack}_` : '';
  const name = prefix + typed.trim();
  const labels = parseLabels(text);
  if (stack) labels.set(stackLabel, stack);
  return {
    name,
    flags: repeated(
      '--label',
      [...labels].map((label) => label.join('=')),
    ),
    spec() {
      checkLabels(labels);
      return { Name: name, Labels: Object.fromEntries(labels) };
    },
    nameFields: (
      <div class="fields">
        {stack !== undefined &&
          (stacks.some(isStackPattern) ? (
            <Field label={`Stack (${stacks.join(', ')})`} value={stack} onInput={setStack} />
          ) : (
            <Choice label="Stack" value={stack} onInput={setStack} of={stacks.map((one) => [one, one])} />
          ))}
        <Field label="Name" value={typed} onInput={setTyped} />
      </div>
    ),
    labelField: <TextArea label="Labels (KEY=VALUE on each line)" rows={2} value={text} onInput={setText} />,
  };
}

/** Provides the fields for the content of a secret or config: a text, or a file. */
function useContent(label: string, rows: number) {
  const [text, setText] = useState('');
  const [file, setFile] = useState<File>();
  const base64 = async () => {
    const bytes = new Uint8Array(await (file ?? new Blob([text])).arrayBuffer());
    return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(''));
  };
  const fields = (
    <>
      <TextArea label={label} rows={rows} value={text} onInput={setText} />
      <label>
        Or a file
        <input type="file" onChange={(event) => setFile(event.currentTarget.files?.[0])} />
      </label>
    </>
  );
  return { text, file, base64, fields };
}

export function CreateData({ kind, onCreated }: { kind: 'secret' | 'config'; onCreated?: () => void }) {
  const { name, flags, spec, nameFields, labelField } = useNaming();
  const noun = kind === 'secret' ? 'Value' : 'Content';
  const { text, file, base64, fields } = useContent(noun, kind === 'secret' ? 3 : 8);
  const run = async () => {
    if (!file === !text) throw new Error(`Either enter the ${noun.toLowerCase()} or choose a file.`);
    if (file && file.size > maxFileBytes)
      throw new Error(`${file.name} is ${formatBytes(file.size)}, which is too large for a ${kind}.`);
    const Data = await base64();
    await call('POST', `/${kind}s/create`, { ...spec(), Data });
    onCreated?.();
    return `The ${kind} ${name} was created.`;
  };
  return (
    <Dialog
      title={`Create a ${kind}`}
      verb="Create"
      command={[kind, 'create', ...flags, name || 'NAME', file?.name ?? '-']}
      run={run}
    >
      {nameFields}
      {fields}
      {labelField}
      {kind === 'secret' && (
        <p>The value is never shown again. Only tasks that use the secret can read it.</p>
      )}
    </Dialog>
  );
}

export function CreateNetwork() {
  const { name, flags, spec, nameFields, labelField } = useNaming();
  const [typedSubnet, setSubnet] = useState('');
  const [Attachable, setAttachable] = useState(false);
  const [Internal, setInternal] = useState(false);
  const [isEncrypted, setEncrypted] = useState(false);
  const Subnet = typedSubnet.trim();
  const run = async () => {
    const { Warning } = await call<{ Warning: string }>('POST', '/networks/create', {
      ...spec(),
      Driver: 'overlay',
      Attachable,
      Internal,
      ...(Subnet && { IPAM: { Config: [{ Subnet }] } }),
      ...(isEncrypted && { Options: { encrypted: '' } }),
    });
    return `The network ${name} was created. ${Warning}`;
  };
  const options = [
    ...flagIf(Subnet !== '', '--subnet', Subnet),
    ...flagIf(Attachable, '--attachable'),
    ...flagIf(Internal, '--internal'),
    ...flagIf(isEncrypted, '--opt', 'encrypted'),
  ];
  return (
    <Dialog
      title="Create a network"
      verb="Create"
      command={['network', 'create', '--driver', 'overlay', ...options, ...flags, name || 'NAME']}
      run={run}
    >
      {nameFields}
      <Field label="Subnet" hint="chosen by the cluster" value={typedSubnet} onInput={setSubnet} />
      <div>
        <Checkbox
          label="Attachable: containers outside of services can join"
          value={Attachable}
          onInput={setAttachable}
        />
        <Checkbox label="Internal: no access to other networks" value={Internal} onInput={setInternal} />
        <Checkbox label="Encrypted between nodes" value={isEncrypted} onInput={setEncrypted} />
      </div>
      {labelField}
    </Dialog>
  );
}

/** Returns the secret's stack if the docker CLI deployed that stack. */
async function dockerStackOf(id: string): Promise<string | undefined> {
  const name = (await call<Secret>('GET', `/secrets/${id}`)).Spec.Labels[stackLabel];
  if (!name) return undefined;
  const { Source } = await call<{ Source?: string }>('GET', `/stacks/${encodeURIComponent(name)}`);
  return Source === undefined ? name : undefined;
}

export function RotateSecret({ secret, users }: { secret: SecretRow; users: readonly ServiceRow[] }) {
  const { ID, Name } = secret;
  const { text, file, base64, fields } = useContent('New value', 4);
  const [dockerStack, setDockerStack] = useState<string>();
  // Errors are ignored here, because the rotation itself reports an unreadable secret.
  useEffect(() => void dockerStackOf(ID).then(setDockerStack, () => {}), [ID]);
  const run = async () => {
    if (!file === !text) throw new Error('Either enter a value or choose a file.');
    const Data = await base64();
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
      {fields}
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
