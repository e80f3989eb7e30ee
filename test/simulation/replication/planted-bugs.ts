/** One bug for each check of the replication protocol, with the story that reveals it. */
import { nextStep, withPair } from '../../../agent/volumes/mirrors/next-step.ts';
import { decisions } from '../../../manager/leader/leader.ts';
import { nextPair, type PairFacts, recoveredPair } from '../../../manager/volumes/replication/next-pair.ts';
import { pairReconciler } from '../../../manager/volumes/replication/pair-reconciler.ts';
import type { MirrorStatus } from '../../../proto/objects/pair.ts';
import type { Plant } from '../cluster/machine-context.ts';

function inLeader(what: string, story: string, decide = nextPair, recover = recoveredPair): Plant {
  const real = () => decisions(() => undefined);
  const planted = () =>
    real().reconcilers.map((one) => (one.name === 'pairs' ? pairReconciler(decide, recover) : one));
  return { what, story, decide: () => ({ ...real(), reconcilers: planted() }) };
}

function inAgent(what: string, story: string, decide: typeof nextStep): Plant {
  return { what, story, mirrors: (devices) => ({ devices, decide }) };
}

/** Changes the reports before the leader decides. */
function withReports(facts: PairFacts, change: (status: MirrorStatus) => Partial<MirrorStatus>): PairFacts {
  const node: PairFacts['node'] = (id) => {
    const { status, ...rest } = facts.node(id);
    return { ...rest, status: status && { ...status, ...change(status) } };
  };
  return { ...facts, node };
}

const trusted = ({ Disk }: MirrorStatus) => (Disk === 'unproven' ? ({ Disk: 'complete' } as const) : {});

