/** Creates, changes and renews users. */
import { useEffect, useRef, useState } from 'preact/hooks';
import type { IssuedResponse, UserResponse } from '../../../../proto/api/users.ts';
import { type Caller, grantForms, type UserRole } from '../../../../proto/objects/access.ts';
import { dockerContext } from '../../../../proto/pki/docker-context.ts';
import { shellLine } from '../../../../proto/syntax/shell-line.ts';
import { Dialog, InfoDialog, openDialog } from '../actions/dialog.tsx';
import { call } from '../data/api.ts';
import { Checkbox, CommandLine, Field, Sentence, Time } from '../parts/elements.tsx';
import { flagIf, repeated, splitList } from './form-text.ts';
import { Choice } from './forms.tsx';
import { makeUserKey } from './user-key.ts';

type Rights = Omit<Caller, 'Name'>;

const roles: readonly (readonly [UserRole, string])[] = [
  ['view', 'view: reads objects, events and logs'],
  ['deploy', 'deploy: also changes stacks and runs commands'],
  ['admin', 'admin: does everything'],
];
const pathOf = (name: string, verb: string) => `/users/${encodeURIComponent(name)}/${verb}`;

/** "All stacks" is an explicit choice, so that an empty field never grants access to everything. */
function useRights(start?: Rights) {
  const [Role, setRole] = useState(start?.Role ?? 'view');
  const [hasAll, setAll] = useState(start?.Stacks.length === 0);
  const [stacks, setStacks] = useState(start?.Stacks.join(', ') ?? '');
  const [grants, setGrants] = useState(start?.Grants.join(', ') ?? '');
  const isLimited = Role !== 'admin' && !hasAll;
  const rights: Rights = {
    Role,
    Stacks: isLimited ? splitList(stacks) : [],
    Grants: Role === 'deploy' ? splitList(grants) : [],
  };
  const check = () => {
    if (isLimited && rights.Stacks.length === 0) throw new Error('Name a stack, or choose all stacks.');
  };
  const fields = (
    <>
      <Choice label="Role" value={Role} onInput={(role) => setRole(role as UserRole)} of={roles} />
      {Role !== 'admin' && (
        <div class="fields">
          {isLimited && <Field label="Stacks (separated by commas)" value={stacks} onInput={setStacks} />}
          <Checkbox label="All stacks" value={hasAll} onInput={setAll} />
        </div>
      )}
      {Role === 'deploy' && (
        <div>
          <Field label="Grants" hint="none" value={grants} onInput={setGrants} />
          <small>
            {grantForms}. With bind-mounts, docker-socket, engine or privileges, a user can become an admin.
          </small>
        </div>
      )}
    </>
  );
  return { rights, check, fields };
}

function useCertificate(endpointHint: string, onIssued: () => void) {
  const [days, setDays] = useState('365');
  const [typedEndpoint, setEndpoint] = useState('');
  const [hours, Endpoint] = [Number(days) * 24, typedEndpoint.trim()];
  const issue = async (path: string, body = {}) => {
    if (!(hours > 0 && hours <= 3650 * 24)) throw new Error('Enter a number of days above 0, up to 3650.');
    const { requestPem, keyPem } = await makeUserKey();
    const request = { ...body, Request: requestPem, Expiry: hours * 3600e9, ...(Endpoint && { Endpoint }) };
    const issued = await call<IssuedResponse>('POST', path, request);
    onIssued();
    openDialog.value = <Credentials issued={issued} archive={await dockerContext(issued, keyPem)} />;
    return undefined;
  };
  const flags = [
    ...flagIf(hours > 0, '--expiry', `${hours}h`),
    ...flagIf(Endpoint !== '', '--endpoint', Endpoint),
  ];
  const fields = (
    <div class="fields">
      <Field label="Days until the certificate expires" value={days} onInput={setDays} />
      <Field
        label="Manager address (HOST:PORT)"
        hint={endpointHint}
        value={typedEndpoint}
        onInput={setEndpoint}
      />
    </div>
  );
  return { issue, flags, fields };
}

