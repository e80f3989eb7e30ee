/** Tests which services stay with a proxy that uses the Docker socket, and the routes that the note offers. lab/routes/proxy-project.ts uses real Traefik. */

import assert from 'node:assert/strict';
import { mapValues, type ProjectService } from '../../../../../cli/compose/project/project.ts';
import { decideMounts } from '../../../../../cli/compose/project-mounts/project-mounts.ts';
import type { Host } from '../../../../../cli/compose/project-mounts/survey.ts';
import type { ServiceSpec } from '../../../../../proto/objects/objects.ts';
import { plain } from '../../../../plain.ts';
import { shoaldLabels } from '../../../../shoald-labels.ts';

type Services = Record<string, ProjectService>;

interface Situation {
  /** The services that `up` names. */
  readonly only?: string[];
  /** The deployed services, each with the node that it is pinned to, or ''. */
  readonly deployed?: Record<string, string>;
  /** Each volume's node, and the service that uses it. */
  readonly volumes?: Record<string, [string, string?]>;
  readonly drained?: string[];
  readonly stock?: string[];
}

function decide(given: Services, { only, deployed = {}, volumes = {}, drained, stock }: Situation = {}) {
  const services = mapValues(given, (one) => ({ networks: { default: null }, ...one }));
  const networks = { default: { name: 'shop_default' }, edge: { name: 'my.edge', external: true } };
  const whole = { name: 'shop', services, networks };
  const chosen = Object.entries(services).filter(([key, one]) => only?.includes(key) ?? !one.profiles);
  const hosts = ['h1', 'h2', 'h3'].map((name) => {
    const Labels = stock?.includes(name) ? {} : { ...shoaldLabels };
    const node = {
      ID: name,
      Spec: { Role: 'worker', Availability: drained?.includes(name) ? 'drain' : 'active', Labels: {} },
      Description: { Hostname: name, Resources: {}, Engine: { EngineVersion: '28.5.2', Labels } },
      Status: { State: 'ready' },
    };
    const report = { NodeID: name, Volumes: [], VolumePaths: {}, Paths: {}, Containers: [] };
    return { id: name, name, node, report } as unknown as Host;
  });
  const { project, notes, refusals } = decideMounts({
    stackName: 'shop',
    project: { ...whole, services: Object.fromEntries(chosen) },
    whole,
    sources: [],
    local: new Map(),
    hosts,
    records: Object.entries(volumes).map(([Name, [Node, user]]) => {
      return { Name, Node, NodeID: Node, State: 'ready', Users: user ? [{ Service: `shop_${user}` }] : [] };
    }),
    deployed: Object.entries(deployed).map(([key, node]) => {
      const Placement = { Constraints: node ? [`node.id==${node}`] : [] };
      return { Name: `shop_${key}`, TaskTemplate: { ContainerSpec: {}, Placement } } as ServiceSpec;
    }),
  });
  const pins = Object.entries(project.services).flatMap(([key, { deploy }]) => {
    const node = /^node\.id==(.*)/.exec(deploy?.placement?.constraints?.at(-1) ?? '')?.[1];
    return node ? [{ key, node }] : [];
  });
  return {
    services: project.services,
    pinned: pins.map(({ key }) => key).join(' '),
    nodes: [...new Set(pins.map(({ node }) => node))].join(' '),
    notes: notes.join('\n'),
    refusal: refusals.join('\n'),
  };
}

const socket = { volumes: [{ type: 'bind', source: '/var/run/docker.sock', target: '/tmp/docker.sock' }] };
const traefik = (...command: string[]) => ({ image: 'traefik:v3.7', command, ...socket });
const proxy = traefik('--providers.docker', '--providers.docker.exposedByDefault=false');
const rule = (text: string) => ({ 'traefik.http.routers.web.rule': text });
const port = { 'traefik.http.services.web.loadbalancer.server.port': '3000' };
const web = { labels: { ...rule('Host(`a.example`)'), ...port } };
const virtual = { environment: { VIRTUAL_HOST: 'a.example' } };
const global = { deploy: { mode: 'global' } };
const socketProxy = { image: 'tecnativa/docker-socket-proxy', ...socket };
const withVolume = (source: string) => ({ ...web, volumes: [{ type: 'volume', source, target: '/data' }] });
const db = {};

