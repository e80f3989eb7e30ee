/** Repeatable flags whose values refer to secrets, configs or networks, which are looked up by name. */

import type { ConfigId, SecretId } from '../../proto/objects/ids.ts';
import type { ConfigReference, SecretReference } from '../../proto/objects/objects.ts';
import type { ApiClient } from '../client/api-client.ts';
import { printNote } from '../output/output.ts';
import { UsageError } from '../usage-error.ts';
import { withContainer, withTask } from './service-flags.ts';
import { containerOf, type ListFlag, merged, mergedAt, withoutKeys } from './service-list-flags.ts';
import { ignoredNetworkFields, parseFields, parseFileReference, parseNetwork } from './value-parsers.ts';

async function findFile<Id>(client: ApiClient, kind: 'secret' | 'config', text: string) {
  const { source, File } = parseFileReference(text, `--${kind}`);
  const path = `/${kind}s/${encodeURIComponent(source)}`;
  const found = await client.get<{ ID: Id; Spec: { Name: string } }>(path);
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

export const referenceFlags: readonly ListFlag[] = [
  {
    name: 'secret',
    argument: '<secret>',
    description: 'secrets, given as NAME or source=NAME,target=FILE,mode=0440',
    removes: 'secret',
    add: async (spec, values, client) => {
      const found = await Promise.all(values.map((value) => findFile<SecretId>(client(), 'secret', value)));
      const added = found.map(({ ID, Name, File }) => ({ File, SecretID: ID, SecretName: Name }));
      return withContainer(spec, {
        Secrets: mergedAt(containerOf(spec).Secrets, added, targetOf, '--secret'),
      });
    },
    remove: (spec, names) =>
      withContainer(spec, {
        Secrets: withoutKeys(containerOf(spec).Secrets, names, (one) => one.SecretName),
      }),
  },
  {
    name: 'config',
    argument: '<config>',
    description: 'configs, given as NAME or source=NAME,target=PATH,mode=0440',
    removes: 'config',
    add: async (spec, values, client) => {
      const found = await Promise.all(values.map((value) => findFile<ConfigId>(client(), 'config', value)));
      const added = found.map(({ ID, Name, File }) => ({ File, ConfigID: ID, ConfigName: Name }));
      return withContainer(spec, {
        Configs: mergedAt(containerOf(spec).Configs, added, targetOf, '--config'),
      });
    },
    remove: (spec, names) =>
      withContainer(spec, {
        Configs: withoutKeys(containerOf(spec).Configs, names, (one) => one.ConfigName),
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
      return withTask(spec, { Networks: merged(spec.TaskTemplate.Networks, added, (one) => one.Target) });
    },
    // Docker's deprecated field would take effect again once the template has no network.
    remove: async ({ Networks: _deprecated, ...spec }, names, client) => {
      const gone = [...names];
      for (const name of names) gone.push(await networkId(client(), name));
      return withTask(spec, { Networks: withoutKeys(spec.TaskTemplate.Networks, gone, (one) => one.Target) });
    },
  },
];
