/** Functions that create desired states for the data plane's tests. */
import type {
  DesiredDataPlane,
  DesiredNetwork,
  DesiredService,
  Endpoint,
} from '../../../agent/network/desired-state.ts';
import type { EndpointsUpdate } from '../../../proto/generated/shoal/v1/EndpointsUpdate.ts';

export const here = 'node-1';

export function network(vxlanId: number, fields: Partial<DesiredNetwork> = {}): DesiredNetwork {
  const octet = vxlanId - 4096;
  return {
    id: `net${vxlanId}`,
    name: `network-${vxlanId}`,
    vxlanId,
    subnets: [`10.60.${octet}.0/24`],
    gateways: [`10.60.${octet}.254/24`],
    mtu: 1450,
    isInternal: false,
    isEncrypted: false,
    isIngress: false,
    labels: {},
    assignableRanges: [],
    containers: [],
    peers: [
      { nodeId: 'node-2', hostname: 'h2', underlay: '192.0.2.2', gateways: [], wireguardPublicKey: '' },
      { nodeId: 'node-3', hostname: 'h3', underlay: '192.0.2.3', gateways: [], wireguardPublicKey: '' },
    ],
    ...fields,
  };
}

export function endpoint(networkId: string, address: string, fields: Partial<Endpoint> = {}): Endpoint {
  return {
    taskId: `task-${address}`,
    name: 'web.1',
    nodeId: here,
    hostname: 'h1',
    slot: 1,
    addresses: { [networkId]: address.split(',') },
    isDraining: false,
    ...fields,
  };
}

export function service(name: string, fields: Partial<DesiredService> = {}): DesiredService {
  return {
    id: `id${name}`,
    name,
    stack: '',
    networks: [],
    ports: [],
    endpoints: [],
    options: {},
    ...fields,
  };
}

export function desired(
  networks: readonly DesiredNetwork[],
  services: readonly DesiredService[],
): DesiredDataPlane {
  return { revision: '1', dataPathPort: 4789, networks, services };
}

/** Returns the managers' update for the service `web`, with an endpoint at each of `addresses`. */
export function web(addresses: readonly string[], ports: readonly number[] = []) {
  return {
    id: 'web',
    name: 'web',
    networks: [{ network_id: 'net', virtual_addresses: ['10.60.1.2'] }],
    ports: ports.map((port) => ({ protocol: 'tcp', target_port: 80, published_port: port })),
    endpoints: addresses.map((address) => ({ task_id: address, node_id: 'n2', addresses: { net: address } })),
  };
}

/** A complete update with one network on two nodes. */
export function whole(revision: number, ...services: EndpointsUpdate['services'] & object): EndpointsUpdate {
  return {
    revision: String(revision),
    complete: true,
    networks: [
      {
        id: 'net',
        name: 'front',
        vxlan_id: 4097,
        subnets: ['10.60.1.0/24'],
        // The DNS server listens in the test's own namespace.
        gateways: ['127.0.0.77/24'],
        mtu: 1450,
        ingress: true,
        peers: [{ node_id: 'n2', underlay: '192.0.2.2' }],
      },
    ],
    services,
  };
}

/**
 * A state with a dual-stack network, an ingress network and three services. One service has two endpoints, one has no endpoints, and one has a published
 * port.
 */
export const sample: DesiredDataPlane = desired(
  [
    network(4097, { isIngress: true, keepsTasksApart: true }),
    network(4098, { subnets: ['10.60.2.0/24', 'fd00:60:2::/64'], gateways: ['10.60.2.254/24'] }),
  ],
  [
    service('web', {
      networks: [
        { networkId: 'net4098', virtualAddresses: ['10.60.2.2', 'fd00:60:2::2'], aliases: [] },
        { networkId: 'net4097', virtualAddresses: ['10.60.1.2'], aliases: [] },
      ],
      ports: [
        { name: '', protocol: 'tcp', targetPort: 80, publishedPort: 8080 },
        { name: '', protocol: 'udp', targetPort: 53, publishedPort: 5353 },
      ],
      endpoints: [
        endpoint('net4098', '10.60.2.10,fd00:60:2::10', {
          addresses: { net4098: ['10.60.2.10', 'fd00:60:2::10'], net4097: ['10.60.1.10'] },
        }),
        endpoint('net4098', '10.60.2.11', {
          nodeId: 'node-2',
          addresses: { net4098: ['10.60.2.11', 'fd00:60:2::11'], net4097: ['10.60.1.11'] },
        }),
      ],
    }),
    service('empty', {
      networks: [{ networkId: 'net4098', virtualAddresses: ['10.60.2.3'], aliases: [] }],
      ports: [{ name: '', protocol: 'tcp', targetPort: 80, publishedPort: 8081 }],
    }),
  ],
);
