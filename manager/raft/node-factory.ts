/**
 * Creates a running RaftNode from RaftNodeOptions: recovers the disk's state and connects core, loop and member.
 */
import { Core } from './core/core.ts';
import { createSealer } from './log/sealer.ts';
import { RaftMember } from './member.ts';
import type { RaftNode } from './raft-node.ts';
import { recover } from './recovery.ts';
import { defaults, type RaftNodeOptions, type RaftSettings } from './settings.ts';

const megabyte = 2 ** 20;
/**
 * A follower that is far behind gets entries in messages of this size, with a limit on the bytes in flight. The leader encodes
 * these messages between commits, and a message of a megabyte would delay commits by several milliseconds.
 */
const messageBytes = 2 ** 16;
const inflightBytes = megabyte / 4;

/**
 * Starts a member. Throws 'failed-precondition' when `start` does not fit what is on the disk, 'corrupted' when the
 * disk's content is damaged, and 'disk-full'.
 */
export async function createRaftNode(options: RaftNodeOptions): Promise<RaftNode> {
  const settings: RaftSettings = { ...defaults, ...options };
  const sealer = createSealer(options.dataKeys, options.random);
  const recovered = await recover({ ...options, sealer });
  const core = new Core({
    id: recovered.self.raftId,
    electionTicks: settings.electionTicks,
    heartbeatTicks: 1,
    storage: recovered.storage,
    applied: recovered.storage.snapshot().metadata.index,
    maxSizePerMessageBytes: messageBytes,
    maxCommittedSizePerReadyBytes: settings.appliedBytes,
    maxUncommittedEntriesSizeBytes: 64 * megabyte,
    maxInflightMessages: 256,
    maxInflightBytes: inflightBytes,
    checkQuorum: true,
    preVote: true,
    readOnly: 'safe',
    random: () => options.random.float(),
    stepDownOnRemoval: true,
    replacesOutdatedCandidates: true,
    disableProposalForwarding: true,
  });
  const member = new RaftMember(settings, recovered, core, sealer);
  member.begin();
  return member;
}
