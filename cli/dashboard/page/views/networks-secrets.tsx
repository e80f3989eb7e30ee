/** Networks and secrets, with the services that use them. */

import type { ServiceRow } from '../../../../proto/api/overview.ts';
import { Action } from '../actions/dialog.tsx';
import { RotateSecret } from '../actions/secret-rotation.tsx';
import { networks, type SecretRow, secrets, services } from '../data/cluster.ts';
import { href } from '../data/route.ts';
import { labelsText } from '../data/text.ts';
import { Heading } from '../parts/elements.tsx';
import { type Column, Table, timeColumn } from '../parts/table.tsx';

const mostLinks = 10;

type UsersOf = (object: { ID: string }) => ServiceRow[];

function usersBy(field: 'Networks' | 'Secrets'): UsersOf {
  const uses = services.value.flatMap((service) =>
    [...new Set<string>(service[field])].map((id) => ({ id, service })),
  );
  const grouped = Map.groupBy(uses, ({ id }) => id);
  return ({ ID }) => grouped.get(ID)?.map(({ service }) => service) ?? [];
}

function usersColumn(usersOf: UsersOf): Column<{ ID: string }> {
  return {
    title: 'Services',
    value: (row) =>
      usersOf(row)
        .map(({ Name }) => Name)
        .join(' '),
    show: (row) => (
      <span class="links">
        {usersOf(row)
          .slice(0, mostLinks)
          .map(({ Name }) => (
            <a key={Name} href={href('services', Name)}>
              {Name}
            </a>
          ))}
        {usersOf(row).length > mostLinks && `and ${usersOf(row).length - mostLinks} more`}
      </span>
    ),
  };
}

export function Networks() {
  const flags = ['Ingress', 'Internal', 'Attachable'] as const;
  return (
    <>
      <Heading title="Networks" />
      <Table
        noun="networks"
        rows={networks.value}
        keyOf={({ ID }) => ID}
        columns={[
          { title: 'Name', value: ({ Name }) => Name },
          { title: 'Driver', value: ({ Driver }) => Driver },
          { title: 'Subnets', value: ({ Subnets }) => Subnets.join(' ') },
          {
            title: 'Options',
            value: (row) =>
              `${flags
                .filter((flag) => row[flag])
                .join(' ')
                .toLowerCase()} ${labelsText(row.Options)}`.trim(),
          },
          usersColumn(usersBy('Networks')),
        ]}
      />
    </>
  );
}

export function Secrets() {
  const usersOf = usersBy('Secrets');
  // Earlier versions are named NAME@n, and matter only while a service uses them.
  const rows = secrets.value.filter((secret) => !secret.Name.includes('@') || usersOf(secret).length > 0);
  return (
    <>
      <Heading title="Secrets" />
      <Table<SecretRow>
        noun="secrets"
        rows={rows}
        keyOf={({ Name }) => Name}
        columns={[
          { title: 'Name', value: ({ Name }) => Name },
          timeColumn('Value set', ({ CreatedAt }) => CreatedAt),
          usersColumn(usersOf),
          {
            title: 'Action',
            value: () => '',
            show: (secret) =>
              !secret.Name.includes('@') && (
                <Action
                  label="Rotate"
                  opens={() => <RotateSecret secret={secret} users={usersOf(secret)} />}
                />
              ),
          },
        ]}
      />
    </>
  );
}
