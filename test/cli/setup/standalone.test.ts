/** The settings with which standalone containers change between a Swarm's networks and Shoal's. */
import assert from 'node:assert/strict';
import type { EngineHost, MovedContainer, TakeoverRecord } from '../../../cli/setup/takeover/record.ts';
import { returningContainers, settingsUnderShoal } from '../../../cli/setup/takeover/standalone.ts';
import { networkIdLabel } from '../../../proto/objects/objects.ts';

const network = (Name: string, Gateway: string, id?: string, Internal = false) => ({
  Name,
  Internal,
  Labels: id ? { [networkIdLabel]: id } : {},
  IPAM: { Config: [{ Gateway }] },
});
const engineNetworks = [
  network('local', '172.18.0.1'),
  network('closed', '10.9.1.1', 'id-of-closed', true),
  network('open', '10.9.0.1', 'id-of-open'),
];

function hostWith(...standalone: object[]): EngineHost {
  return { hostname: 'h1', engineNetworks, upstreams: ['192.0.2.53'], standalone } as unknown as EngineHost;
}

function container(networks: readonly string[], more: object = {}): MovedContainer {
  const endpoints = Object.fromEntries(networks.map((name) => [name, {}]));
  const settings = { nameservers: [], firstNetwork: networks[0], endpoints };
  return { id: 'c1', name: 'tool', isRunning: true, ...settings, ...more };
}

describe('setup: standalone containers in a takeover', () => {
  const servers: [networks: string[], own: string[], expected: string[]][] = [
    [['local', 'open'], [], ['10.9.0.1']],
    [['closed', 'open'], ['1.1.1.1'], ['10.9.0.1', '1.1.1.1']],
    [['closed'], [], ['10.9.1.1']],
    [['local', 'closed'], [], ['10.9.1.1', '192.0.2.53']],
  ];
  for (const [networks, nameservers, expected] of servers) {
    it(`get the name servers ${expected} on ${networks}`, () => {
      const one = container(networks, { nameservers });
      assert.deepEqual(settingsUnderShoal(one, hostWith(one)), {
        id: 'c1',
        nameservers: expected,
        firstNetwork: undefined,
      });
    });
  }

  it('get the name of their first network in place of its ID', () => {
    const one = container(['open'], { firstNetwork: 'id-of-op' });
    assert.equal(settingsUnderShoal(one, hostWith(one)).firstNetwork, 'open');
  });

  it('return without Shoal’s name server, and with only the addresses that they had chosen', () => {
    const at = (IPv4Address: string) => ({ endpoints: { open: { IPAMConfig: { IPv4Address } } } });
    const record = { networks: ['open'], containers: { h1: [container([], at('10.9.0.200'))] } };
    const recreated = container([], { id: 'c2', nameservers: ['10.9.0.1', '1.1.1.1'], ...at('10.9.0.200') });
    const added = container([], { id: 'c3', name: 'new', ...at('10.9.0.7') });
    const host = hostWith(recreated, added, container(['local'], { name: 'other' }));
    assert.deepEqual(
      returningContainers(host, record as unknown as TakeoverRecord).map(({ id, nameservers, endpoints }) => [
        id,
        nameservers,
        endpoints.open!.IPAMConfig?.IPv4Address,
      ]),
      [
        ['c2', ['1.1.1.1'], '10.9.0.200'],
        ['c3', [], undefined],
      ],
    );
  });
});
