/** Tests what a node does next with a mirror. Unless a row says otherwise, n1 is the primary of a current pair, and has mounted it. */
import assert from 'node:assert/strict';
import type { DeviceState, MirrorEntry } from '../../../../agent/volumes/mirrors/devices.ts';
import {
  firstSize,
  type MirrorFacts,
  neededSize,
  nextStep,
  type Step,
  withPair,
} from '../../../../agent/volumes/mirrors/next-step.ts';
import type { Pair } from '../../../../proto/objects/pair.ts';
import { n1, n2, n3, testLink, testPair } from '../../../manager/volumes/replication/pair-examples.ts';

const entry: MirrorEntry = {
  ...{ id: 'm1', name: 'data', labels: {}, folder: '/m1', owner: '0:0' },
  ...{ bytes: 100, headroom: 10, pair: testPair(), term: 5 },
};
const mounted: DeviceState = {
  ...{ isPrimary: true, isFrozen: false, isMounted: true, bytes: 100, unsyncedBytes: 0, key: 'key' },
  ...{ disk: 'up-to-date', link: 'established', peerDisk: 'up-to-date', isPeerPrimary: false },
  isVerifying: false,
  tick: 0,
};

type Scene = Partial<Omit<MirrorFacts, 'entry' | 'device'>> & {
  pair?: Partial<Pair>;
  entry?: Partial<MirrorEntry>;
  device?: Partial<DeviceState> | 'none';
};

function stepIn({ pair, device = {}, ...scene }: Scene): Step | undefined {
  return nextStep({
    ...{
      self: n1,
      isEnding: false,
      wantedBytes: 100,
      fileSystemBytes: 100,
      hasBegunVerifying: false,
      ...scene,
    },
    entry: { ...entry, pair: testPair(pair), ...scene.entry },
    device: device === 'none' ? undefined : { ...mounted, ...device },
  });
}

