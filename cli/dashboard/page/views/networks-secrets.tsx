/** Networks, secrets and configs, with the services that use them. */

import { useState } from 'preact/hooks';
import type { NetworkRow, ServiceRow } from '../../../../proto/api/overview.ts';
import type { Config, Service } from '../../../../proto/objects/objects.ts';
import { includesStack } from '../../../../proto/objects/stack-patterns.ts';
import { Action, InfoDialog } from '../actions/dialog.tsx';
import { call, useApi } from '../data/api.ts';
import { networks, type SecretRow, secrets, services, user } from '../data/cluster.ts';
import { useLoaded } from '../data/loading.ts';
import { formatBytes, labelsText, naturalOrder } from '../data/text.ts';
import { href } from '../data/view-path.ts';
import { CreateData, CreateNetwork, RotateSecret } from '../objects/creation.tsx';
import { actionColumn } from '../objects/forms.tsx';
import { Remove } from '../objects/removal.tsx';
import { Heading, Pending, Problem } from '../parts/elements.tsx';
import { type Column, idOf, Table, timeColumn } from '../parts/table.tsx';

const mostLinks = 10;

type UsersOf = (object: { ID: string }) => ServiceRow[];

function usersBy(idsOf: (service: ServiceRow) => readonly string[]): UsersOf {
  const uses = services.value.flatMap((service) =>
    [...new Set(idsOf(service))].map((id) => ({ id, service })),
  );
  const grouped = Map.groupBy(uses, ({ id }) => id);
  return ({ ID }) => grouped.get(ID)?.map(({ service }) => service) ?? [];
}

function usersColumn(usersOf: UsersOf): Column<{ ID: string }> {
  const namesOf = (row: { ID: string }) => usersOf(row).map(({ Name }) => Name);
  return {
    title: 'Services',
    value: (row) => namesOf(row).join(' '),
    show: (row) => (
      <span class="links">
        {namesOf(row)
          .slice(0, mostLinks)
          .map((name) => (
            <a key={name} href={href('services', name)}>
              {name}
            </a>
          ))}
        {usersOf(row).length > mostLinks && `and ${usersOf(row).length - mostLinks} more`}
      </span>
    ),
  };
}

/** A stack's own objects have names that begin with the stack's name. A user who is limited to stacks also sees objects shared by a grant. */
function isOwn(name: string): boolean {
  const stacks = user.value?.Stacks ?? [];
  const prefixes = [...name.matchAll(/_/g)].map(({ index }) => name.slice(0, index));
  return stacks.length === 0 || prefixes.some((stack) => includesStack(stacks, stack));
}

function optionsText(row: NetworkRow): string {
  const flags = (['Ingress', 'Internal', 'Attachable'] as const).filter((flag) => row[flag]);
  return `${flags.join(' ').toLowerCase()} ${labelsText(row.Options)}`.trim();
}

export function Networks() {
  return (
    <>
      <Heading title="Networks">
        <Action label="Create a network" opens={() => <CreateNetwork />} isPrimary />
      </Heading>
      <Table
        noun="networks"
        rows={networks.value}
        keyOf={idOf}
        columns={[
          { title: 'Name', value: ({ Name }) => Name },
          { title: 'Driver', value: ({ Driver }) => Driver },
          { title: 'Subnets', value: ({ Subnets }) => Subnets.join(' ') },
          { title: 'Options', value: optionsText },
          usersColumn(usersBy(({ Networks }) => Networks)),
          ...actionColumn<NetworkRow>(
            (row) => isOwn(row.Name) && <Remove kind="network" id={row.ID} name={row.Name} />,
          ),
        ]}
      />
    </>
  );
}

export function Secrets() {
  const usersOf = usersBy(({ Secrets }) => Secrets);
  // Earlier versions are named NAME@n, and matter only while a service uses them.
  const rows = secrets.value.filter((secret) => !secret.Name.includes('@') || usersOf(secret).length > 0);
  return (
    <>
      <Heading title="Secrets">
        <Action label="Create a secret" opens={() => <CreateData kind="secret" />} isPrimary />
      </Heading>
      <Table<SecretRow>
        noun="secrets"
        rows={rows}
        keyOf={({ Name }) => Name}
        columns={[
          { title: 'Name', value: ({ Name }) => Name },
          timeColumn('Value set', ({ CreatedAt }) => CreatedAt),
          usersColumn(usersOf),
          ...actionColumn<SecretRow>(
            (secret) =>
              !secret.Name.includes('@') &&
              isOwn(secret.Name) && (
                <>
                  <Action
                    label="Rotate"
                    opens={() => <RotateSecret secret={secret} users={usersOf(secret)} />}
                  />
                  <Remove kind="secret" name={secret.Name} />
                </>
              ),
          ),
        ]}
      />
    </>
  );
}

/** The overview has no configs, so this view reads them and the services' specs itself. */
export function Configs() {
  const [version, setVersion] = useState({});
  const reload = () => setVersion({});
  const { value, error } = useApi<Config[]>('/configs', version);
  const specs = useLoaded(
    services.value.map(({ Version }) => Version),
    () => call<Service[]>('GET', '/services'),
  );
  const used = new Map(specs.value?.map(({ ID, Spec }) => [ID, Spec.TaskTemplate.ContainerSpec.Configs]));
  const usersOf = usersBy(({ ID }) => used.get(ID)?.map(({ ConfigID }) => ConfigID) ?? []);
  const rows = value?.filter((config) => !config.Spec.Name.includes('@') || usersOf(config).length > 0);
  const buttons = ({ Spec }: Config) => (
    <>
      <Action label="Show" opens={() => <ConfigContent {...Spec} />} />
      {!Spec.Name.includes('@') && isOwn(Spec.Name) && (
        <Remove kind="config" name={Spec.Name} onRemoved={reload} />
      )}
    </>
  );
  return (
    <>
      <Heading title="Configs">
        <Action
          label="Create a config"
          opens={() => <CreateData kind="config" onCreated={reload} />}
          isPrimary
        />
      </Heading>
      {rows ? <Problem text={error ?? specs.error} /> : <Pending error={error} />}
      {rows && (
        <Table<Config>
          noun="configs"
          rows={rows.sort((a, b) => naturalOrder(a.Spec.Name, b.Spec.Name))}
          keyOf={idOf}
          columns={[
            { title: 'Name', value: ({ Spec }) => Spec.Name },
            timeColumn('Content set', ({ CreatedAt }) => CreatedAt),
            usersColumn(usersOf),
            ...actionColumn(buttons),
          ]}
        />
      )}
    </>
  );
}

function ConfigContent({ Name, Data = '' }: Config['Spec']) {
  const bytes = Uint8Array.from(atob(Data), (letter) => letter.charCodeAt(0));
  return (
    <InfoDialog title={`Config ${Name}`}>
      {bytes.includes(0) ? (
        <p>The content is not text, and has {formatBytes(bytes.length)}.</p>
      ) : (
        <textarea aria-label="Content" readOnly rows={16} value={new TextDecoder().decode(bytes)} />
      )}
    </InfoDialog>
  );
}
