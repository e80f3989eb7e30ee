/** Tries every label and every field of the specs at its limit and far above. They come from the tables and schemas that define them. */
import assert from 'node:assert/strict';
import type * as z from 'zod';
import { requestSchema as imageVolumesSchema } from '../../../../manager/api/extensions/volumes/image-volumes.ts';
import * as schemas from '../../../../manager/api/validation/cluster-schema.ts';
import { definitionOf } from '../../../../manager/api/validation/decoding.ts';
import {
  readServiceSpec,
  serviceSpec as serviceSchema,
} from '../../../../manager/api/validation/service-schema.ts';
import { createServiceChanges } from '../../../../manager/model/services/service-changes.ts';
import { mostPorts } from '../../../../proto/networks/published-ports.ts';
import { hostGrants } from '../../../../proto/objects/access.ts';
import { newId } from '../../../../proto/objects/ids.ts';
import { backupSettingLabels } from '../../../../proto/options/backup-options.ts';
import * as clusterSettings from '../../../../proto/options/cluster-settings.ts';
import { checkLimits, fieldLimits, limitOf, limits, patternOf } from '../../../../proto/options/limits.ts';
import { allowLabel } from '../../../../proto/options/privilege-grants.ts';
import { optionDescriptions } from '../../../../proto/options/service-options.ts';
import * as routeSettings from '../../../../proto/routes/settings.ts';
import { speedLimit } from '../../../speed.ts';
import { base64, labelsOf, serviceSpec, succeeds, TwoStacks } from '../access/two-stacks.ts';
import { type Answer, type TestApi, testTask } from '../host.ts';

/** On a busy machine, the slowest requests take half of this. Work that is not linear takes several times as long. */
const mostCpuMs = 6_000;
const mostGrowthMiB = 400;

const times = <T>(length: number, make: (at: number) => T): T[] =>
  Array.from({ length }, (_, at) => make(at));
const filled = (pattern: string, length: number) => ''.padEnd(length, pattern);
const isLimited = ({ status, text }: Answer, most: number) =>
  status === 400 && text.includes(`limit of ${most} `);

async function measured(what: string, send: () => Promise<Answer>): Promise<Answer> {
  const [cpu, rss] = [process.cpuUsage(), process.memoryUsage.rss()];
  const answer = await send();
  const cpuMs = process.cpuUsage(cpu).user / 1_000;
  const growthMiB = (process.memoryUsage.rss() - rss) / 2 ** 20;
  speedLimit(what, cpuMs, mostCpuMs);
  assert.ok(growthMiB < mostGrowthMiB, `${what}: ${growthMiB} MiB`);
  assert.notEqual(answer.status, 500, `${what}: ${answer.text.slice(0, 300)}`);
  return answer;
}

/** Valid entries for the lists whose entries have a form. Other lists get the fields that their schema requires. */
const entries: Record<string, (at: number) => unknown> = {
  Mounts: (at) => ({ Source: `shop_{{.Service.Name}}${at}`, Target: `/${at}`, ReadOnly: at % 2 === 0 }),
  Networks: () => ({ Target: 'shop_net' }),
  Constraints: (at) => `node.labels.a!=${at}`,
  Preferences: (at) => ({ Spread: { SpreadDescriptor: `node.labels.a${at}` } }),
  Nameservers: () => '192.0.2.53',
  Config: (at) => ({ Subnet: `10.99.${at}.0/24` }),
  Ports: (at) => ({ TargetPort: at + 1 }),
};

function example(schema: z.ZodType, name: string, at: number): unknown {
  const { type, shape = {}, element } = definitionOf(schema);
  if (type === 'array') return [example(element!, name, at)];
  if (entries[name]) return entries[name](at);
  if (type !== 'object') return type === 'string' ? `a${at}` : 1;
  const required = Object.entries(shape).filter(([, one]) => !one.safeParse(undefined).success);
  return Object.fromEntries(required.map(([key, one]) => [key, example(one, key, at)]));
}

interface Field {
  readonly path: string;
  readonly unit: 'entries' | 'characters';
  /** Returns a value of the whole schema in which this field has `size`. */
  readonly withSize: (size: number) => unknown;
}