describe('the next step of a mirror', () => {
  const waits = undefined;
  const idle = { isPrimary: false, isMounted: false };
  const off = { link: 'off', peerDisk: 'none' } as const;
  const apart = { ...idle, ...off };
  const frozen = { ...off, isFrozen: true };
  const copying = { link: 'source', peerDisk: 'inconsistent' } as const;
  const [outdated, behind] = [{ State: 'outdated' }, { State: 'behind' }] as const;
  const nextTerm = { ...behind, Link: testLink(7) };
  const deposed = { ...outdated, Primary: n2, Secondary: n1 };
  const handover = { IsHandover: true } as const;
  const unproven = { isUnproven: true };
  const rows: [string, Scene, Step | undefined][] = [
    ['a serving primary does nothing', {}, waits],

    [
      'the secondary verifies on request',
      { self: n2, pair: { Verification: 'first' }, device: idle },
      'verify',
    ],
    [
      'it verifies only once',
      { self: n2, pair: { Verification: 'first' }, device: idle, hasBegunVerifying: true },
      waits,
    ],
    [
      'a difference makes it stale',
      { self: n2, device: { ...idle, isVerifying: true, unsyncedBytes: 4096 } },
      'distrust',
    ],
    ['a stale mirror stops serving', { entry: { isStale: true } }, 'evict'],
    [
      'a stale mirror does not write alone',
      { pair: outdated, entry: { isStale: true }, device: apart },
      waits,
    ],
    ['a stale mirror does not connect', { pair: nextTerm, entry: { isStale: true }, device: apart }, waits],
    ['a connected secondary does nothing', { self: n2, device: idle }, waits],
    [
      'a half-filled copy is not promoted after it has left its pair',
      { entry: { pair: undefined, wasPaired: true }, device: { ...apart, disk: 'inconsistent' } },
      waits,
    ],
    [
      'a primary without a disk does not use a peer that is not current',
      { pair: behind, device: { disk: 'none' } },
      'evict',
    ],
    ['a new mirror is created', { device: 'none', entry: { toCreate: 'blank' } }, 'create'],
    ['a mirror is attached after a reboot', { device: 'none' }, 'attach'],
    ['an ending mirror is not attached again', { device: 'none', isEnding: true }, waits],

    ['a survivor disconnects', { pair: { Survivor: n1 } }, 'disconnect'],
    ['the survivor’s peer stays connected', { pair: { Survivor: n2 } }, waits],
    ['an outdated pair disconnects', { pair: outdated }, 'disconnect'],
    ['a node that has left the pair disconnects', { self: n3, device: idle }, 'disconnect'],
    ['the connection of an earlier term ends', { pair: nextTerm }, 'disconnect'],
    ['a mirror connects in a new term', { pair: nextTerm, device: off }, 'connect'],
    ['a mirror connects only once in a term', { pair: behind, device: off }, waits],
    ['a survivor does not connect', { pair: { ...nextTerm, Survivor: n1 }, device: off }, waits],
    ['a current pair does not reconnect', { pair: { Link: testLink(7) }, device: off }, waits],

    ['a frozen primary waits for the leader', { device: frozen }, waits],
    ['a frozen survivor waits until its peer is outdated', { pair: { Survivor: n1 }, device: frozen }, waits],
    ['a frozen primary resumes when its peer is outdated', { pair: outdated, device: frozen }, 'resume'],
    ['a deposed primary ends its waiting writes', { pair: deposed, device: frozen }, 'abort'],
    ['a deposed primary evicts its containers', { pair: deposed, device: off }, 'evict'],
    ['a released primary evicts while it is connected', { entry: { isReleased: true } }, 'evict'],
    ['a handover unmounts without killing containers', { pair: handover }, 'unmount'],
    ['a handover does not end waiting writes', { pair: handover, device: frozen }, waits],
    ['a handover demotes after the unmount', { pair: handover, device: { isMounted: false } }, 'demote'],
    ['a handover keeps the primary idle', { pair: handover, device: idle }, waits],

    ['a primary is promoted with an equal peer', { device: idle }, 'promote'],
    [
      'a primary is promoted while it fills its peer',
      { pair: behind, device: { ...idle, ...copying } },
      'promote',
    ],
    ['a primary is not promoted without its current peer', { device: apart }, waits],
    [
      'a primary is promoted alone when its peer is outdated',
      { pair: outdated, device: apart },
      'promote-alone',
    ],
    [
      'a mirror without a pair is promoted alone',
      { entry: { pair: undefined }, device: apart },
      'promote-alone',
    ],
    ['an outdated secondary is never promoted', { self: n2, pair: outdated, device: apart }, waits],
    ['a promoted mirror is mounted', { device: { isMounted: false } }, 'mount'],

    ['an equal peer proves a disk', { entry: unproven, device: idle }, 'prove'],
    ['a diskless peer proves nothing', { entry: unproven, device: { ...idle, peerDisk: 'none' } }, waits],
    ['a primary with a failed disk continues on its peer’s disk', { device: { disk: 'none' } }, waits],
    ['a primary without any disk evicts its containers', { device: { ...off, disk: 'none' } }, 'evict'],
    ['a secondary with a failed disk goes down', { self: n2, device: { ...idle, disk: 'none' } }, 'down'],
    [
      'but not while the primary is connected',
      { self: n2, device: { ...idle, disk: 'none', isPeerPrimary: true } },
      waits,
    ],

    ['the file grows first', { wantedBytes: 200 }, 'grow-file'],
    [
      'the secondary grows the device after the file',
      { self: n2, entry: { bytes: 200 }, wantedBytes: 200, device: idle },
      'grow-device',
    ],
    ['a connected primary leaves the resize to its peer', { entry: { bytes: 200 }, wantedBytes: 200 }, waits],
    [
      'a primary that is alone resizes',
      { entry: { bytes: 200 }, wantedBytes: 200, pair: outdated, device: off },
      'grow-device',
    ],
    [
      'the device does not grow during copying',
      {
        self: n2,
        entry: { bytes: 200 },
        wantedBytes: 200,
        pair: behind,
        device: { ...idle, link: 'target', disk: 'inconsistent' },
      },
      waits,
    ],
    [
      'the device does not grow to a size that was given up',
      { self: n2, entry: { bytes: 200 }, device: idle },
      waits,
    ],
    ['the file system grows after the device', { fileSystemBytes: 50 }, 'grow-file-system'],
    ['a frozen file system does not grow', { fileSystemBytes: 50, device: frozen }, waits],
  ];
  for (const [name, scene, step] of rows) it(name, () => assert.equal(stepIn(scene), step));
});

