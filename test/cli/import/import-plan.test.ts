import assert from 'node:assert/strict';
import { formatSummary } from '../../../cli/import/import-command.ts';
import { planImport, type SourceSwarm, sharedSubnets } from '../../../cli/import/import-plan.ts';
import { parseSource } from '../../../cli/import/swarm-reader.ts';
import type { NetworkResource } from '../../../proto/api/docker.ts';

const network = (Name: string, over: Partial<NetworkResource> = {}): NetworkResource => ({
  Id: `id-${Name}`,
  Name,
  Driver: 'overlay',
  Scope: 'swarm',
  Labels: null,
  Options: { 'com.docker.network.driver.overlay.vxlanid_list': '4097' },
  IPAM: { Config: [{ Subnet: '10.0.1.0/24', Gateway: '10.0.1.1' }] },
  ...over,
});
const service = (Name: string, container: object, over: object = {}) => ({
  ID: `id-${Name}`,
  Spec: { Name, Labels: { of: Name }, TaskTemplate: { ContainerSpec: container, ...over } },
});

function swarm(over: Partial<Record<keyof SourceSwarm, unknown>> = {}): SourceSwarm {
  return {
    cluster: { ID: 'c1' },
    networks: [
      network('front', { Attachable: true, Labels: { a: 'b' } }),
      network('ingress', { Ingress: true }),
      network('host', { Driver: 'host' }),
      network('lan', { Driver: 'macvlan' }),
      network('docker_gwbridge', { Driver: 'bridge', Scope: 'local' }),
    ],
    configs: [{ ID: 'x', Spec: { Name: 'conf', Labels: null, Data: 'YQ==' } }],
    secrets: [
      { ID: 'y', Spec: { Name: 'key', Labels: { s: '1' } } },
      { ID: 'z', Spec: { Name: 'vault', Driver: { Name: 'vault-plugin' } } },
    ],
    services: [
      service(
        'web',
        { Image: 'nginx:1@sha256:abc', Secrets: [{ SecretName: 'key', SecretID: 'y' }] },
        { Networks: [{ Target: 'id-front', Aliases: ['w'] }, { Target: 'id-host' }] },
      ),
      service('plug', {}, { Runtime: 'plugin' }),
    ],
    nodes: [
      { ID: 'n1', Spec: { Labels: { disk: 'ssd' } }, Description: { Hostname: 'h1' } },
      { ID: 'n2', Spec: {}, Description: { Hostname: 'h2' } },
    ],
    tasks: [],
    clusterVolumes: ['data'],
    ...over,
  } as SourceSwarm;
}
const nothing = {
  secrets: new Map<string, string>(),
  secretsHere: new Set(['vault-of-ours']),
  keepSubnets: false,
};