/** Lists every text, list and map in a schema. */
function fieldsOf(schema: z.ZodType, path = ''): Field[] {
  const { type, shape = {}, element } = definitionOf(schema);
  const name = path.split('.').at(-1)!;
  const inside = (inner: z.ZodType, innerPath: string, wrap: (value: unknown) => unknown) =>
    fieldsOf(inner, innerPath).map((one) => ({
      ...one,
      withSize: (size: number) => wrap(one.withSize(size)),
    }));
  const own = (unit: Field['unit'], withSize: Field['withSize'], at = path) => ({ path: at, unit, withSize });
  if (type === 'string') return [own('characters', (size) => `${filled('/', size - 1)}_`)];
  if (type === 'record')
    return [
      own('entries', (size) => Object.fromEntries(times(size, (at) => [`a${at}`, '']))),
      own('characters', (size) => ({ a: filled('/', size) }), `${path}.a`),
    ];
  const required = type === 'object' ? (example(schema, name, 0) as object) : {};
  if (type !== 'array')
    return Object.entries(shape).flatMap(([key, one]) =>
      inside(one, `${path}.${key}`, (value) => ({ ...required, [key]: value })),
    );
  const entry = (at: number) => example(element!, name, at);
  const isNested = definitionOf(element!).type === 'array';
  return [
    own('entries', (size) => (isNested ? times(size / 2, entry) : times(size, entry))),
    ...(isNested ? [] : inside(element!, path, (value) => [merged(entry(0), value)])),
  ];
}

const parentAndName = (path: string) => /[^.]*\.[^.]*$/.exec(path)![0];

function merged(base: unknown, change: unknown): unknown {
  if (typeof base !== 'object' || base === null || Array.isArray(base)) return change;
  const fields = Object.entries(change as object).map(([key, one]) => [key, merged(base[key as never], one)]);
  return { ...base, ...Object.fromEntries(fields) };
}

