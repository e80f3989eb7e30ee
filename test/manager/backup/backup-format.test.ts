import assert from 'node:assert/strict';
import { backupFormatFor } from '../../../manager/backup/backup-format.ts';
import { daemonVersionLabel } from '../../../proto/objects/node-labels.ts';
import { makeNode } from '../orchestrator/world/objects.ts';
import { World } from '../orchestrator/world/world.ts';

describe('the format of a new backup', () => {
  for (const [Role, release, format] of [
    ['manager', '0.5.0', 1],
    ['manager', '', 1],
    ['manager', '0.6.0', 2],
    ['worker', '0.5.0', 2],
  ] as const) {
    it(`is ${format} beside a ${Role} of release "${release}"`, () => {
      const Description = { Engine: { Labels: { [daemonVersionLabel]: release } } };
      const { store } = new World([makeNode('n1', { Spec: { Role }, Description })]);
      assert.equal(backupFormatFor(store, 2), format);
    });
  }
});
