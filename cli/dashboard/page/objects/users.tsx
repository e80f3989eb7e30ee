/** The users of the API, for admins. */
import { useState } from 'preact/hooks';
import type { UserResponse } from '../../../../proto/api/users.ts';
import { Action } from '../actions/dialog.tsx';
import { useApi } from '../data/api.ts';
import { now } from '../data/clock.ts';
import { user as caller } from '../data/cluster.ts';
import type { Health } from '../data/health.ts';
import { naturalOrder } from '../data/text.ts';
import { Heading, Pending, Problem } from '../parts/elements.tsx';
import { healthColumn, Table, timeColumn } from '../parts/table.tsx';
import { actionColumn } from './forms.tsx';
import { Remove } from './removal.tsx';
import { ChangeUser, CreateUser, RenewUser } from './user-dialogs.tsx';

function certificateHealth({ ExpiresAt, HasFormerRoot }: UserResponse): Health {
  if (Date.parse(ExpiresAt) < now.peek()) return { tone: 'bad', word: 'expired' };
  return HasFormerRoot ? { tone: 'busy', word: 'former root' } : { tone: 'good', word: 'valid' };
}

export function Users() {
  const [version, setVersion] = useState({});
  const { value, error } = useApi<UserResponse[]>('/users', version);
  const onChanged = () => setVersion({});
  const buttons = (user: UserResponse) => (
    <>
      <Action label="Change" opens={() => <ChangeUser user={user} onChanged={onChanged} />} />
      {/* The renewal would revoke this browser's certificate, and the page makes none for browsers. */}
      {user.Name !== caller.value?.Name && (
        <Action label="Renew" opens={() => <RenewUser user={user} onChanged={onChanged} />} />
      )}
      <Remove kind="user" name={user.Name} onRemoved={onChanged} />
    </>
  );
  return (
    <>
      <Heading title="Users">
        <Action label="Create a user" opens={() => <CreateUser onChanged={onChanged} />} isPrimary />
      </Heading>
      {value ? <Problem text={error} /> : <Pending error={error} />}
      {value && (
        <Table<UserResponse>
          noun="users"
          rows={value.toSorted((a, b) => naturalOrder(a.Name, b.Name))}
          keyOf={({ Name }) => Name}
          columns={[
            { title: 'Name', value: ({ Name }) => Name },
            healthColumn(certificateHealth, 'Certificate'),
            { title: 'Role', value: ({ Role }) => Role },
            { title: 'Stacks', value: ({ Stacks }) => Stacks.join(', ') || '(all)' },
            { title: 'Grants', value: ({ Grants }) => Grants.join(', ') },
            timeColumn('Expires', ({ ExpiresAt }) => ExpiresAt),
            ...actionColumn(buttons),
          ]}
        />
      )}
    </>
  );
}
