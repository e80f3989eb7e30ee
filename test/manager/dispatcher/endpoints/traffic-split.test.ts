import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { withTrafficWeights } from '../../../../manager/dispatcher/endpoints/endpoint-state.ts';
import type { View } from '../../../../manager/model/view.ts';
import type { Service, UpdateState } from '../../../../proto/objects/objects.ts';
import { makeService } from '../cluster.ts';

interface Sample {
  readonly fresh: number;
  readonly old: number;
  readonly draining: number;
}

/** Returns each endpoint's revision and weight, such as `n:3` or `o:1`, or only `n` when it has no weight. */
function weights(
  { fresh, old, draining }: Sample,
  share: string | undefined,
  State: UpdateState | undefined,
): string[] {
  const base = makeService('service1', 'revision2');
  const service = {
    ...base,
    Spec: { ...base.Spec, Labels: share === undefined ? {} : { 'shoal.rollout.share': share } },
    ...(State === undefined ? {} : { UpdateStatus: { State, StartedAt: '', Message: '' } }),
  } as Service;
  const view = {
    get: (_kind: string, id: string) => ({ RevisionID: id.startsWith('n') ? 'revision2' : 'revision1' }),
  } as unknown as View;
  const endpoints = [
    ...Array.from({ length: fresh }, (_, at) => ({ task_id: `n${at}` })),
    ...Array.from({ length: old }, (_, at) => ({ task_id: `o${at}` })),
    ...Array.from({ length: draining }, (_, at) => ({ task_id: `o-draining${at}`, is_draining: true })),
  ];
  return withTrafficWeights(view, service, endpoints)
    .filter(({ is_draining }) => !is_draining)
    .map(({ task_id, weight }) => `${task_id?.[0]}${weight === undefined ? '' : `:${weight}`}`);
}

describe('the traffic share of a rollout', () => {
  it('is divided among the tasks of the new revision', () => {
    assert.deepEqual(weights({ fresh: 1, old: 1, draining: 0 }, '10%', 'updating'), ['n:1', 'o:9']);
    assert.deepEqual(weights({ fresh: 1, old: 3, draining: 2 }, '25%', 'paused'), [
      'n:1',
      'o:1',
      'o:1',
      'o:1',
    ]);
    assert.deepEqual(weights({ fresh: 2, old: 1, draining: 1 }, '1', 'updating'), ['n:1', 'n:1', 'o:198']);
  });

  it('is not applied when the option is unset, no update is running, or all tasks have the same revision', () => {
    const sample = { fresh: 1, old: 2, draining: 0 };
    for (const plain of [
      weights(sample, undefined, 'updating'),
      weights(sample, '10%', 'completed'),
      weights(sample, '10%', 'rollback_started'),
      weights(sample, '10%', undefined),
    ]) {
      assert.deepEqual(plain, ['n', 'o', 'o']);
    }
    assert.deepEqual(weights({ fresh: 0, old: 2, draining: 0 }, '10%', 'updating'), ['o', 'o']);
    assert.deepEqual(weights({ fresh: 2, old: 0, draining: 3 }, '10%', 'updating'), ['n', 'n']);
  });

  it('is matched exactly by the endpoint weights, and every task has a weight of at least 1', async () => {
    const some = fc.integer({ min: 1, max: 40 });
    await fc.assert(
      fc.property(some, some, fc.integer({ min: 1, max: 99 }), (fresh, old, share) => {
        const found = weights({ fresh, old, draining: 1 }, `${share}%`, 'updating');
        const sum = (kind: string) =>
          found.filter((one) => one.startsWith(kind)).reduce((total, one) => total + Number(one.slice(2)), 0);
        assert.equal(sum('n') * (100 - share), sum('o') * share);
        assert.ok(found.every((one) => Number.isInteger(Number(one.slice(2))) && Number(one.slice(2)) >= 1));
      }),
    );
  });
});
