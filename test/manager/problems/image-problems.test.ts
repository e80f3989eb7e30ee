import assert from 'node:assert/strict';
import { referenceOf } from '../../../manager/model/images/image-use.ts';
import { createServiceChanges } from '../../../manager/model/services/service-changes.ts';
import { imageProblems } from '../../../manager/problems/checks/image-problems.ts';
import { newId } from '../../../proto/objects/ids.ts';
import { seededRandom } from '../../simulation/effects/random.ts';
import { makeSpec } from '../orchestrator/world/objects.ts';
import { storeWith } from './findings.ts';
import { testImageRecord } from './image-record.ts';

describe('the problems of images', () => {
  const cases: [[number, number, number], string[], string | undefined][] = [
    [[1, 0, 0], ['web'], undefined],
    [[2, 1, 0], ['web'], undefined],
    [[1, 2, 0], ['web'], 'only one manager has all its layers'],
    [[0, 3, 0], ['web'], "no manager has all its layers, so web can't start on other nodes"],
    [[0, 2, 1], ['web'], "no manager that answers has all its layers, so web can't start on other nodes"],
    [[0, 3, 0], [], undefined],
  ];
  for (const [[Complete, Incomplete, Unknown], services, cause] of cases) {
    it(`${Complete} complete, ${Incomplete} incomplete and ${Unknown} unknown copies for [${services}]: ${cause}`, () => {
      const store = storeWith([]);
      const object = testImageRecord(false);
      const random = seededRandom(1);
      const TaskTemplate = { ContainerSpec: { Image: referenceOf(object) } };
      store.applyEntry(2, { now: 0, changes: [{ op: 'create', kind: 'image', object }] });
      for (const Name of services) {
        const { changes } = createServiceChanges(makeSpec({ Name, TaskTemplate }), 0, () => newId(random));
        store.applyEntry(3, { now: 0, changes });
      }
      assert.equal(imageProblems(store, () => ({ Complete, Incomplete, Unknown }))[0]?.Cause, cause);
    });
  }
});
