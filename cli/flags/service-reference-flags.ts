/** Repeatable flags whose values refer to secrets, configs or networks, which are looked up by name. */
import type { ConfigReference, FileTarget, SecretReference } from '../../proto/objects/objects.ts';
import type { ApiClient } from '../client/api-client.ts';
import { printNote } from '../output/output.ts';
import { UsageError } from '../usage-error.ts';
import { withContainer, withTask } from './service-flags.ts';
import { type ListFlag, merged, mergedAt } from './service-list-flags.ts';
import { ignoredNetworkFields, parseFields, parseFileReference, parseNetwork } from './value-parsers.ts';

interface FoundFile {
  readonly ID: string;
  readonly Name: string;
  readonly File: FileTarget;
}

async function findFile(client: ApiClient, kind: 'secret' | 'config', text: string): Promise<FoundFile> {
  const { source, File } = parseFileReference(text, `--${kind}`);
  const path = `/${kind}s/${encodeURIComponent(source)}`;
  const found = await client.get<{ ID: string; Spec: { Name: string } }>(path);
  return { ID: found.ID, Name: found.Spec.Name, File };
}

const targetOf = (reference: SecretReference | ConfigReference): string => reference.File?.Name ?? '';

async function networkId(client: ApiClient, name: string): Promise<string> {
  if (name === '') throw new UsageError('--network: the name is empty');
  // This finds a cluster network, or an engine network that services may use.
  return (await client.get<{ Id: string }>(`/networks/${encodeURIComponent(name)}`, { scope: 'swarm' })).Id;
}

function noteIgnored(network: string): void {
  const ignored = network.includes('=')
    ? parseFields(network).filter(([field]) => ignoredNetworkFields.includes(field))
    : [];
  for (const [field] of ignored)
    printNote(
      `--network ${network}: ${field} has no effect, because the cluster assigns the addresses of tasks`,
    );
}

/** The definitions of --secret, --config and --network. */
export const referenceFlags: readonly ListFlag[] = [
  {
    name: 'secret',
    argument: '<secret>',
    description: 'secrets, given as NAME or source=NAME,target=FILE,mode=0440',
    removes: 'secret',
    add: async (spec, values, client) => {
      const found = await Promise.all(values.map((value) => findFile(client(), 'secret', value)));
      const references = found.map(({ ID, Name, File }): SecretReference => {
        return { File, SecretID: ID as SecretReference['SecretID'], SecretName: Name };
      });
      return withContainer(spec, {
        Secrets: mergedAt(spec.TaskTemplate.ContainerSpec.Secrets, references, targetOf, '--secret'),
      });
    },
    remove: (spec, names) =>
      withContainer(spec, {
        Secrets: (spec.TaskTemplate.ContainerSpec.Secrets ?? []).filter(
          (one) => !names.includes(one.SecretName),
        ),
      }),
  },
  {
    name: 'config',
    argument: '<config>',
    description: 'configs, given as NAME or source=NAME,target=PATH,mode=0440',
    removes: 'config',
    add: async (spec, values, client) => {
      const found = await Promise.all(values.map((value) => findFile(client(), 'config', value)));
      const references = found.map(({ ID, Name, File }): ConfigReference => {
        return { File, ConfigID: ID as ConfigReference['ConfigID'], ConfigName: Name };
      });
      return withContainer(spec, {
        Configs: mergedAt(spec.TaskTemplate.ContainerSpec.Configs, references, targetOf, '--config'),
      });
    },
    remove: (spec, names) =>
      withContainer(spec, {
        Configs: (spec.TaskTemplate.ContainerSpec.Configs ?? []).filter(
          (one) => !names.includes(one.ConfigName),
        ),
      }),
  },
  {
    name: 'network',
    argument: '<network>',
    description: 'network attachments, given as NAME or name=NAME,alias=ALIAS',
    removes: 'network',
    add: async (spec, values, client) => {
      values.forEach(noteIgnored);
      const added = await Promise.all(
        values.map(parseNetwork).map(async (network) => ({
          ...network,
          Target: await networkId(client(), network.Target),
        })),
      );
      return withTask(spec, {
        Networks: merged(spec.TaskTemplate.Networks, added, (network) => network.Target),
      });
    },
    remove: async (spec, names, client) => {
      const gone = new Set<string>(names);
      for (const name of names) gone.add(await networkId(client(), name));
      return withTask(spec, {
        Networks: (spec.TaskTemplate.Networks ?? []).filter((network) => !gone.has(network.Target)),
      });
    },
  },
];