export const plantsOfReplication: Readonly<Record<string, Plant>> = {
  'unconfirmed-survivor': inLeader(
    'a survivor becomes the primary without a new report',
    'unreported-disk',
    (facts) =>
      nextPair(withReports(facts, () => (facts.pair.Survivor ? { Pair: facts.pair, Link: 'off' } : {}))),
  ),
  'rebooted-takes-over': inLeader(
    'a copy that has not met its peer since a reboot takes over',
    'stale-secondary',
    (facts) => nextPair(withReports(facts, trusted)),
  ),
  'outdated-takes-over': inLeader('an outdated copy takes over', 'lost-while-outdated', (facts) => {
    const isLost = !facts.node(facts.pair.Primary).isUp;
    return nextPair(
      isLost ? withReports({ ...facts, pair: { ...facts.pair, State: 'current' } }, trusted) : facts,
    );
  }),
  'early-current': inLeader(
    'the secondary’s report alone makes it current',
    'cut-at-end-of-sync',
    (facts) => {
      const { Disk, Pair } = facts.node(facts.pair.Secondary).status ?? {};
      const isEarly =
        facts.pair.State === 'behind' && Disk === 'complete' && Pair?.Epoch === facts.pair.Epoch;
      return isEarly ? { State: 'current', AddedIn: undefined } : nextPair(facts);
    },
  ),
  'no-inquiry': inLeader(
    'a restored pair continues without its nodes’ answers',
    'restored-with-old-primary',
    nextPair,
    (pair, _, now) => ({
      ...pair,
      Epoch: now,
      Inquiry: undefined,
    }),
  ),
  'one-answer': inLeader(
    'a restored pair continues after its primary’s answer',
    'restored-with-old-primary',
    nextPair,
    (pair, answers, now) => recoveredPair(pair, new Map([[pair.Secondary!, undefined], ...answers]), now),
  ),
  'ignored-answers': inLeader(
    'a restored pair ignores later epochs',
    'restored-while-outdated',
    nextPair,
    (pair, answers, now) =>
      recoveredPair(pair, new Map([...answers.keys()].map((id) => [id, undefined])), now),
  ),
  'unrecorded-resume': inAgent(
    'a frozen primary continues without the managers',
    'isolated-primary',
    (facts) =>
      facts.device?.isFrozen && facts.entry.pair?.Primary === facts.self ? 'resume' : nextStep(facts),
  ),
  'lonely-promotion': inAgent('a rebooted primary starts without its peer', 'stale-primary', (facts) => {
    const { device, entry, self } = facts;
    const isWaiting = device?.disk === 'consistent' && entry.pair?.Primary === self;
    return isWaiting ? 'promote-alone' : nextStep(facts);
  }),
  'proof-by-connection': inAgent(
    'any connection proves that a disk is complete',
    'peer-without-disk',
    (facts) =>
      facts.entry.isUnproven && facts.device?.disk === 'up-to-date' && facts.device.link === 'established'
        ? 'prove'
        : nextStep(facts),
  ),
  'second-connection': inAgent('a mirror connects again in the same term', 'unrecorded-sync', (facts) => {
    const step = nextStep(facts);
    return (
      step ??
      (facts.device?.link === 'off' && facts.entry.pair?.State === 'current' && !facts.entry.pair.Survivor
        ? 'connect'
        : undefined)
    );
  }),
  'connected-survivor': inLeader('a survivor need not have disconnected', 'failing-disconnect', (facts) =>
    nextPair(withReports(facts, () => (facts.pair.Survivor ? { Link: 'off' } : {}))),
  ),
  'incomplete-survivor': inLeader(
    'a survivor need not be complete after it has disconnected',
    'unreported-disk',
    (facts) => nextPair(withReports(facts, (status) => (facts.pair.Survivor ? trusted(status) : {}))),
  ),
  'busy-handover': inLeader('a handover does not wait until the primary has unmounted', 'drain', (facts) =>
    nextPair(withReports(facts, () => (facts.pair.IsHandover ? { Role: 'idle' } : {}))),
  ),
  'any-substitute': inAgent(
    'a primary without a disk uses a peer that is not current',
    'diskless-while-behind',
    (facts) => {
      const { entry, device } = facts;
      const isUsing = device?.isPrimary && device.disk === 'none' && device.peerDisk === 'up-to-date';
      return isUsing &&
        entry.pair?.State === 'behind' &&
        entry.pair.Primary === facts.self &&
        !entry.pair.Survivor
        ? undefined
        : nextStep(facts);
    },
  ),
  'forced-half': inAgent(
    'a half-filled copy that a user has chosen is used',
    'half-filled-assigned',
    (facts) => nextStep({ ...facts, entry: { ...facts.entry, wasPaired: false } }),
  ),
  'no-verification': inLeader(
    'a copy is current after a boot without a verification',
    'fresh-snapshot-of-secondary',
    (facts) => {
      const update = nextPair(facts);
      return update && { ...update, Verification: undefined };
    },
  ),
  'no-ticks': inLeader('DRBD alone decides which copy is newer', 'snapshot-while-both-off', (facts) =>
    nextPair(withReports(facts, () => ({ Tick: 0 }))),
  ),
  'no-stored-epochs': {
    what: 'a node does not notice that it has lost epochs',
    story: 'snapshot-of-only-copy',
    mirrors: (devices) => ({
      devices,
      adopt: (entry, pair, self) => ({ ...withPair(entry, pair, self), isStale: undefined }),
    }),
  },
  'earlier-epochs': {
    what: 'a node follows an earlier epoch',
    story: 'late-order',
    mirrors: (devices) => ({
      devices,
      adopt: (entry, pair, self) =>
        entry.pair?.Epoch === pair.Epoch
          ? entry
          : withPair({ ...entry, pair: { ...pair, Epoch: pair.Epoch - 1 } }, pair, self),
    }),
  },
  'living-writers': {
    what: 'an old primary ends its waiting writes without killing their processes',
    story: 'isolated-primary',
    mirrors: (devices) => ({ devices: { ...devices, kill: async () => {} } }),
  },
};