describe('a project whose proxy uses the Docker socket', () => {
  const groups: [string, Services, string][] = [
    ['Traefik', { proxy, web, db }, 'proxy web'],
    ['Traefik with a configuration file', { proxy: traefik(), web, db }, 'proxy web'],
    ['Traefik for other projects', { proxy, db }, 'proxy'],
    ['a socket proxy', { proxy: { image: 'traefik' }, socketProxy, web, db }, 'proxy socketProxy web'],
    [
      'a global socket proxy',
      { proxy: { image: 'traefik' }, api: { ...socketProxy, ...global }, web },
      'proxy api web',
    ],
    ['a global proxy', { proxy: { ...proxy, ...global }, web, agent: { ...socket, ...global } }, 'proxy web'],
    ['only global services', { proxy: { ...proxy, ...global }, web: { ...web, ...global } }, ''],
    ['labels beside exposedByDefault', { proxy: traefik('--providers.docker'), web, db }, 'proxy web'],
    [
      'only exposedByDefault',
      { proxy: traefik('--providers.docker'), app: {}, db: { labels: { 'traefik.enable': 'false' } } },
      'proxy app',
    ],
    ['a default rule', { proxy: traefik('--providers.docker.defaultRule=x'), web, app: {} }, 'proxy web app'],
    ['the swarm provider', { proxy: traefik('--providers.swarm'), web }, ''],
    ['the swarm mode of Traefik 2', { proxy: traefik('--providers.docker.swarmMode=true'), web }, ''],
    ['the swarm provider in a file', { proxy: traefik(), web: { deploy: web } }, ''],
    ['Traefik without the socket', { proxy: { image: 'traefik' }, web }, ''],
    ['a proxy in an inactive profile', { proxy: { ...proxy, profiles: ['edge'] }, web }, ''],
    [
      'nginx-proxy',
      { proxy: { image: 'nginxproxy/nginx-proxy', ...socket }, acme: socket, virtual, db },
      'proxy acme virtual',
    ],
    ['a built proxy', { proxy: { ...socket, ports: [{ target: 80 }] }, virtual, db }, 'proxy virtual'],
    [
      'caddy-docker-proxy',
      {
        proxy: { image: 'lucaslorentz/caddy-docker-proxy:2', ...socket },
        app: { labels: { caddy_0: 'a.example' } },
        db,
      },
      'proxy app',
    ],
    ['another user of the socket', { portainer: { ...socket, ...web, ports: [{ target: 80 }] }, db }, ''],
  ];
  for (const [what, services, expected] of groups) {
    it(`keeps [${expected}] on one node with ${what}`, () => {
      const { pinned, nodes, notes, refusal } = decide(services);
      assert.deepEqual([pinned, nodes.length, refusal], [expected, expected ? 2 : 0, '']);
      assert.equal(/don't move when that node is down or drained/.test(notes), expected !== '');
      assert.doesNotMatch(notes, /global/);
    });
  }

  it('chooses the node that has the data, that a constraint names, or that an earlier deploy chose', () => {
    for (const node of ['h1', 'h2', 'h3']) {
      const others = ['h1', 'h2', 'h3'].filter((one) => one !== node);
      const constrained = { ...proxy, deploy: { placement: { constraints: [`node.hostname==${node}`] } } };
      const cases: [Services, Situation][] = [
        [{ proxy, web: withVolume('data') }, { volumes: { shop_data: [node] } }],
        [{ proxy, web }, { volumes: { 'shop_web.data.1': [node] } }],
        [{ proxy, web }, { deployed: { proxy: node } }],
        [
          { proxy, web },
          { deployed: { proxy: others[0]!, web: others[0]! }, drained: others },
        ],
        [
          { proxy, web },
          { only: ['web'], deployed: { proxy: node }, drained: [node] },
        ],
        [{ proxy, web }, { drained: others }],
        [{ proxy, web }, { stock: others }],
        [
          { proxy, web },
          { only: ['web'], deployed: { proxy: node } },
        ],
        [{ proxy: constrained, web }, { only: ['web'] }],
        [
          { proxy, web },
          { only: ['web'], deployed: { proxy: '' }, volumes: { shop_acme: [node, 'proxy'] } },
        ],
      ];
      for (const [services, situation] of cases)
        assert.equal(decide(services, situation).nodes, node, JSON.stringify(situation));
    }
  });

  it('says how to leave a drained node that has the data', () => {
    const { nodes, notes } = decide(
      { proxy, web: withVolume('data') },
      { volumes: { shop_data: ['h2'] }, drained: ['h2'] },
    );
    assert.equal(nodes, 'h2');
    assert.match(notes, /Node h2 takes no tasks now.*down`.*shoal volume move/);
  });

  it('needs no slot pins, which would keep the services on their node after `down`', () => {
    assert.equal(decide({ proxy, web }).services.web?.deploy?.labels, undefined);
  });

  it('refuses services whose volumes are on different nodes', () => {
    const services = { proxy, one: withVolume('a'), two: withVolume('b') };
    const { refusal } = decide(services, { volumes: { shop_a: ['h1'], shop_b: ['h2'] } });
    assert.match(refusal, /shop_a \(on h1\) and volume shop_b \(on h2\).*shoal volume move/);
  });

  it('names a command that brings a proxy of an inactive profile to its services’ new node', () => {
    const services = { proxy: { ...proxy, profiles: ['prod'] }, web };
    const first = decide(services, { deployed: { proxy: 'h3', web: 'h3' }, drained: ['h3'] });
    assert.match(plain(first.notes), /Run `shoal compose up -d proxy`/);
    const next = decide(services, {
      only: ['proxy'],
      deployed: { proxy: 'h3', web: first.nodes },
      drained: ['h3'],
    });
    assert.deepEqual([next.pinned, next.nodes, first.nodes === 'h3'], ['proxy', first.nodes, false]);
  });

  it('names the services that `up SERVICE` leaves on other nodes', () => {
    const notesWith = (node: string) =>
      decide({ proxy, web }, { only: ['web'], deployed: { proxy: node } }).notes;
    assert.match(notesWith(''), /^proxy: must run on that node too/m);
    assert.doesNotMatch(notesWith('h1'), /must run/);
  });

  it('asks for a constraint if the proxy is in another project', () => {
    const app = { ...web, networks: { edge: null } };
    assert.match(
      decide({ app }).notes,
      /^app: a proxy in another .*node.hostname==NODE.*\n.*a.example=3000$/,
    );
    const deploy = { placement: { constraints: ['node.hostname == h1'] } };
    const { notes, services } = decide({ app: { ...app, deploy } });
    assert.deepEqual([notes, services.app?.labels?.['traefik.docker.network']], ['', 'my-edge']);
  });

  it('passes `expose` on to nginx-proxy, and warns about names of containers', () => {
    const gen = { image: 'nginxproxy/docker-gen', command: ['-notify-sighup', 'nginx'], ...socket };
    const { services, notes } = decide({ gen, app: { ...virtual, expose: ['3000'] } });
    assert.equal(services.app?.environment?.VIRTUAL_PORT, '3000');
    assert.match(notes, /^gen: won't find a container by its container_name/m);
  });

  const labelled = (labels: object) => ({ labels: { ...web.labels, ...labels } });
  const middleware = (kind: string) =>
    labelled({ 'traefik.http.routers.web.middlewares': 'm', [`traefik.http.middlewares.m.${kind}`]: 'x' });
  const caddy = { caddy: 'a.example, b.example', 'caddy.reverse_proxy': '{{upstreams 81}}' };
  const routes: [ProjectService, string?][] = [
    [labelled(rule('Host(`a.example`) || Host(`b.example`)')), 'a.example=3000,b.example=3000'],
    [
      labelled(rule('Host(`a.example`, `b.example`) && PathPrefix(`/api`)')),
      'a.example/api=3000,b.example/api=3000',
    ],
    [middleware('redirectscheme.scheme'), 'a.example=3000'],
    [{ labels: rule('Host(`a.example`)'), expose: ['90/tcp', 100] }, 'a.example=90'],
    [
      { environment: { VIRTUAL_HOST: 'a.example', VIRTUAL_PORT: '81', VIRTUAL_PATH: '/x' } },
      'a.example/x=81',
    ],
    [{ labels: caddy }, 'a.example=81,b.example=81'],
    [{ labels: { ...caddy, 'caddy.basic_auth.ann': 'x' } }],
    [middleware('basicauth.users')],
    [labelled(rule('Host(`a.example`) && ClientIP(`10.0.0.0/8`)'))],
    [labelled(rule('(Host(`a.example`) || Host(`b.example`)) && PathPrefix(`/api`)'))],
    [labelled({ 'traefik.http.services.web.loadbalancer.server.scheme': 'https' })],
    [labelled({ 'traefik.http.services.other.loadbalancer.server.port': '81' })],
    [{ environment: { VIRTUAL_HOST: 'app.*', VIRTUAL_PORT: '81' } }],
    [virtual],
  ];
  for (const [app, route] of routes) {
    it(`offers ${route ?? 'no route'} for ${JSON.stringify(app)}`, () => {
      const line = route ? `shoal.route=${route}` : 'translate its rules and port yourself';
      assert.equal(decide({ proxy, app }).notes.split('\n').at(-1), `  app: ${line}`);
    });
  }
});
