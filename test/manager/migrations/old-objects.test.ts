import assert from 'node:assert/strict';
import { presentForm } from '../../../manager/migrations/old-objects.ts';
import { deploymentsOf, newStack } from '../../../manager/stack/deployments.ts';
import { asId } from '../../../proto/objects/ids.ts';
import type { Service, Stack } from '../../../proto/objects/objects.ts';
import { oldContents } from '../formats/formats.ts';

describe('objects in the form of an earlier release', () => {
  const service = oldContents('0.3.0').objects.service![0] as Service;

  for (const [What, Summary] of [
    ['Mode.Replicas: 1 → 2', 'Mode.Replicas: 1 → 2'],
    ['ContainerSpec.Env: +PASSWORD=a; b', 'ContainerSpec.Env: (hidden)'],
    [
      'Labels.shoal.cron: @daily → @hourly; ContainerSpec.Args: ["a"] → ["b"]; Mode.Replicas: 1 → 2',
      'Labels.shoal.cron: @daily → @hourly; ContainerSpec.Args: (hidden)',
    ],
  ] as const)
    it(`the record "${What}" keeps its text, and gets a summary without passwords`, () => {
      const record = { ...service.Private.History![0]!, What };
      const old = { ...service, Private: { ...service.Private, History: [record] } };
      const converted = presentForm('service', old) as Service;
      assert.deepEqual(converted.Private.History, [{ ...record, Update: { Summary, Changes: [] } }]);
      assert.equal(presentForm('service', converted), converted);
    });

  it('a stack that has stored only its earlier deployments gets its present one', () => {
    const earlier = { DeployedAt: '2026-01-01T00:00:00Z', Source: 'first' };
    const old = {
      ...newStack(asId('s'), 'shop', 'second'),
      UpdatedAt: '2026-01-02T00:00:00Z',
      History: [earlier],
    };
    assert.deepEqual(deploymentsOf(presentForm('stack', old) as Stack), [
      { Number: 2, DeployedAt: old.UpdatedAt, Source: 'second' },
      earlier,
    ]);
  });
});
