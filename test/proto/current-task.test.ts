import assert from 'node:assert/strict';
import { replicasOf, type ServiceState } from '../../cli/commands/compose/stack-state.ts';
import { currentTask } from '../../proto/objects/task-state.ts';

describe('the current task of a slot', () => {
  /** Each task is written as its desired state, followed by its retirement time if known. The oldest task is first. */
  const cases: [title: string, tasks: string[], current: number | undefined][] = [
    ['is absent in an empty slot', [], undefined],
    ['is the replacement while the old task still runs', ['running', 'running'], 1],
    ['is the replacement while that waits for the old task to stop', ['shutdown 5', 'ready'], 1],
    ['is the old task after its replacement failed to start', ['running', 'shutdown 5'], 0],
    ['is the active task for a client too', ['running', 'shutdown'], 0],
    ['is the completed task of a job', ['shutdown 5', 'complete'], 1],
    ['is the task that was retired last when no task is active', ['shutdown 9', 'shutdown 5'], 0],
    ['is the newer task when two were retired together', ['shutdown 5', 'shutdown 5'], 1],
    ['is the newest task when the times of retirement are unknown', ['shutdown', 'shutdown'], 1],
    ['is the task that a preview has just retired', ['shutdown', 'shutdown 5'], 0],
    ['is never a task that is to be removed', ['shutdown 5', 'remove 9'], 0],
    ['is absent when all tasks are to be removed', ['remove 9'], undefined],
  ];
  for (const [title, texts, current] of cases) {
    it(title, () => {
      const tasks = texts.map((text, index) => {
        const [DesiredState = '', retiredAt] = text.split(' ');
        return { index, DesiredState, ...(retiredAt && { Private: { RetiredAt: Number(retiredAt) } }) };
      });
      assert.equal(currentTask(tasks)?.index, current);
    });
  }
});

describe('the task that Compose commands show for a replica', () => {
  /** Each task is written as its desired state, its state and its node. The oldest task is first. */
  const cases: [title: string, tasks: string[], shown: string][] = [
    ['is a stopping task while it runs', ['shutdown running up', 'ready ready up'], '0 running'],
    ['is the next task after a failure', ['shutdown failed up', 'ready ready up'], '1 restarting'],
    ['is the newest task when all have ended', ['shutdown failed up', 'shutdown failed up'], '1 exited'],
    [
      'is the active task on a lost node, and not its failed replacement',
      ['running running down', 'shutdown failed up'],
      '0 unknown',
    ],
  ];
  for (const [title, texts, shown] of cases) {
    it(title, () => {
      const tasks = texts.map((text, ID) => {
        const [DesiredState, State, NodeID] = text.split(' ');
        return {
          ID,
          Slot: 1,
          NodeID,
          DesiredState,
          Status: { State },
          CreatedAt: new Date(ID).toISOString(),
        };
      });
      const nodes = [{ ID: 'down', Status: { State: 'down' }, Description: { Hostname: 'h1' } }];
      const state = { service: { Spec: { Mode: {} } }, tasks: tasks.toReversed(), nodes };
      const replicas = replicasOf(state as unknown as ServiceState);
      assert.deepEqual(
        replicas.map(({ task, state }) => `${task.ID} ${state}`),
        [shown],
      );
    });
  }
});