describe('import: the request to the manager', () => {
  it('names the most recent host of each slot that has volumes', () => {
    const task = (NodeID: string, day: number, ContainerID: string) => ({
      ServiceID: 'id-db',
      Slot: 1,
      NodeID,
      CreatedAt: `2026-01-0${day}T00:00:00Z`,
      Status: { ContainerStatus: { ContainerID } },
    });
    const services = [service('db', { Mounts: [{ Type: 'volume', Source: 'data' }] })];
    const tasks = [task('n2', 2, 'b'), task('n1', 3, ''), task('n1', 1, 'a')];
    const { body } = planImport(swarm({ services, tasks }), nothing);
    assert.deepEqual(body.Tasks, [{ Service: 'db', Slot: 1, Hostname: 'h2' }]);
  });

  it('keeps names, labels, digests and options; replaces ids by names and leaves out assigned vxlan ids', () => {
    const { body } = planImport(swarm(), nothing);
    assert.deepEqual(body.Networks, [
      {
        Name: 'front',
        Labels: { a: 'b' },
        DriverConfiguration: { Name: 'overlay' },
        Scope: 'swarm',
        Attachable: true,
      },
    ]);
    assert.deepEqual(body.Configs, [{ Name: 'conf', Labels: {}, Data: 'YQ==' }]);
    assert.deepEqual(body.NodeLabels, { h1: { disk: 'ssd' } });
    const [web] = body.Services as unknown as SourceSwarm['services'][number]['Spec'][];
    assert.equal(web!.TaskTemplate.ContainerSpec!.Image, 'nginx:1@sha256:abc');
    assert.deepEqual(web!.TaskTemplate.Networks, [{ Target: 'front', Aliases: ['w'] }, { Target: 'host' }]);
    assert.equal(body.Services.length, 1);
    const [kept] = planImport(swarm(), { ...nothing, keepSubnets: true }).body.Networks;
    assert.deepEqual((kept!.IPAMOptions as { Configs: unknown }).Configs, [
      { Subnet: '10.0.1.0/24', Gateway: '10.0.1.1' },
    ]);
  });

  it('imports the secrets whose content is given, and names the services that need the remaining secrets', () => {
    const { body, untaken } = planImport(swarm(), { ...nothing, secrets: new Map([['key', 'aHVzaA==']]) });
    assert.deepEqual(body.Secrets, [{ Name: 'key', Labels: { s: '1' }, Data: 'aHVzaA==' }]);
    assert.ok(!untaken.some(({ what }) => what === 'secret key'));
    const here = planImport(swarm(), { ...nothing, secretsHere: new Set(['key']) });
    assert.ok(!here.untaken.some(({ what }) => what === 'secret key'), 'it is here already');
    const told = planImport(swarm(), { ...nothing, secrets: new Map([['nobody', '']]) }).untaken;
    const text = told.map(({ what, why }) => `${what}: ${why}`).join('\n');
    assert.match(text, /secret key: .*\(needed by web\): give it with --secret key=FILE/);
    assert.match(text, /secret vault: its content comes from the plugin vault-plugin \(no service uses it\)/);
    assert.match(text, /network lan: its driver is macvlan/);
    assert.match(text, /service plug: it runs no containers \(runtime plugin\)/);
    assert.match(text, /volume data: it is provided by a CSI plugin/);
    assert.match(text, /--secret nobody: the swarm has no secret of this name/);
  });

  it('reports subnets that would exist twice on a host', () => {
    assert.match(sharedSubnets(swarm(), ['10.0.0.0/16'], [])!.why, /networks front, ingress, host, lan/);
    assert.match(
      sharedSubnets(swarm(), ['10.0.0.0/8'], ['10.0.1.0/24'])!.why,
      /networks front, ingress, host, lan/,
    );
    assert.equal(sharedSubnets(swarm(), ['10.0.0.0/8'], ['10.57.0.0/24']), undefined);
    assert.equal(sharedSubnets(swarm(), ['10.128.0.0/16'], []), undefined);
  });

  it('accepts sockets and ports, and explains how to use ssh', () => {
    assert.deepEqual(parseSource('unix:///x.sock', undefined), { kind: 'unix', path: '/x.sock' });
    const tcp = { kind: 'tcp', hostname: 'h', port: 2375, certPath: undefined };
    assert.deepEqual(parseSource('tcp://h:2375', undefined), tcp);
    assert.deepEqual(parseSource('ssh://root@h1', undefined), {
      kind: 'ssh',
      destination: 'root@h1',
      port: undefined,
      isEngine: true,
    });
    assert.throws(() => parseSource('h1', undefined), /write ssh:.*, unix:\/\/\/PATH or tcp/);
  });

  it('prints each object once, with a symbol for its change', () => {
    const summary = {
      created: [{ kind: 'service' as const, name: 'a' }],
      existing: [{ kind: 'config' as const, name: 'b' }],
      refused: [{ kind: 'service' as const, name: 'c', reason: 'why' }],
      labelled: ['h1'],
      absent: ['h2'],
      stacks: ['s'],
      volumes: [],
      undecided: [],
    };
    const signs = formatSummary(summary, [{ what: 'x', why: 'y' }], true).map((line) => line.slice(0, 2));
    assert.deepEqual(signs, ['+ ', '+ ', '~ ', '= ', '! ', '! ', '! ', 'Wo']);
  });
});
