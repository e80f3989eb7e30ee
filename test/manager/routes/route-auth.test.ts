/** Tests what the API does with routes that have the option `auth`. */
import assert from 'node:assert/strict';
import { buildServiceState } from '../../../manager/dispatcher/endpoints/endpoint-state.ts';
import { whyCannotServeRoutes } from '../../../manager/model/routes/route-servers.ts';
import { clientHeader } from '../../../proto/api/client-header.ts';
import { type RouteList, targetText } from '../../../proto/api/routes.ts';
import { asId } from '../../../proto/objects/ids.ts';
import { dataPlaneLabel, engineIdLabel } from '../../../proto/objects/node-labels.ts';
import { authForLabel } from '../../../proto/routes/auth.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import { serviceSpec, succeeds, TwoStacks } from '../api/access/two-stacks.ts';
import { type TestApi, testNode } from '../api/host.ts';

function labelled(name: string, labels: Record<string, string> = {}) {
  const spec = serviceSpec(name, name.split('_')[0], { Image: 'nginx' });
  return { ...spec, Labels: { ...spec.Labels, ...labels } };
}
const routed = (name: string, route: string) => labelled(name, { 'shoal.route': route });

describe('api: routes with the option auth', () => {
  let cluster: TwoStacks;
  let api: TestApi;
  beforeEach(async () => {
    cluster = await TwoStacks.start();
    api = cluster.local;
    await api.post('/networks/create', { Name: 'ingress', Driver: 'overlay', Ingress: true });
  });
  afterEach(() => cluster.close());

  const create = (spec: object, client = api) => client.post('/services/create', spec);
  const update = (spec: { Name: string }, client = api, headers = {}) =>
    client.post(
      `/services/${spec.Name}/update?version=${cluster.service(spec.Name).Version.Index}`,
      spec,
      headers,
    );
  const byShoal = { [clientHeader]: packageVersion() };
  const deploy = (...Services: object[]) =>
    api.put('/stacks/wiki', { Source: 'x', Compiled: { Services, Secrets: [], Networks: [], Configs: [] } });
  const stateOf = (name: string) => buildServiceState(cluster.host.store, cluster.service(name).ID)!;
  function addOlderNode() {
    const node = testNode(asId('edge'), 'edge', 'worker');
    node.Description.Engine.Labels = { [engineIdLabel]: 'e', [dataPlaneLabel]: 'vxlan' };
    cluster.host.apply([{ op: 'create', kind: 'node', object: node }]);
    return node;
  }

  it('a deploy puts the service that is asked on the ingress network, and keeps a wider scope', async () => {
    const specs = [
      routed('wiki_app', 'a.example.com=80 auth=sso:4180'),
      labelled('wiki_sso'),
      labelled('wiki_db'),
    ];
    assert.doesNotMatch((await deploy(...specs)).text, /answers 503/);
    const reach = (name: string) => [stateOf(name).options![authForLabel], stateOf(name).networks!.length];
    assert.deepEqual(
      [reach('wiki_sso'), reach('wiki_db')],
      [
        ['stack', 1],
        [undefined, 0],
      ],
    );
    await succeeds(update(labelled('wiki_sso', { [authForLabel]: 'cluster' })));
    await succeeds(deploy(...specs));
    assert.deepEqual(reach('wiki_sso'), ['cluster', 1]);
  });

  it('a deploy with a wrong name is refused, but a service that was removed later doesn’t hold up deploys', async () => {
    const asking = (name: string) => routed('wiki_app', `a.example.com=80 auth=${name}:4180`);
    await succeeds(deploy(asking('sso'), labelled('wiki_sso')));
    const refused = await deploy(asking('soo'), labelled('wiki_sso'));
    assert.match(refused.json.message, /a.example.com would answer 503, because there is no service soo/);
    await succeeds(api.delete('/services/wiki_sso'));
    assert.match((await succeeds(deploy(asking('sso')))).text, /a.example.com answers 503/);
  });

  it('warns in the same words about a missing service and about another stack’s', async () => {
    const user = await cluster.user({ Stacks: ['shop'], Grants: ['domain:example.com'] });
    const spec = routed('shop_app', 'a.example.com=80 auth=bank_sso:4180/');
    const warning = /no service bank_sso that its option auth may ask.*auth-for=stack/;
    assert.match((await create(spec, user)).text, warning);
    await succeeds(create(labelled('bank_sso', { [authForLabel]: 'stack' })));
    for (const client of [user, api]) assert.match((await update(spec, client)).text, warning);
    await succeeds(update(labelled('bank_sso', { [authForLabel]: 'cluster' })));
    for (const client of [user, api]) assert.doesNotMatch((await update(spec, client)).text, warning);
  });

  it('is inherited, and neither a removal nor another client’s update ends it', async () => {
    await succeeds(create(routed('bank_app', 'a.example.com=80 auth=sso:4180/verify')));
    await succeeds(create(routed('shop_api', 'a.example.com/api=80')));
    assert.match((await api.delete('/services/bank_app')).json.message, /would lose the option auth/);
    assert.match((await update(routed('bank_app', 'a.example.com=81'))).text, /keeps its protection/);
    const { Routes }: RouteList = (await api.get('/swarm/routes')).json;
    assert.deepEqual(Routes.map(targetText), ['81 auth=sso:4180/verify', '80 (auth of a.example.com)']);
  });

  it('a limited user can’t replace the service that protects another stack’s route', async () => {
    const user = await cluster.user({ Stacks: ['shop'], Grants: ['domain:example.com'] });
    await succeeds(create(labelled('id_sso', { [authForLabel]: 'cluster' })));
    await succeeds(create(routed('shop_app', 'a.example.com=80 auth=id_sso:4180')));
    await succeeds(create(routed('bank_api', 'a.example.com/api=80')));
    const changed = await update(routed('shop_app', 'a.example.com=80 auth=mine:80'), user, byShoal);
    assert.match(changed.json.message, /shares its protection/);
    const shadow = await create(labelled('shop_id_sso', { [authForLabel]: 'stack' }), user);
    assert.match(shadow.json.message, /would ask service shop_id_sso in place of its present service/);
  });

  it('is refused while a node of the previous release serves routes', async () => {
    addOlderNode();
    for (const spec of [
      routed('shop_app', 'a.example.com=80 auth=sso:80'),
      labelled('shop_sso', { [authForLabel]: 'stack' }),
    ])
      assert.match(
        (await create(spec)).json.message,
        /auth(-for)? while node edge still runs the previous release/,
      );
  });

  it('keeps such a node from serving routes later, and gives it the route only closed', async () => {
    await succeeds(create(routed('shop_app', 'a.example.com=80 auth=sso:80 allow=10.0.0.0/8')));
    assert.match(whyCannotServeRoutes(cluster.host.store, addOlderNode())!, /must be upgraded first/);
    assert.match(stateOf('shop_app').options!['shoal.route']!, /,a\.example\.com=80 allow=0\.0\.0\.0\/32$/);
  });
});
