import assert from 'node:assert/strict';
import {
  ipv4OnlyLabel,
  ipv4OnlyTest,
  portAddressesLabel,
} from '../../../../proto/networks/port-addresses.ts';
import { compile, complaints, web } from './files.ts';

describe('compose: addresses of ports', () => {
  it('are stored in a label without a warning, from both the short and the long syntax', () => {
    const { services, warnings } = compile(
      web(
        'ports: ["127.0.0.1:81:80", "[::1]:81:80", "0.0.0.0:82:80", {target: 53, host_ip: "::1", mode: host, protocol: udp}]',
      ),
    );
    assert.deepEqual(warnings, []);
    assert.equal(
      services[0]?.Labels[portAddressesLabel],
      '127.0.0.1:81:80/tcp,[::1]:81:80/tcp,[::1]::53/udp',
    );
    assert.deepEqual(services[0].EndpointSpec?.Ports, [
      { Protocol: 'udp', TargetPort: 53, PublishMode: 'host' },
      { Protocol: 'tcp', TargetPort: 80, PublishedPort: 81, PublishMode: 'ingress' },
      { Protocol: 'tcp', TargetPort: 80, PublishedPort: 82, PublishMode: 'ingress' },
    ]);
  });

  it('keep a port closed for IPv6 if they are 0.0.0.0 without [::]', () => {
    const ports = '["0.0.0.0:81:80", "0.0.0.0:82:80", "[::]:82:80", "83:80", "0.0.0.0::53/udp"]';
    const service = compile(web(`ports: ${ports}`)).services[0]!;
    assert.equal(service.Labels[ipv4OnlyLabel], '0.0.0.0:81:80/tcp,0.0.0.0::53/udp');
    const allocated = service.EndpointSpec!.Ports!.map((port) => ({ PublishedPort: 30_000, ...port }));
    const closed = allocated.filter(ipv4OnlyTest(service)).map((port) => port.PublishedPort);
    assert.deepEqual(closed, [30_000, 81]);
  });

  for (const [lines, error] of [
    [['ports: [{target: 80, host_ip: localhost}]'], /ports\[0\]\.host_ip: .*not an IP address/],
    [['ports: ["127.0.0.1:81:80", "81:80"]'], /services\.web\.ports: .* overlap/],
    [['ports: ["127.0.0.1:81:80"]', `deploy: {labels: {${portAddressesLabel}: x}}`], /duplicates the label/],
  ] as const) {
    it(`are refused in ${lines.join(' and ')}`, () => {
      assert.match(complaints(() => compile(web(...lines))).join('\n'), error);
    });
  }
});
