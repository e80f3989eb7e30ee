/** Tests how the leader changes a pair. The pair has the epoch 7, the primary n1 and the secondary n2. */
import assert from 'node:assert/strict';
import {
  growthLimitMs,
  growthWaitMs,
  handoverLimitMs,
  handshakeMs,
  nextPair,
  type PairFacts,
  quicklyVerifiedBytes,
  reconnectMs,
  recoveredPair,
} from '../../../../manager/volumes/replication/next-pair.ts';
import type { NodeId } from '../../../../proto/objects/ids.ts';
import type { MirrorStatus, Pair } from '../../../../proto/objects/pair.ts';
import { n1, n2, n3, testLink, testPair, testStatus } from './pair-examples.ts';

/** A node that is down keeps its last report, in which its mirror was healthy. */
type Report = Partial<MirrorStatus> | 'down' | 'no mirror';
type Scene = Partial<Omit<PairFacts, 'pair' | 'node'>> & {
  pair?: Partial<Pair>;
  first?: Report;
  second?: Report;
};
type Row = [title: string, scene: Scene, update: Partial<Pair> | undefined];

function table(title: string, base: Scene, rows: readonly Row[]): void {
  describe(title, () => {
    for (const [name, scene, update] of rows) {
      it(name, () => {
        const { first = {}, second = {}, ...facts } = { ...base, ...scene };
        const pair = testPair({ ...base.pair, ...scene.pair });
        const node = (id: NodeId | undefined) => {
          const report = id === n1 ? first : id === n2 ? second : 'down';
          const fields = typeof report === 'string' ? {} : report;
          const status = id && report !== 'no mirror' ? testStatus(pair, id, fields) : undefined;
          return { isUp: report !== 'down', status, address: `at-${id}` };
        };
        const defaults = {
          mayFailOver: true,
          wantsHandover: false,
          mustLeaveEngine: false,
          mayDaemonReturn: false,
          spare: undefined,
          now: 60_000,
        };
        assert.deepEqual(nextPair({ ...defaults, ...facts, pair, node }), update);
      });
    }
  });
}

const earlier = { Pair: testPair({ Epoch: 6 }) };
const waits = undefined;
const [toN1, toN2] = [{ Survivor: n1 }, { Survivor: n2 }];
const newTerm = {
  State: 'behind',
  Link: testLink(8),
  Verification: undefined,
  IsHandover: undefined,
} as const;
const rebooted = { Disk: 'unproven', Link: 'off', Role: 'idle' } as const;

