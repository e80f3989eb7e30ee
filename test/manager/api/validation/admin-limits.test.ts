/** Tests that an admin can create the stacks that 0.4.0 accepted, and that other users keep the limits. */
import assert from 'node:assert/strict';
import { adminFactor } from '../../../../proto/options/limits.ts';
import { base64, labelsOf, serviceSpec, succeeds, TwoStacks } from '../access/two-stacks.ts';
import type { TestApi } from '../host.ts';

const times = <T>(length: number, make: (at: number) => T): T[] =>
  Array.from({ length }, (_, at) => make(at));
const Labels = labelsOf('old');
const web = (container: object = {}, task: object = {}) => serviceSpec('old_web', 'old', container, task);
const labelled = (more: object) => ({ ...web(), Labels: { ...Labels, ...more } });
const mounts = (count: number) =>
  web({ Mounts: times(count, (at) => ({ Source: `old_v${at}`, Target: `/${at}` })) });
const stack = (Compiled: object) => ({ Source: '', Compiled });
/** Each action takes two steps. */
const steps = (count: number) => '{{.Task.Slot}}'.repeat(Math.ceil(count / 2));

/** Each row makes a stack with a value of a given size. */
const named: [name: string, limit: number, compiled: (size: number) => object][] = [
  ['mounts', 250, (size) => ({ Services: [mounts(size)] })],
  [
    'preferences',
    100,
    (size) => ({
      Services: [
        web(
          {},
          {
            Placement: {
              Preferences: times(size, (at) => ({ Spread: { SpreadDescriptor: `node.labels.a${at}` } })),
            },
          },
        ),
      ],
    }),
  ],
  [
    'constraints',
    2_000,
    (size) => ({
      Services: [web({}, { Placement: { Constraints: times(size, (at) => `node.labels.a!=${at}`) } })],
    }),
  ],
  [
    'label-items',
    500,
    (size) => ({ Services: [labelled({ 'shoal.depends-on': times(size, (at) => `s${at}`).join() })] }),
  ],
  ['services', 500, (size) => ({ Services: times(size, (at) => serviceSpec(`old_s${at}`, 'old')) })],
  [
    'secrets',
    2_000,
    (size) => ({ Secrets: times(size, (at) => ({ Name: `old_s${at}`, Labels, Data: base64('x') })) }),
  ],
];

const unbounded: Record<string, object> = {
  variables: web({ Env: times(260_000, (at) => `A${at}=`) }),
  'a long argument': web({ Args: ['x'.repeat(3e6)] }),
  'a long name of a label': labelled({ ['a'.repeat(100_000)]: '' }),
  'long targets of mounts': web({
    Mounts: times(3, (at) => ({ Type: 'tmpfs', Target: `/${at}`.repeat(100_000) })),
  }),
  'a long route label': labelled({ 'shoal.route': `a.test=80${' '.repeat(2e6)}sticky` }),
  headroom: labelled({ 'shoal.volume.headroom': '4000g' }),
};

describe('the limits of an admin’s requests', function () {
  this.timeout(120_000);
  let cluster: TwoStacks;
  let admin: TestApi;
  let user: TestApi;
  beforeEach(async () => {
    cluster = await TwoStacks.start();
    await cluster.local.post('/networks/create', { Name: 'ingress', Driver: 'overlay', Ingress: true });
    admin = await cluster.user({ Name: 'ann', Role: 'admin' });
    user = await cluster.user({ Stacks: ['old'], Grants: ['domain:test'] });
  });
  afterEach(() => cluster.close());

  const limitWarnings = (warnings: string[] = []) =>
    warnings.filter((one) => /only admins may exceed|counts as only 1024g/.test(one));
  async function refusal(client: TestApi, body: object): Promise<string> {
    const { status, json } = await client.put('/stacks/old', body);
    assert.equal(status, 400);
    return json.message;
  }
  async function warns(body: object): Promise<void> {
    assert.equal(limitWarnings((await succeeds(admin.put('/stacks/old', body))).json.Warnings).length, 1);
  }

  for (const [what, spec] of Object.entries(unbounded))
    it(`${what}: an admin gets one warning, and a user is refused`, async () => {
      const body = stack({ Services: [spec] });
      assert.match(await refusal(user, body), /must be (within the limit|at most)/);
      await warns(body);
    });

  for (const [name, limit, compiled] of named)
    it(`${name}: an admin gets a warning up to a bound, and can raise it, but not for users`, async () => {
      const bound = limit * adminFactor;
      const above = stack(compiled(bound + 1));
      assert.match(
        await refusal(admin, above),
        new RegExp(`limit of ${bound} .*--limit ${name}=${bound + 1}"`),
      );
      await warns(stack(compiled(bound)));
      await succeeds(cluster.raiseLimits(`${name}=${bound + 1}`));
      assert.match(await refusal(user, above), new RegExp(`limit of ${limit} (?!.*--limit)`));
      await warns(above);
      await succeeds(user.put('/stacks/old', above));
    });

  it('counts templates and tasks up to the raised bound', async () => {
    const Mode = { Replicated: { Replicas: 100_000 } };
    for (const [name, Services] of [
      [
        'name-templates',
        [web({ Mounts: times(60, (at) => ({ Source: `old_v${at}${steps(400)}`, Target: `/${at}` })) })],
      ],
      ['templates', [web({ Env: times(6, (at) => `A${at}=${steps(70_000)}`) })]],
      ['tasks', times(41, (at) => ({ ...serviceSpec(`old_s${at}`, 'old'), Mode }))],
    ] as const) {
      assert.match(await refusal(admin, stack({ Services })), new RegExp(`--limit ${name}=`));
      await succeeds(cluster.raiseLimits(`${name}=5000000`));
      await warns(stack({ Services }));
    }
  });

  it('warns in the requests of the docker CLI, of a one-off container and of an import', async () => {
    const created = await succeeds(admin.post('/services/create', mounts(251)));
    const version = cluster.service('old_web').Version.Index;
    const updated = await succeeds(admin.post(`/services/old_web/update?version=${version}`, mounts(252)));
    const objects = {
      Networks: [],
      Configs: [],
      Secrets: [],
      Services: [{ ...mounts(251), Name: 'old_api' }],
    };
    const imported = await succeeds(
      admin.post('/swarm/import', { Origin: 'a', DryRun: false, NodeLabels: {}, ...objects }),
    );
    assert.deepEqual(imported.json.refused, []);
    const large = { Name: 'old_other', Labels: { ...Labels, a: 'x'.repeat(2e6) } };
    const network = await succeeds(admin.post('/networks/create', { ...large, Driver: 'overlay' }));
    for (const warnings of [
      created.json.Warnings,
      updated.json.Warnings,
      imported.json.warnings,
      [network.json.Warning],
    ])
      assert.equal(limitWarnings(warnings).length, 1);
    for (const kind of ['secrets', 'configs'])
      await succeeds(admin.post(`/${kind}/create`, { ...large, Data: base64('x') }));
    await succeeds(admin.post('/services/run', { Spec: mounts(253) }));
  });
});
