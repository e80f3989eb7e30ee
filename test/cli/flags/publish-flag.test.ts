import assert from 'node:assert/strict';
import { withoutPublished, withPublished } from '../../../cli/flags/publish-flag.ts';
import { ingressPorts } from '../../../cli/output/task-table.ts';
import { portAddressesLabel, withAddresses } from '../../../proto/networks/port-addresses.ts';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';

const empty: ServiceSpec = {
  Name: 'web',
  Labels: {},
  TaskTemplate: { ContainerSpec: { Image: 'web' } },
  Mode: {},
};
const both = withPublished(empty, ['127.0.0.1:81:80', '[::1]:81:80']);
const listed = (spec: ServiceSpec) => ingressPorts(withAddresses(spec));

describe('--publish with an address', () => {
  for (const [value, expected] of [
    ['91-92:90-91', '127.0.0.1:81->80/tcp, [::1]:81->80/tcp, *:91-92->90-91/tcp'],
    ['81:80', '127.0.0.1:81->80/tcp, [::1]:81->80/tcp'],
    ['192.0.2.1:81:80', '192.0.2.1:81->80/tcp'],
    ['0.0.0.0:81:80', '*:81->80/tcp'],
  ] as const) {
    it(`gives ${expected} after --publish-add ${value}`, () => {
      assert.equal(listed(withPublished(both, [value])), expected);
    });
  }

  for (const [value, expected] of [
    ['80', ''],
    ['[::1]:81:80', '127.0.0.1:81->80/tcp'],
    ['0.0.0.0:81:80', '127.0.0.1:81->80/tcp, [::1]:81->80/tcp'],
  ] as const) {
    it(`gives ${expected || 'no port'} after --publish-rm ${value}`, () => {
      const spec = withoutPublished(both, [value]);
      assert.equal(listed(spec), expected);
      assert.equal(portAddressesLabel in spec.Labels, expected !== '');
    });
  }

  it('refuses an address label for a port that the service does not publish, instead of dropping the entry', () => {
    const labelled = { ...empty, Labels: { [portAddressesLabel]: '127.0.0.1:81:80' } };
    assert.equal(listed(withPublished(labelled, ['81:80'])), '127.0.0.1:81->80/tcp');
    assert.throws(() => withPublished(labelled, ['82:80']), /is not a port of the service/);
  });
});