describe('the next change of a pair', () => {
  table('when both copies are current', {}, [
    ['changes nothing while both are healthy', {}, waits],
    ['fails over when the primary is down', { first: 'down' }, toN2],
    ['fails over when the primary has lost its mirror', { first: 'no mirror' }, toN2],
    ['fails over when the primary’s disk has failed', { first: { Disk: 'failed' } }, toN2],
    ['does not fail over if the services can’t follow', { first: 'down', mayFailOver: false }, waits],
    ['does not fail over to a rebooted secondary', { first: 'down', second: rebooted }, waits],
    ['does not fail over when both nodes are down', { first: 'down', second: 'down' }, waits],
    ['does not fail over on a report of an earlier epoch', { first: 'down', second: earlier }, waits],
    ['ignores a report of another pair', { first: 'down', second: { Pair: testPair({ ID: 'p2' }) } }, waits],
    [
      'ignores a failed disk in a report of an earlier epoch',
      { first: { ...earlier, Disk: 'failed' } },
      waits,
    ],
    ['keeps the primary when the link is lost', { first: { Link: 'connecting', Role: 'frozen' } }, toN1],
    ['disconnects the secondary before it is replaced', { spare: n3 }, toN1],
    ['lets DRBD compare the copies after both have rebooted', { first: rebooted, second: rebooted }, newTerm],
    ['lets a rebooted primary wait for its peer', { first: rebooted, second: 'down' }, waits],
    ['grows when the primary needs space', { first: { WantedBytes: 200 } }, { Bytes: 200 }],
  ]);

  const grown = { Bytes: 200, WantedBytes: 200 };
  const full = { Error: 'no space' };
  table('when the volume grows', { pair: { Bytes: 200 }, first: grown, now: growthLimitMs - 1 }, [
    ['waits while the secondary grows', {}, waits],
    ['continues alone when the secondary can’t grow', { second: full }, toN1],
    [
      'continues alone when the secondary hangs in an earlier epoch',
      { second: { ...earlier, ...full } },
      toN1,
    ],
    ['continues alone when the secondary’s daemon is down', { second: 'down' }, toN1],
    ['continues alone when the device has not grown in time', { now: growthLimitMs }, toN1],
    [
      'keeps the secondary if the primary can’t grow either',
      { first: { WantedBytes: 200 }, second: full },
      waits,
    ],
    ['gives up a size that the primary has not reached and no longer needs', { first: {} }, { Bytes: 100 }],
    ['keeps a size that the primary’s device has', { first: { DeviceBytes: 200 } }, waits],
    ['keeps the size while the primary can’t measure its use', { first: { Role: 'changing' } }, waits],
  ]);

  const idle = { Role: 'idle' } as const;
  const ended = { IsHandover: undefined };
  table('during a handover', { pair: { IsHandover: true }, wantsHandover: true }, [
    ['begins on request', { pair: ended }, { IsHandover: true }],
    ['does not begin if the services can’t follow', { pair: ended, mayFailOver: false }, waits],
    ['waits while the primary serves', {}, waits],
    ['waits while the primary is unmounted but not demoted', { first: { Role: 'changing' } }, waits],
    ['waits when the primary was idle in an earlier epoch', { first: { ...idle, ...earlier } }, waits],
    ['waits for the secondary’s report', { first: idle, second: earlier }, waits],
    ['swaps the roles when the primary is idle', { first: idle }, { Primary: n2, Secondary: n1, ...ended }],
    ['ends when it is no longer wanted', { first: idle, wantsHandover: false }, ended],
    ['ends when the services can no longer follow', { first: idle, mayFailOver: false }, ended],
  ]);

  table('when the primary’s node has just gone down', { first: 'down', mayDaemonReturn: true }, [
    ['waits while its kernel replicates', {}, waits],
    ['fails over once the link is lost', { second: { Link: 'connecting' } }, toN2],
  ]);

  const signalled = { IsHandover: 'without-engine' } as const;
  table('when the primary’s engine is silent', { mustLeaveEngine: true, now: handoverLimitMs - 1 }, [
    ['hands over without it', {}, signalled],
    ['continues a handover without it', { pair: { IsHandover: true }, wantsHandover: true }, signalled],
    ['stops nothing if the services can’t follow', { mayFailOver: false }, waits],
    ['waits for the containers', { pair: signalled }, waits],
    ['fails over when they don’t end', { pair: signalled, now: handoverLimitMs }, toN2],
  ]);

  const off = { Link: 'off' } as const;
  const dropped = { Survivor: undefined };
  const blank = { AddedIn: 8, Link: undefined, Verification: undefined };
  const alone = (Primary: NodeId, Secondary: NodeId) =>
    ({ Primary, Secondary, State: 'outdated', PartedAtTick: undefined, ...dropped, ...ended }) as const;
  table('with a survivor', { pair: toN2, first: 'down' }, [
    ['waits while the survivor is connected', {}, waits],
    ['waits when it was disconnected in an earlier epoch', { second: { ...off, ...earlier } }, waits],
    ['makes it the primary once it has disconnected', { second: off }, alone(n2, n1)],
    ['keeps the roles if it is the primary', { pair: toN1, first: off }, alone(n1, n2)],
    ['drops it when it is down', { second: 'down' }, dropped],
    ['drops it when it has lost its mirror', { second: 'no mirror' }, dropped],
    ['drops it when it has rebooted', { second: rebooted }, dropped],
  ]);

  table('when the secondary is outdated', { pair: { State: 'outdated' } }, [
    ['starts a term when the primary serves', {}, newTerm],
    ...(['idle', 'changing', 'frozen'] as const).map(
      (Role): Row => [`starts no term while the primary is ${Role}`, { first: { Role } }, waits],
    ),
    ['starts no term when the primary served in an earlier epoch', { first: earlier }, waits],
    ['starts no term while the former primary is frozen', { second: { Role: 'frozen' } }, waits],
    ['starts no term while the secondary is too small', { second: { Bytes: 50 } }, waits],
    ['starts no term while the secondary’s disk has failed', { second: { Disk: 'failed' } }, waits],
    ['starts no term without the secondary’s key', { second: { Key: undefined } }, waits],
    ['never fails over', { first: 'down' }, waits],
    ['keeps the secondary while the primary is down', { first: 'down', spare: n3 }, waits],
    ['takes a spare node', { spare: n3 }, { Secondary: n3, ...blank, UnfitSince: undefined, Replaced: [n2] }],
    [
      'starts a term at the primary’s size if neither can grow',
      { pair: { Bytes: 200 }, first: { WantedBytes: 200 } },
      newTerm,
    ],
  ]);

  const equal = { Link: 'equal' } as const;
  const small = { DeviceBytes: 50 };
  table('when the secondary catches up', { pair: { State: 'behind' } }, [
    ['waits for a handshake', { second: { Link: 'connecting' }, now: handshakeMs - 1 }, waits],
    ['repeats a handshake that does not end', { second: { Link: 'connecting' }, now: handshakeMs }, newTerm],
    ['waits while data is copied', { second: { Disk: 'partial' } }, waits],
    [
      'becomes current when both agree',
      { first: equal },
      { State: 'current', AddedIn: undefined, Replaced: undefined },
    ],
    ['waits until the secondary is proven', { first: equal, second: { Disk: 'unproven' } }, waits],
    ['waits when the link was equal in an earlier epoch', { first: { ...equal, ...earlier } }, waits],
    ['never fails over', { first: 'down' }, waits],
    ['continues alone when the primary is frozen', { first: { Role: 'frozen' } }, toN1],
    ['continues alone when the secondary is down', { second: 'down' }, toN1],
    ['does not continue alone on an unproven disk', { first: rebooted, second: 'down' }, waits],
    ['starts a new term when a mirror has disconnected', { second: off }, newTerm],
    ['starts new terms only at intervals', { second: off, now: reconnectMs - 1 }, waits],
    [
      'starts a new term when the link’s ends have changed',
      { pair: { Link: { Term: 5, Ends: [] } } },
      newTerm,
    ],
    ['continues alone when the secondary is smaller than the device', { second: { Bytes: 50 } }, toN1],
    ['interrupts copying so that the device can grow', { first: small }, toN1],
    ['copies for a while before it interrupts', { first: small, now: growthWaitMs - 1 }, waits],
  ]);

  const booted = (Tick: number) => ({ ...rebooted, Key: 'new', Tick });
  const stale = { ...booted(0), IsStale: true } as const;
  const large = { Bytes: 2 * quicklyVerifiedBytes };
  const termWith = (Verification: Pair['Verification'], ...keys: string[]) => {
    const Ends = testLink(8).Ends.map((end, at) => ({ ...end, Key: keys[at]! }));
    return { ...newTerm, Link: { Term: 8, Ends }, Verification };
  };
  const ofLarge = (Tick: number) => ({ pair: large, first: large, second: { ...booted(Tick), ...large } });
  table('when an outdated secondary has booted', { pair: { State: 'outdated', PartedAtTick: 50 } }, [
    ['fills it again if its ticks are old', { second: booted(48) }, blank],
    ['fills it again if it has lost epochs', { second: stale }, blank],
    ['keeps it while the primary does not serve', { first: booted(50), second: booted(9) }, waits],
    ['verifies a small volume first', { second: booted(49) }, termWith('first', 'key', 'new')],
    ['verifies a large volume meanwhile', ofLarge(49), termWith('meanwhile', 'key', 'new')],
    ['verifies a large volume first if it has no ticks', ofLarge(0), termWith('first', 'key', 'new')],
    ['asks no agent of 0.6.0 to verify', { second: { Key: 'new' } }, termWith(undefined, 'key', 'new')],
    ['trusts old ticks without a boot', { second: { Tick: 9 } }, newTerm],
  ]);

  const from = (Primary: NodeId, Secondary: NodeId) => ({ ...alone(Primary, Secondary), PartedAtTick: 50 });
  const staysThere = { ReturnsTo: undefined };
  table('when the primary has booted', { first: booted(50) }, [
    ['borrows a secondary that can’t run the services', { mayFailOver: false }, { ...toN2, ReturnsTo: n1 }],
    ['verifies copies of the same age', { second: booted(51) }, termWith('first', 'new', 'new')],
    ['leaves a secondary with old ticks', { second: booted(48) }, from(n1, n2)],
    [
      'leaves a primary with old ticks',
      { first: booted(48), second: booted(50) },
      { ...from(n2, n1), ...staysThere },
    ],
    [
      'leaves a primary that has lost epochs',
      { first: stale, second: booted(50) },
      { ...from(n2, n1), ...staysThere },
    ],
    ['waits if both have lost epochs', { first: stale, second: stale }, waits],
    [
      'waits if the secondary is behind',
      { pair: { State: 'behind' }, first: stale, second: booted(50) },
      waits,
    ],
    ['waits if the secondary is outdated', { pair: { State: 'outdated' }, first: stale }, waits],
  ]);

  const verified = { ...equal, IsVerified: true } as const;
  table('during a verification', { pair: { State: 'behind', Verification: 'first' }, first: equal }, [
    ['does not become current', {}, waits],
    ['ends it when the copies are equal', { second: verified }, { Verification: undefined }],
    ['leaves a secondary that differs', { second: { Disk: 'unproven', IsStale: true } }, toN1],
    ['interrupts it so that the device can grow', { first: { ...equal, ...small } }, toN1],
    ['repeats it in the next term', { second: { ...off, Tick: 9 } }, termWith('first', 'key', 'key')],
  ]);
});

