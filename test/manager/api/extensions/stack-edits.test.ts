/** Tests deploys that are edits of a stack's stored file. */
import assert from 'node:assert/strict';
import { type CompiledStack, deployBody } from '../../../../proto/api/stacks.ts';
import type { ServiceSpec } from '../../../../proto/objects/objects.ts';
import { changeLine, fieldChanges } from '../../../../proto/objects/spec-diff.ts';
import { compile } from '../../../cli/compose/compiler/files.ts';
import { TestApi } from '../host.ts';

const file = `services:
  web:
    image: web:1
    command: [serve, --fast]
    environment: {MODE: live}
    ports: ["8080:80"]
    deploy: {replicas: 2, placement: {constraints: [node.role==manager]}}
  db:
    image: db:1
    volumes: [/scratch]
`;

describe('api: edits of a stored file', () => {
  let api: TestApi;
  beforeEach(async () => {
    api = await TestApi.start();
    await api.post('/networks/create', { Name: 'ingress', Driver: 'overlay', Ingress: true });
    assert.equal((await api.put('/stacks/app', deployBody(compile(file), false))).status, 200);
  });
  afterEach(() => api.close());

  const service = (name: string) => api.host.store.find('service', 'name', `app_${name}`)[0]!;
  const update = async (name: string, change: (spec: ServiceSpec) => void) => {
    const { Spec, Version } = structuredClone(service(name));
    change(Spec);
    const answer = await api.post(`/services/app_${name}/update?version=${Version.Index}`, Spec);
    assert.equal(answer.status, 200, answer.text);
  };
  const edit = (from: string, to: string) => {
    const { source, services } = compile(file);
    const original = { Source: source, Services: services };
    return api.put('/stacks/app', deployBody({ ...compile(file.replace(from, to)), original }, false));
  };
  /** Changes what the file has, and adds settings beside those of the file. */
  const updateByHand = () =>
    update('web', ({ Mode, Labels, TaskTemplate, EndpointSpec }) => {
      Mode.Replicated!.Replicas = 5;
      Labels.owner = 'ann';
      TaskTemplate.ContainerSpec.Image = `web:hotfix@sha256:${'a'.repeat(64)}`;
      TaskTemplate.ContainerSpec.Env!.push('TOKEN=hush');
      TaskTemplate.Placement!.Constraints!.push('node.labels.disk==ssd');
      TaskTemplate.Placement!.Platforms = [{ Architecture: 'amd64', OS: 'linux' }];
      EndpointSpec!.Ports!.push({ PublishedPort: 9000, TargetPort: 90 });
    });

  const cases: readonly (readonly [from: string, to: string, ...changes: RegExp[]])[] = [
    ['MODE: live', 'MODE: test', /^ContainerSpec.Env: -MODE=live \+MODE=test$/],
    ['MODE: live', 'MODE: live, NEW: x', /^ContainerSpec.Env: \+NEW=x$/],
    ['environment: {MODE: live}', '', /^ContainerSpec.Env: -MODE=live$/],
    ['replicas: 2', 'replicas: 3', /^Mode.Replicas: 5 → 3$/],
    ['--fast', '--slow', /^ContainerSpec.Args: .* → \["serve","--slow"\]$/],
    ['ports: ["8080:80"]', '', /^EndpointSpec.Ports 8080:80\/tcp: .* → \(not set\)$/],
    [', placement: {constraints: [node.role==manager]}', '', /^Placement.Constraints: -node.role==manager$/],
    ['web:1', 'web:2', /stack.image: web:1 → web:2$/, /Image: .* → web:2$/, /Platforms: .* → \(not set\)$/],
  ];
  for (const [from, to, ...expected] of cases) {
    it(`changes nothing else when "${from}" becomes "${to}"`, async () => {
      await updateByHand();
      const [web, db] = [service('web'), service('db')];
      const answer = await edit(from, to);
      assert.equal(answer.status, 200, answer.text);
      const changes = fieldChanges(web.Spec, service('web').Spec).map(changeLine);
      assert.equal(changes.length, expected.length, changes.join('\n'));
      for (const [at, pattern] of expected.entries()) assert.match(changes[at]!, pattern);
      assert.deepEqual(service('db'), db);
    });
  }

  it('names the fields in which a service differs from the file, without their values', async () => {
    await update('web', ({ TaskTemplate }) => void TaskTemplate.ContainerSpec.Env!.push('TOKEN=hush'));
    const { Warnings } = (await edit('db:1', 'db:2')).json;
    const ofWeb = Warnings.filter((warning: string) => warning.includes('app_web'));
    assert.deepEqual(ofWeb, ['service app_web differs from the file, and stays so, in: ContainerSpec.Env']);
  });

  it('keeps the protection that a route got from a flag, in the edit and in the next deploy', async () => {
    const routed = (port: number, more = '') =>
      compile(`services: {web: {image: web, deploy: {labels: {shoal.route: a.example=${port}${more}}}}}`);
    const deploy = async (compiled: CompiledStack) => {
      const answer = await api.put('/stacks/app', deployBody(compiled, false));
      assert.equal(answer.status, 200, answer.text);
      const { Labels } = service('web').Spec;
      return [Labels['shoal.route'], Labels['shoal.drain']];
    };
    const { source, services } = routed(80);
    await deploy(routed(80));
    await update('web', ({ Labels }) => {
      Labels['shoal.route'] += ' allow=192.0.2.0/24';
    });
    const route = 'a.example=81 allow=192.0.2.0/24';
    const original = { Source: source, Services: services };
    assert.deepEqual(await deploy({ ...routed(81, ', shoal.drain: at-once'), original }), [route, 'at-once']);
    assert.deepEqual(await deploy(routed(81)), [route, undefined]);
  });

  for (const [byFlags, edited, expected] of [
    ['a.test=90,b.test=80', 'a.test=80,b.test=81', 'a.test=90,b.test=81'],
    ['a.test=90,b.test=80', 'a.test=80 sticky,b.test=80', 'a.test=90 sticky,b.test=80'],
    ['a.test=90,b.test=80', 'a.test=81', 'a.test=81'],
    ['b.test=80,c.test=80', 'a.test=80,b.test=81', 'b.test=81,c.test=80'],
    ['a.test=https://b.test,b.test=80', 'a.test=81,b.test=80', 'a.test=81,b.test=80'],
    ['a.test=90,b.test=80', undefined, undefined],
    ['a.test=90,b.test=80', 'a.test=80,b.test', /lacks the port/],
  ] as const)
    it(`applies the edit "${edited}" to the routes "${byFlags}"`, async () => {
      const routed = (routes?: string) =>
        compile(JSON.stringify({ services: { web: { image: 'web', labels: { 'shoal.route': routes } } } }));
      const stored = routed('a.test=80,b.test=80');
      await api.put('/stacks/app', deployBody(stored, false));
      await update('web', ({ Labels }) => {
        Labels['shoal.route'] = byFlags;
      });
      const original = { Source: stored.source, Services: stored.services };
      const answer = await api.put('/stacks/app', deployBody({ ...routed(edited), original }, false));
      if (expected instanceof RegExp) return assert.match(answer.json.message, expected);
      assert.equal(answer.status, 200, answer.text);
      assert.equal(service('web').Spec.Labels['shoal.route'], expected);
    });

  it('is refused after another deploy', async () => {
    await api.put('/stacks/app', deployBody(compile(file.replace('web:1', 'web:7')), false));
    const { status, json } = await edit('db:1', 'db:2');
    assert.equal(status, 409);
    assert.match(json.message, /since you opened its file, so nothing was done/);
  });

  it('does not bring back a service that was removed', async () => {
    await api.delete('/services/app_db');
    assert.match((await edit('db:1', 'db:2')).json.message, /app_db was removed/);
    assert.deepEqual((await edit('web:1', 'web:2')).json.Created, []);
  });
});
