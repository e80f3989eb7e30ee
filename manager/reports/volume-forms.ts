/** The forms of what nodes report about their volumes, and of their replies to the leader's requests. Pure. */
import { z } from 'zod';
import type { VolumeDisk } from '../../proto/generated/shoal/v1/VolumeDisk.ts';
import type { VolumeInventory } from '../../proto/generated/shoal/v1/VolumeInventory.ts';
import type { VolumeInventoryEntry } from '../../proto/generated/shoal/v1/VolumeInventoryEntry.ts';
import type { VolumeReply } from '../../proto/generated/shoal/v1/VolumeReply.ts';
import type { VolumeReport } from '../../proto/generated/shoal/v1/VolumeReport.ts';
import { maxReportedVolumes } from '../../proto/volumes/messages.ts';
import type { VolumeRequestKind } from '../../proto/volumes/requests.ts';
import {
  anyValue,
  atMostBytes,
  json,
  linePattern,
  list,
  maxWordLength,
  message,
  passing,
  path,
  text,
  word,
  wordPattern,
} from './forms.ts';

const megabyte = 2 ** 20;
const count = z.number().nonnegative();
const sentence = z.string().transform((value) => value.slice(0, 4_096));
const name = z.string().max(maxWordLength).regex(wordPattern);
const line = z.string().regex(linePattern);

/** A reported pair or key can reach other nodes, which write it into DRBD's configuration and pass it to programs. */
const drbdWord = z.string().regex(/^(?!-)[\w.:+/=()%-]{0,255}$/);
const pair = z.object({
  ID: drbdWord,
  Epoch: count,
  Primary: drbdWord,
  Secondary: drbdWord.optional(),
  Survivor: drbdWord.optional(),
  Replaced: drbdWord.array().optional(),
  State: z.enum(['outdated', 'behind', 'current']),
  Link: z
    .object({ Term: count, Ends: z.object({ NodeID: drbdWord, Address: drbdWord, Key: drbdWord }).array() })
    .optional(),
  StoredEpochs: z.record(drbdWord, count).optional(),
  PartedAtTick: count.optional(),
  Verification: z.enum(['first', 'meanwhile']).optional(),
  ReturnsTo: drbdWord.optional(),
  Bytes: count,
  Headroom: count,
  ChangedAt: count,
  UnfitSince: count.optional(),
});
const mirror = z.object({
  Pair: pair.optional(),
  Inquiry: count.optional(),
  Disk: drbdWord,
  Link: drbdWord,
  Role: drbdWord,
  Bytes: count,
  DeviceBytes: count,
  WantedBytes: count,
  Percent: z.number().nullish(),
  Key: drbdWord.optional(),
  Tick: count.optional(),
  IsStale: z.literal(true).optional(),
  IsVerified: z.literal(true).optional(),
  Error: z.string().optional(),
  Warning: z.string().optional(),
  Unreplicated: z.object({ Containers: name.array(), Directories: line.array() }).optional(),
});

const copy = message<VolumeInventoryEntry>({
  name: word,
  is_external: anyValue,
  options: word,
  marker_id: word,
  marker_generation: anyValue,
  stack: text(maxWordLength),
  path,
  is_file: anyValue,
  is_on_node: anyValue,
  former_marker_id: word,
  former_marker_generation: anyValue,
  sent_digest: word,
  sent_at: word,
  mirror: json(mirror, 16_384),
});

const inventory = message<VolumeInventory>({
  volumes: list(maxReportedVolumes, copy),
  disk: message<VolumeDisk>({
    free_bytes: passing((value: number) => Number.isSafeInteger(value) && value >= 0),
  }),
});

/** The form of `json` depends on the request, so `replyForms` is applied once that request is known. */
const reply = message<VolumeReply>({
  id: anyValue,
  json: text(16 * megabyte),
  error_code: word,
  error_message: text(8_192),
});

export const volumeReport = message<VolumeReport>({
  inventory: atMostBytes(4 * megabyte, inventory),
  progress: reply,
  response: reply,
});

