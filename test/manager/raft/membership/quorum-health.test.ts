/** Tests the error of a group without a leader, which must name the missing managers by hostname and say what to do. */
import assert from 'node:assert/strict';
import { overdueError, type QuorumView } from '../../../../manager/raft/membership/quorum-health.ts';

function viewOf(voters: readonly number[], reachable: readonly number[]): QuorumView {
  const members = new Map(
    voters.map((raftId) => [raftId, { raftId, nodeId: `id${raftId}`, address: `10.0.0.${raftId}:2377` }]),
  );
  return {
    self: 1,
    confState: { voters, learners: [], votersOutgoing: [], learnersNext: [], autoLeave: false },
    directory: { members, removed: new Map() },
    isReachable: ({ raftId }) => reachable.includes(raftId),
    isAutolocked: voters.length === 2,
    hostnameOf: (nodeId) => (nodeId === 'id2' ? 'h2' : undefined),
  };
}

describe('raft: a group without a leader', () => {
  const cases: [what: string, voters: number[], reachable: number[], words: RegExp][] = [
    [
      'names hosts, and nodes whose host is not known',
      [1, 2, 3],
      [],
      /1 of 3 reachable \(no answer from h2 at 10\.0\.0\.2:2377, id3 at 10\.0\.0\.3:2377\); the cluster needs 2: start one of them again\. First run "shoal info" on their hosts: .* is alive.*\. Only if they are permanently lost, .* --force-new-cluster"$/,
    ],
    ['says how many are to come back', [1, 2, 3, 4, 5], [], /needs 3: start 2 of them again/],
    [
      'is patient where there are enough',
      [1, 2, 3],
      [2],
      /2 of 3 reachable .*needs 2, and is electing a leader: try again$/,
    ],
    [
      'thinks of those that wait for the unlock key',
      [1, 2],
      [],
      /start it again and unlock it there \("shoal swarm unlock"\)\. First .*on its host.*if it is permanently lost/,
    ],
    ['has not let this manager in yet', [], [], /this manager has not been added to the cluster yet$/],
  ];
  for (const [what, voters, reachable, words] of cases) {
    it(what, () => assert.match(overdueError(viewOf(voters, reachable), undefined, 5_000).message, words));
  }
});
