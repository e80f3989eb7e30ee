import assert from 'node:assert/strict';
import { taskTargets, withoutSilentTasks } from '../../../agent/network/silent-tasks.ts';
import { desired, endpoint, network, service } from './desired-objects.ts';

const task = (taskId: string, address: string, isDraining = false, networkId = 'net4097') =>
  endpoint(networkId, address, { taskId, isDraining });
const state = desired(
  [network(4097)],
  [
    service('web', {
      endpoints: [task('a', 'fd00::1,10.60.1.1'), task('b', '10.60.1.2'), task('old', '10.60.1.3', true)],
    }),
    service('db', { endpoints: [task('only', '10.60.1.4'), task('former', '10.60.1.5', true)] }),
    service('elsewhere', { endpoints: ['x', 'y'].map((id) => task(id, '10.60.9.1', false, 'net4105')) }),
  ],
);

describe('tasks that don’t answer', () => {
  it('are looked for on this node’s networks, in services with several serving tasks', () => {
    assert.deepEqual(taskTargets(state), [
      { taskId: 'a', address: '10.60.1.1', source: '10.60.1.254' },
      { taskId: 'b', address: '10.60.1.2', source: '10.60.1.254' },
    ]);
  });

  for (const [silent, serving] of [
    ['', 'a b'],
    ['a', 'b'],
    ['a b', 'a b'],
    ['old gone', 'a b'],
  ] as const) {
    it(`leave "${serving}" serving when "${silent}" are silent`, () => {
      const [web] = withoutSilentTasks(state, new Set(silent.split(' '))).services;
      const ids = web!.endpoints.filter(({ isDraining }) => !isDraining).map(({ taskId }) => taskId);
      assert.equal(ids.join(' '), serving);
    });
  }
});