export function CreateUser({ onChanged }: { onChanged: () => void }) {
  const [typedName, setName] = useState('');
  const { rights, check, fields } = useRights();
  const certificate = useCertificate('this manager', onChanged);
  const Name = typedName.trim();
  const flags = [
    '--role',
    rights.Role,
    ...repeated('--stack', rights.Stacks),
    ...repeated('--grant', rights.Grants),
  ];
  const run = async () => {
    check();
    return certificate.issue('/users/create', { Name, ...rights });
  };
  return (
    <Dialog
      title="Create a user"
      verb="Create and download"
      command={['user', 'create', Name || 'NAME', ...flags, ...certificate.flags]}
      run={run}
    >
      <Field label="Name" value={typedName} onInput={setName} />
      {fields}
      {certificate.fields}
    </Dialog>
  );
}

interface UserProps {
  user: UserResponse;
  onChanged: () => void;
}

export function RenewUser({ user: { Name, Endpoint }, onChanged }: UserProps) {
  const { issue, flags, fields } = useCertificate(Endpoint, onChanged);
  return (
    <Dialog
      title={`Renew ${Name}`}
      verb="Renew and download"
      command={['user', 'renew', Name, ...flags]}
      run={() => issue(pathOf(Name, 'renew'))}
    >
      {fields}
      <p class="note busy">
        The present certificate stops working at once. {Name} needs the new file to connect.
      </p>
    </Dialog>
  );
}

export function ChangeUser({ user, onChanged }: UserProps) {
  const { rights, check, fields } = useRights(user);
  const run = async () => {
    check();
    const present = (await call<UserResponse[]>('GET', '/users')).find(({ Name }) => Name === user.Name);
    const textOf = (one?: UserResponse) =>
      JSON.stringify([one?.CreatedAt, one?.Role, one?.Stacks, one?.Grants]);
    try {
      if (textOf(present) !== textOf(user))
        throw new Error(
          `Nothing was saved, because someone else has changed ${user.Name} meanwhile. Open the user again.`,
        );
      await call('POST', pathOf(user.Name, 'update'), rights);
    } finally {
      onChanged();
    }
    return `The permissions of ${user.Name} were saved.`;
  };
  const edits = (flag: string, before: readonly string[], after: readonly string[]) => [
    ...repeated(
      `--${flag}-add`,
      after.filter((one) => !before.includes(one)),
    ),
    ...repeated(
      `--${flag}-rm`,
      before.filter((one) => !after.includes(one)),
    ),
  ];
  const flags = [
    ...flagIf(rights.Role !== user.Role, '--role', rights.Role),
    ...(rights.Stacks.length > 0
      ? edits('stack', user.Stacks, rights.Stacks)
      : flagIf(user.Stacks.length > 0, '--all-stacks')),
    ...(rights.Role === 'deploy' ? edits('grant', user.Grants, rights.Grants) : []),
  ];
  return (
    <Dialog
      title={`Change ${user.Name}`}
      verb="Save"
      command={['user', 'update', user.Name, ...flags]}
      run={run}
    >
      {fields}
      <p>The certificate stays valid. The user’s open log streams and terminals are closed.</p>
    </Dialog>
  );
}

/** The download link stays visible in case the download fails, because the key exists only while this dialog is open. */
function Credentials({ issued, archive }: { issued: IssuedResponse; archive: BlobPart }) {
  const file = `${issued.Name}.dockercontext`;
  const link = useRef<HTMLAnchorElement>(null);
  const [url] = useState(() =>
    URL.createObjectURL(new Blob([archive], { type: 'application/octet-stream' })),
  );
  useEffect(() => {
    link.current?.click();
    return () => URL.revokeObjectURL(url);
  }, [url]);
  return (
    <InfoDialog title={`Credentials of ${issued.Name}`}>
      <p>
        The browser downloads <b>{file}</b>, the key for tcp://{issued.Endpoint}. The certificate expires{' '}
        <Time at={issued.ExpiresAt} />. Give the file to that user only, and delete it here. To use it:
      </p>
      <CommandLine line={shellLine(['docker', 'context', 'import', 'shoal', file])} />
      <p class="note busy">
        The key was made in this browser and is not encrypted. The cluster has no copy, so check that you have
        the file before you close this dialog.
      </p>
      {issued.Warnings.map((warning) => (
        <p key={warning} class="note busy">
          Warning: <Sentence text={warning} />
        </p>
      ))}
      <a ref={link} href={url} download={file}>
        Download again
      </a>
    </InfoDialog>
  );
}
