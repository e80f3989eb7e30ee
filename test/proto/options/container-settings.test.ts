import assert from 'node:assert/strict';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { hostAccessOfContainers } from '../../../proto/options/host-access.ts';
import { grantsFor, privilegesOf } from '../../../proto/options/privilege-grants.ts';
import { readServiceOptions } from '../../../proto/options/service-options.ts';

const labelsOf = (settings: unknown) => ({ 'shoal.container': JSON.stringify(settings) });

describe('the label with a container’s settings', () => {
  it('accepts no other field of the engine, and no other value', () => {
    const invalid: unknown[] = [
      { Privileged: true },
      { Binds: ['/:/host'] },
      { toString: 1 },
      { Endpoints: { back: { IPAddress: '10.0.0.1' } } },
      { Relabel: { '/data': 'z,rshared' } },
      { Tmpfs: { '/run': 'uid=1,bind' } },
      { CpuShares: '512' },
      [],
    ];
    for (const settings of invalid)
      assert.throws(() => readServiceOptions(labelsOf(settings)), /shoal.container must be JSON/);
    assert.throws(() => readServiceOptions({ 'shoal.container': '{' }), /shoal.container must be JSON/);
  });

  const needs: [settings: object, ofCluster: string[], ofUser: string[]][] = [
    [{ CpuShares: 1024, CpusetCpus: '0', CgroupnsMode: 'private', Domainname: 'a.test' }, [], []],
    [{ CpuShares: 1025 }, [], ['privileges']],
    [{ BlkioWeight: 900 }, [], ['privileges']],
    [{ Annotations: { a: '1' } }, [], ['privileges']],
    [{ DeviceCgroupRules: ['c 42:* rmw'] }, ['devices'], ['privileges']],
    [{ CgroupnsMode: 'host' }, ['security-opt'], ['privileges']],
  ];
  for (const [settings, ofCluster, ofUser] of needs) {
    it(`needs its grants for ${JSON.stringify(settings)}`, () => {
      const Labels = labelsOf(settings);
      const spec: ServiceSpec = {
        Name: 'web',
        Labels,
        Mode: {},
        TaskTemplate: { ContainerSpec: { Image: 'web' } },
      };
      assert.deepEqual(grantsFor(privilegesOf(Labels)!), ofCluster);
      assert.deepEqual(
        hostAccessOfContainers(spec).map(([grant]) => grant),
        ofUser,
      );
    });
  }
});