describe('the pair after the managers may have lost changes', () => {
  const now = 1000;
  const stored = testPair();
  const failedOver = testPair({ Epoch: 9, Primary: n2, Secondary: n1, State: 'outdated' });
  const replaced = testPair({ Epoch: 12, Secondary: n3 });
  const rows: [string, Record<string, Pair | undefined>, Pair | undefined][] = [
    ['is unknown without answers', {}, undefined],
    ['is unknown while the secondary may have taken over', { n1: stored }, undefined],
    ['is unknown while the primary may have continued alone', { n2: stored }, undefined],
    ['is the stored pair when both nodes confirm it', { n1: stored, n2: stored }, stored],
    ['is the newest pair that a node has', { n1: stored, n2: failedOver }, failedOver],
    ['needs only the answer of a primary that runs alone', { n2: failedOver }, failedOver],
    ['is unknown when only the outdated secondary answers', { n1: failedOver }, undefined],
    ['waits for a member that the managers did not know', { n1: replaced, n2: stored }, undefined],
    ['does not wait for a node that was replaced', { n1: replaced, n3: replaced }, replaced],
    ['is never another pair', { n1: stored, n2: { ...failedOver, ID: 'p2' } }, stored],
  ];
  const recover = (answers: Record<string, Pair | undefined>, at: number) =>
    recoveredPair({ ...stored, Inquiry: 900 }, new Map(Object.entries(answers) as [NodeId, Pair][]), at);
  for (const [name, answers, expected] of rows) {
    it(name, () => {
      assert.deepEqual(recover(answers, now), expected && { ...expected, Epoch: now, Inquiry: undefined });
    });
  }

  it('does not wait for a new secondary of which a primary that writes alone has not heard', () => {
    const record = testPair({ State: 'outdated', Epoch: 8, Secondary: n3, Inquiry: 900 });
    const withAnswer = (State: Pair['State']) =>
      recoveredPair(record, new Map([[n1, testPair({ State })]]), now);
    assert.equal(withAnswer('outdated')?.Secondary, n3);
    assert.equal(withAnswer('current'), undefined);
  });

  it('has a later epoch than the answers, even if the clock is behind', () => {
    assert.equal(recover({ n2: failedOver }, 1)?.Epoch, 10);
  });
});
