/** Checks that no request from a user of the stack `shop` changes, uses or shows anything outside that stack. */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { referencesOf } from '../../../../manager/model/services/object-references.ts';
import type { View } from '../../../../manager/model/view.ts';
import { stackLabel } from '../../../../proto/objects/objects.ts';
import type { TestApi } from '../host.ts';
import { base64, file, hasPassword, labelsOf, serviceSpec, succeeds, TwoStacks } from './two-stacks.ts';

const suffixes = { service: 'web', network: 'net', secret: 'key', config: 'settings' } as const;
const kinds = ['service', 'network', 'secret', 'config'] as const;

/** Usually picks the user's own stack, so that many requests refer to only one object of another stack. `loose` objects are in no stack. */
const owner = fc.oneof(
  { weight: 6, arbitrary: fc.constant('shop') },
  fc.constantFrom('bank', 'shop_eu', 'loose'),
);
const attempt = fc.record({
  verb: fc.constantFrom('create', 'update', 'update', 'remove', 'deploy', 'plan', 'versions', 'rollback'),
  kind: fc.constantFrom('service', ...kinds),
  isNew: fc.boolean(),
  byId: fc.boolean(),
  ...{
    target: owner,
    name: owner,
    label: owner,
    network: owner,
    secret: owner,
    config: owner,
    volume: owner,
  },
});
type Attempt = typeof attempt extends fc.Arbitrary<infer T> ? T : never;

function send(client: TestApi, view: View, one: Attempt) {
  const { kind, verb } = one;
  const find = (of: typeof kind, stack: string) => {
    const name = `${stack}_${suffixes[of]}`;
    const { ID = name, Version } = view.find(of, 'name', name)[0] ?? {};
    return { name, id: ID, reference: one.byId ? ID.slice(0, 12) : name, version: Version?.Index };
  };
  const Name = `${one.name}_${suffixes[kind]}${one.isNew && verb !== 'update' ? view.index : ''}`;
  const label = one.label === 'loose' ? undefined : one.label;
  const [secret, config, target] = [
    find('secret', one.secret),
    find('config', one.config),
    find(kind, one.target),
  ];
  const container = {
    Secrets: [{ SecretID: secret.id, SecretName: one.byId ? 'shop_key' : secret.name, File: file }],
    Configs: [{ ConfigID: config.id, ConfigName: config.name, File: { ...file, Name: '/settings' } }],
    Mounts: [{ Type: 'volume', Source: `${one.volume}_data`, Target: '/data' }],
  };
  const Data = base64(`changed ${view.index}`);
  const isStack = verb === 'deploy' || verb === 'plan';
  const data = { Name, Labels: labelsOf(label), ...(verb !== 'update' && { Data }) };
  const spec = {
    service: serviceSpec(Name, label, container, {
      Networks: [{ Target: find('network', one.network).reference }],
    }),
    network: {
      Name,
      Labels: labelsOf(label),
      ...(isStack ? { DriverConfiguration: { Name: 'overlay' } } : { Driver: 'overlay' }),
    },
    secret: data,
    config: data,
  }[kind];
  const part = (of: typeof kind) => (of === kind ? [spec] : []);
  const Compiled = {
    Services: part('service'),
    Networks: part('network'),
    Secrets: part('secret'),
    Configs: part('config'),
  };
  const stack = { Source: '', Prune: one.byId, Compiled };
  const path = `/${kind}s/${target.reference}`;
  return {
    create: () => client.post(`/${kind}s/create`, spec),
    update: () => client.post(`${path}/update?version=${target.version}`, spec),
    remove: () => client.delete(one.isNew && one.target !== 'shop' ? `/stacks/${one.target}` : path),
    deploy: () => client.put(`/stacks/${one.target}`, stack),
    plan: () => client.post(`/stacks/${one.target}/plan`, stack),
    versions: () => client.post(`${path}/versions`, { Data }),
    rollback: () =>
      client.post(`${one.isNew ? `/stacks/${one.target}` : path}/rollback?to=1&version=${target.version}`),
  }[verb]();
}

function objectsOfOthers(view: View): unknown[] {
  return [
    ...kinds.flatMap((kind) => view.list(kind).filter(({ Spec }) => Spec.Labels[stackLabel] !== 'shop')),
    ...view.list('stack').filter(({ Spec }) => Spec.Name !== 'shop'),
  ];
}

/** Returns the names of all objects that the stack owns or uses. */
function namesInShop(view: View): string[] {
  return [
    ...kinds.flatMap((kind) => view.find(kind, 'stack', 'shop').map(({ Spec }) => Spec.Name)),
    ...view
      .find('service', 'stack', 'shop')
      .flatMap(({ Spec }) => [
        ...referencesOf(Spec).map(({ kind, target }) => view.get(kind, target as never)!.Spec.Name),
        ...(Spec.TaskTemplate.ContainerSpec.Mounts ?? []).map(({ Source = '' }) => Source),
      ]),
  ];
}

describe('access: other stacks', () => {
  it('stay unchanged, whatever labels, names, networks and references a user sends', async function () {
    this.timeout(300_000);
    const counts = { done: 0, refused: 0 };
    const property = fc.property(fc.array(attempt, { minLength: 30, maxLength: 50 }), async (attempts) => {
      const cluster = await TwoStacks.start();
      const { local, host } = cluster;
      try {
        for (const [name, stack] of [['loose'], ['shop_eu', 'shop_eu']]) {
          const Labels = labelsOf(stack);
          await succeeds(local.post('/services/create', serviceSpec(`${name}_web`, stack)));
          await succeeds(local.post('/networks/create', { Name: `${name}_net`, Labels, Driver: 'overlay' }));
          await succeeds(local.post('/secrets/create', { Name: `${name}_key`, Labels, Data: base64('x') }));
          await succeeds(
            local.post('/configs/create', { Name: `${name}_settings`, Labels, Data: base64('x') }),
          );
        }
        const client = await cluster.user({ Stacks: ['shop'] });
        const before = objectsOfOthers(host.store);
        for (const one of attempts) {
          const { status, text } = await send(client, host.store, one);
          assert.ok(status !== 500 && !hasPassword(text, 'bank'), text);
          assert.deepEqual(objectsOfOthers(host.store), before);
          for (const name of namesInShop(host.store)) assert.match(name, /^shop_(?!eu_)/);
          if (status < 300) counts.done += 1;
          if (status === 403) counts.refused += 1;
        }
      } finally {
        await cluster.close();
      }
    });
    const numRuns = Number(process.env.SHOAL_RUNS ?? 20);
    await fc.assert(property, { seed: 21, numRuns, endOnFailure: true });
    assert.ok(counts.done > 5 * numRuns && counts.refused > 5 * numRuns, JSON.stringify(counts));
  });

  it('a one-off container gets the registry login only from a service of the user’s stack', async () => {
    const cluster = await TwoStacks.start();
    try {
      const client = await cluster.user({ Stacks: ['shop'] });
      const login = base64('{"password":"x"}');
      for (const [name, stack, expected] of [
        ['shop_own', 'shop', login],
        ['shop_monitor', undefined, undefined],
      ] as const) {
        await succeeds(
          cluster.local.post('/services/create', serviceSpec(name, stack), { 'X-Registry-Auth': login }),
        );
        const { ID } = (await succeeds(client.post('/services/run', { Spec: serviceSpec(name, 'shop') })))
          .json;
        const { PullOptions } = cluster.host.store.get('service', ID)!.Spec.TaskTemplate.ContainerSpec;
        assert.equal(PullOptions?.RegistryAuth, expected);
      }
    } finally {
      await cluster.close();
    }
  });
});