describe('the limits of requests', () => {
  let cluster: TwoStacks;
  let user: TestApi;
  let deployer: TestApi;
  beforeEach(async () => {
    cluster = await TwoStacks.start();
    user = await cluster.user({ Stacks: ['shop'], Grants: [...hostGrants] });
    deployer = await cluster.user({ Name: 'deployer', Grants: [...hostGrants] });
  });
  afterEach(() => cluster.close());

  const web = (change: unknown = {}, name = 'shop_web') =>
    merged(serviceSpec(name, 'shop'), change) as object;
  const container = (ContainerSpec: object) => ({ TaskTemplate: { ContainerSpec } });
  const stack = (Compiled: object) => ({ Source: '', Compiled });
  const versionOf = (name: string) => cluster.service(name).Version.Index;
  /** A plan runs the checks of rights, the allocator, the orchestrator and the scheduler. */
  const plan = (change: unknown) =>
    user.post(`/services/shop_web/plan?version=${versionOf('shop_web')}`, web(change));
  const updateSwarm = (change: unknown) =>
    cluster.local.post(`/swarm/update?version=${cluster.host.store.cluster()!.Version.Index}`, change);
  const updateNode = (change: unknown) => {
    const { ID, Version, Spec } = cluster.host.store.list('node')[0]!;
    return cluster.local.post(`/nodes/${ID}/update?version=${Version.Index}`, merged(Spec, change));
  };
  let created = 0;
  const create = (path: string, base: object) => (change: unknown) =>
    deployer.post(path, merged({ Name: `n${created++}`, ...base }, change));
  const planNetwork = (change: unknown) =>
    user.post(
      '/stacks/shop/plan',
      stack({ Networks: [merged({ Name: 'shop_n', Labels: labelsOf('shop') }, change)] }),
    );

  for (const [kind, schema, send] of [
    ['service', serviceSchema, plan],
    ['cluster', schemas.swarmSpec, updateSwarm],
    ['node', schemas.nodeSpec, updateNode],
    ['secret', schemas.secretSpec, create('/secrets/create', { Data: base64('x') })],
    ['config', schemas.configSpec, create('/configs/create', { Data: base64('x') })],
    ['network', schemas.networkCreate, create('/networks/create', { Driver: 'overlay' })],
    ['stack’s network', schemas.networkSpec, planNetwork],
  ] as const) {
    it(`every field of a ${kind} is quick at its limit, and refused above it`, async () => {
      const fields = fieldsOf(schema);
      const sent = new Set<number>();
      assert.ok(fields.length >= 5);
      for (const { path, unit, withSize } of fields) {
        const { most } = limitOf(parentAndName(path), unit)!;
        // Ports and data have checks of their own, which other tests cover.
        if (most === Infinity) continue;
        // The service's own label counts too.
        const size = unit === 'entries' && path === '.Labels' ? most - 1 : most;
        const atLimit = await measured(`${path} at ${size}`, () => send(withSize(size)));
        assert.ok(!isLimited(atLimit, most), `${path}: ${atLimit.text.slice(0, 300)}`);
        const far = withSize(Math.min(most * 20, unit === 'entries' ? 20_000 : 1_100_000));
        assert.throws(() => checkLimits(far, ''), new RegExp(`limit of ${most} `), path);
        // One request for each limit shows that the handler checks it.
        if (sent.has(most)) continue;
        sent.add(most);
        assert.ok(isLimited(await measured(`${path} far above`, () => send(far)), most), path);
      }
    });
  }

  const clusterLabels = Object.values({
    ...clusterSettings,
    ...routeSettings,
    backupSettingLabels,
    allowLabel,
  })
    .flatMap((one): unknown[] => (typeof one === 'object' ? Object.values(one) : [one]))
    .filter((one): one is string => typeof one === 'string' && one.startsWith('shoal.'));
  for (const [kind, labels, send] of [
    ['service', optionDescriptions.map(({ label }) => label), plan],
    ['cluster', clusterLabels, updateSwarm],
  ] as const) {
    it(`every option of a ${kind} is quick at its limit, and refused above it`, async () => {
      assert.ok(labels.length > 15);
      for (const label of labels) {
        const { most } = limitOf(`Labels.${label}`, 'characters')!;
        const sendValue = (value: string) => measured(label, () => send({ Labels: { [label]: value } }));
        for (const pattern of ['9', '/', 'a_', 'a.@'])
          assert.ok(!isLimited(await sendValue(filled(pattern, most)), most));
        const above = await sendValue(filled('9', Math.min(most * 20, 1_100_000)));
        assert.ok(isLimited(above, most) && above.text.includes(label), above.text.slice(0, 300));
      }
    });
  }

  it('every field that a limit names exists, so that a renamed field keeps its limit', () => {
    const { swarmSpec, secretSpec, networkCreate, networkSpec } = schemas;
    const specs = [serviceSchema, swarmSpec, secretSpec, networkCreate, networkSpec, imageVolumesSchema];
    const record = schemas.stackRequest.pick({ Origin: true, Inputs: true });
    const paths = [...specs, record]
      .flatMap((schema) => fieldsOf(schema))
      .map(({ path }) => parentAndName(path));
    const labels = [...optionDescriptions.map(({ label }) => label), ...clusterLabels];
    const existing = [...new Set(paths), ...labels.map((label) => `Labels.${label}`)];
    const matchesOf = (field: string) => existing.filter((name) => patternOf([field]).test(name));
    const named = fieldLimits.flatMap(({ fields }) => fields);
    assert.deepEqual(
      named.filter((field) => matchesOf(field).length === 0),
      [],
    );
    // A name under any parent would still match if only one of its fields were renamed.
    assert.deepEqual(
      named
        .filter((field) => field.startsWith('*.'))
        .flatMap(matchesOf)
        .sort(),
      [
        '.Networks',
        'ContainerSpec.Configs',
        'ContainerSpec.Mounts',
        'ContainerSpec.Secrets',
        'IPAMOptions.Configs',
        'Images.Constraints',
        'Networks.Aliases',
        'Placement.Constraints',
        'Reservations.GenericResources',
        'TaskTemplate.Networks',
      ],
    );
  });

  it('the options that are lists work with as many items as allowed', async () => {
    await succeeds(updateSwarm({ Labels: { [allowLabel]: 'all' } }));
    for (const [label, item] of Object.entries({
      'shoal.depends-on': (at: number) => `s${at}`,
      'shoal.devices': (at: number) => `/dev/d${at}`,
      'shoal.security-opt': (at: number) => `apparmor=p${at}`,
      'shoal.backup.exclude': (at: number) => `/${at}`,
      [routeSettings.trustedProxiesLabel]: (at: number) => `10.0.${at >> 8}.${at & 255}`,
    })) {
      const { most } = limitOf(`Labels.${label}`, 'items')!;
      const send = label.includes('proxies')
        ? updateSwarm
        : create('/services/create', serviceSpec('', undefined));
      const sendItems = (count: number) =>
        measured(label, () => send({ Labels: { [label]: times(count, item).join() } }));
      await succeeds(sendItems(most));
      assert.ok(isLimited(await sendItems(most + 1), most), label);
    }
  });

  it('a service with many lists at their limits can be planned and deployed', async () => {
    const most = (field: string) => limitOf(field, 'entries')!.most;
    const mounts = times(most('.Mounts'), entries.Mounts!);
    await succeeds(cluster.local.post('/secrets/create', { Name: 'b', Data: base64('RESTIC_PASSWORD=x') }));
    await succeeds(
      updateSwarm({ Labels: { 'shoal.backup.target': '/backups', 'shoal.backup.secret': 'b' } }),
    );
    for (const version of [1, 2]) {
      const spec = web({
        Labels: { 'shoal.backup': '@daily', 'shoal.backup.exclude': times(500, (at) => `/x${at}`).join() },
        TaskTemplate: {
          ContainerSpec: {
            Mounts: mounts,
            Secrets: times(most('.Secrets'), (at) => ({ SecretName: 'shop_key', File: { Name: `f${at}` } })),
            Env: times(most('.Env'), (at) => `A${at}=${version}`),
          },
          Networks: [{ Target: 'shop_net', Aliases: times(most('.Aliases'), (at) => `a${at}`) }],
          Placement: { Constraints: times(most('.Constraints'), entries.Constraints!) },
        },
      });
      await succeeds(measured('plan', () => user.post('/stacks/shop/plan', stack({ Services: [spec] }))));
      await succeeds(measured('deploy', () => user.put('/stacks/shop', stack({ Services: [spec] }))));
    }
  });

  it('a service may change all of its published ports', async () => {
    for (const first of [10_000, 30_000]) {
      const Ports = times(mostPorts, (at) => ({ TargetPort: 1, PublishedPort: first + at }));
      const body = stack({ Services: [web({ EndpointSpec: { Ports } })] });
      const path = first === 10_000 ? '/stacks/shop' : '/stacks/shop/plan';
      await succeeds(
        measured('ports', () => user.send(first === 10_000 ? 'PUT' : 'POST', path, JSON.stringify(body))),
      );
    }
  });

  it('a stack may have as many objects as allowed, also with long chains of dependencies', async () => {
    const service = (at: number) => {
      const earlier = times(Math.min(at, 20), (back) => `s${at - back - 1}`);
      const Mounts = times(3, (one) => ({ Source: `shop_v${at}-${one}`, Target: `/${one}` }));
      return web(
        { ...container({ Mounts }), Labels: at > 0 ? { 'shoal.depends-on': earlier.join() } : {} },
        `shop_s${at}`,
      );
    };
    const other = (at: number) => ({ Name: `shop_o${at}`, Labels: labelsOf('shop') });
    const data = (at: number) => ({ ...other(at), Data: base64('x') });
    for (const [part, { most }, make] of [
      ['Services', limits.stackServices, service],
      ['Networks', limits.stackServices, other],
      ['Secrets', limits.stackData, data],
      ['Configs', limits.stackData, data],
    ] as const) {
      const body = (count: number) => stack({ [part]: times<unknown>(count, make) });
      await succeeds(measured(`plan ${part}`, () => user.post('/stacks/shop/plan', body(most))));
      await succeeds(measured(part, () => user.put('/stacks/shop', body(most))));
      assert.ok(isLimited(await measured(part, () => user.put('/stacks/shop', body(most * 5))), most));
    }
    const Services = times(11, (at) => web({ Mode: { Replicated: { Replicas: 100_000 } } }, `shop_r${at}`));
    assert.ok(
      isLimited(await user.post('/stacks/shop/plan', stack({ Services })), limits.stackReplicas.most),
    );
  });

  it('templates take little time and memory, whatever they contain', async () => {
    const Labels = Object.fromEntries(times(2_000, (at) => [`l${at}`, 'x']));
    const loops = (depth: number, body: string) =>
      '{{range $.Service.Labels}}'.repeat(depth) + body + '{{end}}'.repeat(depth);
    for (const [change, expected] of [
      [{ Env: [`{{${'/**/'.repeat(100_000)}`] }, /is not closed/],
      [{ Env: ['{{'.repeat(200_000)] }, /is not closed/],
      [{ Env: ['{{/* }}'.repeat(50_000)] }, /is not closed/],
      [{ Env: [`{{$a := "xx"}}${'{{$a := print $a $a}}'.repeat(40)}`] }, /limit of 100000 steps/],
      [{ Env: [loops(1, filled('x', 500_000))] }, /produces more than/],
      [{ Env: [loops(3, '')] }, /limit of 100000 steps/],
      [{ Env: times(10_000, () => loops(1, 'x')) }, /limit of 100000 steps/],
      [{ Hostname: loops(1, '{{.}}') }, /host name .* limit of 5000 steps/],
      [{ Env: [loops(1, '{{len $.Service.Labels}}')] }, /"Services"/],
      [{ Env: [times(40_000, (at) => `{{$v${at} := 1}}`).join('')] }, /"Services"/],
    ] as const) {
      const answer = await measured(String(expected), () => plan({ Labels, ...container(change) }));
      assert.match(answer.text, expected);
    }
  });

  it('a volume’s name with many templates is compared quickly with the names of other volumes', async () => {
    const node = cluster.host.store.list('node')[0]!;
    const Volumes = [{ Name: `shop_${filled('1', 60)}` }];
    cluster.host.apply([{ op: 'merge', kind: 'node', id: node.ID, fields: { Volumes } as never }]);
    const Mounts = [{ Source: `shop_${'{{.Task.Slot}}'.repeat(30)}x`, Target: '/a' }];
    await succeeds(measured('templates', () => plan(container({ Mounts }))));
  });

  it('other bodies and filters have limits too', async () => {
    const { local, host } = cluster;
    const task = testTask(host, cluster.service('shop_web').ID, { Slot: 2 });
    host.apply([{ op: 'create', kind: 'task', object: task }]);
    const list = (filters: object) =>
      local.get(`/services?filters=${encodeURIComponent(JSON.stringify(filters))}`);
    const Env = times(30_000, () => 'A=1');
    const general = limitOf('.Env', 'entries')!.most;
    for (const [most, send] of [
      [general, () => local.post(`/tasks/${task.ID}/exec`, { Cmd: ['true'], Env })],
      [general, () => user.post('/services/run', { Service: 'shop_web', Overrides: { Env } })],
      [general, () => user.post('/services/run', { Spec: web(container({ Env })) })],
      [
        general,
        () =>
          deployer.post('/services/create', { tasktemplate: { containerspec: { image: 'a', env: Env } } }),
      ],
      [limits.name.most, () => plan({ Labels: { [filled('a', 2_000)]: '' } })],
      [limits.body.most, () => plan(container({ Env: times(1_500_000, () => 1) }))],
      [limits.filter.most, () => list({ name: times(20_000, () => 'a') })],
      [limits.labelFilter.most, () => list({ label: times(101, () => 'a') })],
    ] as const) {
      const answer = await measured(String(send), send);
      assert.ok(isLimited(answer, most), `${send}: ${answer.text.slice(0, 300)}`);
    }
    const wrong = await measured('wrong types', () =>
      plan(container({ Env: times(limits.body.most - 20, () => 1) })),
    );
    assert.match(wrong.text, /expected string/);
  });

  it('a stored service above the limits can be deployed again, changed, run, rolled back and removed, but not grow', async () => {
    const { host } = cluster;
    const Hostname = '{{print "" ""}}'.repeat(2_000);
    const old = (count: number, Image = 'nginx') =>
      web(
        {
          TaskTemplate: {
            ContainerSpec: { Image, Hostname },
            Placement: { Constraints: times(count, entries.Constraints!) },
          },
        },
        'shop_old',
      );
    host.apply(createServiceChanges(readServiceSpec(old(3_000)), 0, () => newId(host.random)).changes);
    const deploy = (spec: object) => user.put('/stacks/shop', stack({ Services: [spec] }));
    const update = (spec: object, query = '') =>
      user.post(`/services/shop_old/update?version=${versionOf('shop_old')}${query}`, spec);
    await succeeds(deploy(old(3_000)));
    await succeeds(deploy(old(3_000, 'nginx:2')));
    await succeeds(user.post('/services/run', { Service: 'shop_old' }));
    for (const send of [deploy, update])
      assert.match(
        (await send(old(3_001))).json.message,
        /^service shop_old: Spec.TaskTemplate.Placement.Constraints must be within the limit of 2000 entries, but has 3001: use fewer/,
      );
    await succeeds(update(old(2_999)));
    for (const [change, rollBack] of [
      [update, () => update(old(1), '&rollback=previous')],
      [update, () => user.post(`/services/shop_old/rollback?to=1&version=${versionOf('shop_old')}`)],
      [deploy, () => user.post('/stacks/shop/rollback?to=4')],
    ] as const) {
      await succeeds(change(old(1)));
      await succeeds(rollBack());
      assert.ok(cluster.service('shop_old').Spec.TaskTemplate.Placement!.Constraints!.length > 2_000);
    }
    await succeeds(user.delete('/services/shop_old'));
  });
});