describe('a mirror’s entry after the leader has sent a pair', () => {
  for (const [name, fields] of [
    ['an earlier epoch', { Epoch: 6 }],
    ['the same epoch', { Epoch: 7 }],
    ['another pair', { Epoch: 8, ID: 'p2' }],
  ] as const) {
    it(`ignores ${name}`, () => {
      assert.equal(withPair(entry, testPair({ ...fields, Primary: n2, Secondary: n1 }), n1), entry);
    });
  }

  it('becomes stale if its node has reported a later epoch than it has stored', () => {
    const isStaleAfter = (reported: number) =>
      withPair(entry, testPair({ Epoch: 9, StoredEpochs: { n1: reported, n2: 8 } }), n1).isStale;
    assert.deepEqual([7, 8].map(isStaleAfter), [undefined, true]);
  });

  it('takes a smaller size only if its file has not been created', () => {
    const pair = testPair({ Epoch: 8, Bytes: 50 });
    assert.equal(withPair({ ...entry, toCreate: 'blank' }, pair, n2).bytes, 50);
    assert.equal(withPair(entry, pair, n2).bytes, 100);
  });

  for (const [name, self, State, wasUnproven, isUnproven] of [
    ['stays proven as a primary that runs alone', n1, 'outdated', false, false],
    ['stays proven as a current secondary', n2, 'current', false, false],
    ['becomes unproven as an outdated secondary', n2, 'outdated', false, true],
    ['becomes unproven as a secondary that catches up', n2, 'behind', false, true],
    ['is not proven by the leader’s word', n2, 'current', true, true],
  ] as const) {
    it(name, () => {
      const pair = testPair({ Epoch: 8, State, Headroom: 20 });
      const next = withPair({ ...entry, isUnproven: wasUnproven }, pair, self);
      assert.deepEqual(next, { ...entry, pair, headroom: 20, isUnproven });
    });
  }
});

describe('the size of a mirror', () => {
  const [mebibyte, gibibyte] = [2 ** 20, 2 ** 30];

  it('starts in whole mebibytes, with so much room that it need not grow at once', () => {
    for (const dataBytes of [0, 1, gibibyte, 500 * gibibyte]) {
      for (const headroom of [mebibyte, gibibyte]) {
        const bytes = firstSize({ dataBytes, headroom });
        // ext4 takes less than 8 % for itself.
        const use = { freeBytes: bytes * 0.92 - dataBytes, freeInodeShare: 1 };
        assert.deepEqual([bytes % mebibyte, neededSize(bytes, headroom, use)], [0, bytes]);
      }
    }
  });

  for (const [name, size, free, freeInodeShare, needed] of [
    ['stays while the headroom is free', 2, 1, 1, 2],
    ['grows by the headroom when less is free', 2, 0.9, 1, 3],
    ['grows by a quarter when less than a tenth is free', 100, 9, 1, 125],
    ['grows when less than a tenth of the inodes is free', 100, 90, 0.09, 125],
  ] as const) {
    it(name, () => {
      const use = { freeBytes: free * gibibyte, freeInodeShare };
      assert.equal(neededSize(size * gibibyte, gibibyte, use), needed * gibibyte);
    });
  }
});