const nothing = z.unknown().transform(() => ({}));
const snapshotId = z.string().regex(/^\w{1,64}$/);
const digest = z.object({ content: z.string(), links: z.string() });
const checkResult = z.object({
  damage: sentence.optional(),
  error: sentence.optional(),
  removed: snapshotId.array().max(10_000).optional(),
});
const savedVolume = z.object({
  name,
  snapshot: snapshotId,
  bytes: count,
  pausedMs: count.optional(),
  warning: sentence.optional(),
  check: checkResult.optional(),
});
/** Other programs may have written a snapshot's tags. */
const snapshot = z.object({
  id: snapshotId,
  time: z.string().refine((value) => !Number.isNaN(Date.parse(value))),
  cluster: z.string(),
  stack: z.string(),
  series: z.string(),
  run: z.string(),
  mode: z.string(),
  node: z.string(),
  bytes: z.number().catch(0),
  together: z.string().array(),
});
const volumeSize = z.object({
  name: z.string(),
  bytes: count,
  diskBytes: count,
  files: count,
  changedAt: z.string(),
});
const source = z.object({
  labels: z.record(z.string(), z.string()),
  bytes: count,
  diskBytes: count,
  files: count,
  remap: z.string().regex(/^\d+:\d+$/),
});
const composeContainer = z.object({
  Name: name,
  Service: z.string(),
  Directory: z.string(),
  IsRunning: z.boolean(),
  AnonymousVolumes: z.string().array(),
});
const hostReport = z.object({
  Paths: z.record(
    z.string(),
    z.object({
      Kind: z.enum(['missing', 'empty', 'directory', 'file']),
      Identity: z.string().optional(),
      IsShared: z.boolean().optional(),
    }),
  ),
  Problem: sentence.optional(),
  VolumePaths: z.record(z.string(), z.string()),
  VolumeOrigins: z
    .record(z.string(), z.object({ Directory: z.string().optional(), Project: z.string().optional() }))
    .optional(),
  Containers: composeContainer.array(),
  Leftovers: z.string().array().optional(),
});

/** One form covers the progress of all requests. A wrong figure is no reason to end an operation. */
export const progressForm = z.object({
  text: sentence.optional(),
  waitsFor: sentence.optional(),
  bytes: count.optional().catch(0),
  totalBytes: count.optional().catch(undefined),
});

export const replyForms: Record<VolumeRequestKind, z.ZodType> = {
  activate: nothing,
  'add-directory': nothing,
  backup: z.object({
    saved: savedVolume.array(),
    failed: z.object({ name, error: sentence }).array().optional(),
  }),
  'check-repository': checkResult,
  compare: z.object({
    Digest: name.optional(),
    Owner: z
      .string()
      .regex(/^\d{1,10}:\d{1,10}$/)
      .optional(),
  }),
  'create-staging': nothing,
  'describe-source': source,
  'digest-source': digest,
  'digest-staging': digest,
  'examine-target': z.union([
    z.object({ kind: z.enum(['missing', 'network']) }),
    z.object({ kind: z.literal('local'), marks: z.string().array() }),
  ]),
  'flush-staging': nothing,
  'follow-pair': nothing,
  'hash-files': nothing,
  'image-volumes': z.object({ paths: z.string().array().max(1_000).optional() }),
  'keep-hashes': nothing,
  'list-containers': z.object({
    containers: z.object({ name, taskId: z.string().optional(), isWriter: z.boolean() }).array(),
  }),
  'load-dump': nothing,
  mark: z.object({ isMarked: z.boolean() }),
  measure: z.object({ sizes: volumeSize.array() }),
  paths: hostReport,
  'pull-image': nothing,
  'receive-archive': nothing,
  'receive-copy': z.object({ interruption: sentence.optional() }),
  remove: z.object({ existed: z.boolean() }),
  'remove-copy': nothing,
  restore: nothing,
  retire: nothing,
  'send-archive': nothing,
  'send-copy': nothing,
  'send-paused-copy': z.object({ digest, pausedMs: count }),
  snapshots: z.object({ snapshots: snapshot.array() }),
};
