/** Inspections of Swarms for the tests of the takeover's decisions. */
import type { InspectedHost, Inspection } from '../../../cli/setup/takeover/losses.ts';
import { bare, clusterOf, member, tools } from './hosts.ts';

export const volume = (Name: string, more = {}) => ({
  Name,
  Driver: 'local',
  Mountpoint: `/v/${Name}`,
  CreatedAt: 'today',
  ...more,
});
export const mounting = (Source: string) => ({ Mounts: [{ Type: 'volume', Source, Target: '/data' }] });
export const overlay = (Name: string, Subnet: string, more = {}) => ({
  Id: Name,
  Name,
  Driver: 'overlay',
  Scope: 'swarm',
  IPAM: { Config: [{ Subnet }] },
  ...more,
});

export function service(
  Name: string,
  container: object = {},
  { Replicas = 1, spec = {}, template = {}, more = {} } = {},
) {
  const TaskTemplate = { ContainerSpec: { Image: 'app:1', ...container }, ...template };
  return {
    ID: Name,
    Endpoint: {},
    Spec: { Name, Labels: {}, Mode: { Replicated: { Replicas } }, TaskTemplate, ...spec },
    ...more,
  };
}

export const tool = {
  id: 'c1',
  name: 'tool',
  isRunning: true,
  nameservers: [],
  firstNetwork: 'net',
  endpoints: { net: {} },
};
export const attachable = overlay('net', '10.9.0.0/24', { Attachable: true });

export const copiesWith = (...contents: string[]) =>
  contents.map((content, index) => ({ host: `h${index + 1}`, content }));

let created = 0;
export function task(ServiceID: string, Slot: number | undefined, host: number, State = 'running') {
  const DesiredState = State === 'running' ? 'running' : 'shutdown';
  const Status = { State, ContainerStatus: { ContainerID: 'c' } };
  return {
    ID: `t${++created}`,
    ServiceID,
    Slot,
    NodeID: `id${host}`,
    CreatedAt: new Date(created).toISOString(),
    DesiredState,
    Status,
  };
}

export function host(number: number, more: object = {}): InspectedHost {
  const engineSwarm = member(number, number === 1 ? 'manager' : 'worker').swarm!;
  const facts = bare(number, {
    has: [...tools, 'swarm'],
    dockerVersion: '26.1',
    usedPorts: ['2377/tcp', '4789/udp'],
  });
  const engine = {
    engineRoot: '/var/lib/docker',
    hasLiveRestore: false,
    dataPathAddress: '',
    systemFolders: [],
    record: undefined,
    savedUntilMs: undefined,
  };
  const empty = {
    volumes: [],
    containers: [],
    filled: [],
    standalone: [],
    engineNetworks: [],
    upstreams: [],
    firewallRules: [],
  };
  return { ...facts, ...engine, engineSwarm, ...empty, ...more };
}

/** A Swarm of the manager h1 and the worker h2. `hosts` and `nodes` have the changes of each. */
export function inspection({
  hosts = [{}, {}],
  nodes = [],
  images = [],
  ...objects
}: Record<string, object[]> = {}): Inspection {
  const all = clusterOf([member(1, 'manager'), member(2, 'worker')]).nodes.map((node, index) => ({
    ...node,
    Spec: { ...node.Spec, Availability: 'active' },
    ...nodes[index],
  }));
  const Spec = { CAConfig: {}, EncryptionConfig: { AutoLockManagers: true } };
  const cluster = { ID: 's1', Spec, DefaultAddrPool: ['10.0.0.0/8'], DataPathPort: 4789 };
  const empty = { networks: [], configs: [], secrets: [], tasks: [], clusterVolumes: [] };
  return {
    swarm: { cluster, nodes: all, services: [service('web')], ...empty, ...objects },
    hosts: hosts.map((more, index) => host(index + 1, more)),
    images: new Map(images as never),
  } as never;
}
