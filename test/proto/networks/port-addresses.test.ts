import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import {
  addressedPorts,
  addressedPortText,
  boundByEngine,
  checkPortAddresses,
  portAddressesLabel,
  privateTargets,
  splitAddresses,
  withAddresses,
} from '../../../proto/networks/port-addresses.ts';
import { endpointOf, mostPorts } from '../../../proto/networks/published-ports.ts';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { parsePorts } from '../../../proto/syntax/port-syntax.ts';

function specOf(...texts: string[]): ServiceSpec {
  const { Ports, Labels } = splitAddresses(texts.flatMap((text) => parsePorts(text, mostPorts)));
  const TaskTemplate = { ContainerSpec: { Image: 'web' } };
  return { Name: 'web', Labels, TaskTemplate, Mode: {}, EndpointSpec: { Ports } };
}

describe('addresses of published ports', () => {
  for (const [texts, label, count] of [
    [['127.0.0.1:81:80', '82:80'], '127.0.0.1:81:80/tcp', 2],
    [['[0:0::1]:53:53/udp', '127.0.0.1:53:53/udp'], '127.0.0.1:53:53/udp,[::1]:53:53/udp', 1],
    [['::1:81:80'], '[::1]:81:80/tcp', 1],
    [['[::ffff:127.0.0.1]::80'], '127.0.0.1::80/tcp', 1],
    [['192.0.2.1:1000-2999:2000-3999'], '192.0.2.1:1000-2999:2000-3999/tcp', 2000],
    [['0.0.0.0:81:80'], undefined, 1],
    [['0.0.0.0:81:80', '[::]:81:80'], undefined, 1],
  ] as const) {
    it(`become ${label ?? 'no label'} for ${texts.join(' and ')}`, () => {
      const spec = specOf(...texts);
      assert.equal(spec.Labels[portAddressesLabel], label);
      assert.equal(spec.EndpointSpec?.Ports?.length, count);
      assert.ok(spec.EndpointSpec.Ports.every((port) => !('HostIP' in port)));
    });
  }

  for (const [texts, message] of [
    [['localhost:81:80'], /"localhost", which is not an IP address/],
    [['127.0.0.01:81:80'], /not an IP address/],
    [['224.0.0.1:81:80'], /multicast/],
    [['[fe80::1]:81:80'], /link-local/],
    [['[::]:81:80'], /can't be limited to all IPv6 addresses/],
    [['127.0.0.1:81:80', '81:80'], /127\.0\.0\.1:81:80\/tcp and \*:81:80\/tcp overlap/],
    [['80', '127.0.0.1::80'], /overlap/],
    [['127.0.0.1:81:80', '[::1]:81:90'], /need the same target and mode/],
  ] as const) {
    it(`are refused for ${texts.join(' and ')}`, () => {
      assert.throws(() => specOf(...texts), { code: 'invalid-argument', message });
    });
  }

  it('are read from the label as they were given', async () => {
    const port = fc.record({
      address: fc.constantFrom('127.0.0.1', '[::1]', '*'),
      published: fc.integer({ min: 1, max: 9 }),
      target: fc.integer({ min: 1, max: 9 }),
      protocol: fc.constantFrom('tcp', 'udp'),
    });
    const ports = fc.uniqueArray(port, { selector: (one) => `${one.published}/${one.protocol}` });
    await fc.assert(
      fc.property(ports, (all) => {
        const texts = all.map((one) => `${one.address}:${one.published}:${one.target}/${one.protocol}`);
        const spec = specOf(...texts.map((text) => text.replace('*:', '')));
        checkPortAddresses(spec);
        assert.deepEqual(withAddresses(spec).map(addressedPortText), texts);
      }),
    );
  });

  it('stay attached to a port when the managers choose its published port number', () => {
    const Spec = specOf('81:80', '127.0.0.1::80');
    const Ports = Spec.EndpointSpec!.Ports!.map((port) => ({ PublishedPort: 30_000, ...port }));
    assert.deepEqual(addressedPorts({ Spec, Endpoint: { Spec: {}, Ports } }).map(addressedPortText), [
      '*:81:80/tcp',
      '127.0.0.1:30000:80/tcp',
    ]);
  });

  it('are not copied to a new port that has the same target port and no published port', () => {
    const Endpoint = endpointOf({ Spec: specOf('127.0.0.1:81:80'), Endpoint: { Spec: {} } });
    const { Ports } = endpointOf({ Spec: specOf('127.0.0.1:81:80', '80'), Endpoint });
    assert.deepEqual(
      Ports?.map((port) => port.PublishedPort),
      [81, undefined],
    );
  });

  it('are refused when the label names a port that the service lacks', () => {
    const spec = { ...specOf('82:80'), Labels: specOf('127.0.0.1:81:80').Labels };
    assert.throws(() => checkPortAddresses(spec), /names 127\.0\.0\.1:81:80\/tcp, which is not a port/);
  });

  it('are known for the ports that an engine reports', () => {
    const spec = specOf('192.0.2.1::80', '192.0.2.1::90');
    spec.EndpointSpec!.Ports![0]!.PublishMode = 'host';
    const reported = [80, 90].map((TargetPort) => ({ TargetPort, PublishedPort: 40_000 + TargetPort }));
    assert.deepEqual(boundByEngine(spec, reported).map(addressedPortText), [
      '192.0.2.1:40080:80/tcp',
      '127.0.0.1:40090:90/tcp',
    ]);
  });

  it('make a target port private only when none of its published ports is public', () => {
    const spec = specOf('127.0.0.1:81:80', '82:80', '127.0.0.1:91:90', '92:90/udp');
    assert.deepEqual([...privateTargets(withAddresses(spec))], [90]);
  });
});
