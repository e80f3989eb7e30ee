/** The leader's requests for copying and replacing the data of volumes. Each request is safe to repeat. */
import type { Labels } from '../objects/objects.ts';
import type { VolumeMarker } from '../objects/volume.ts';
import type { MirrorNeeds } from './mirror-requests.ts';

/** Where a node connects to send or receive; see bulk/connection.ts. */
export interface TransferChannel {
  /** The host:port of the manager that relays the data. */
  readonly address: string;
  readonly operation: string;
  /** An id that distinguishes the connections of one operation. */
  readonly id: string;
}

/** The source volume of a transfer. */
export interface SourceVolume {
  readonly name: string;
  /** The request fails unless the volume has this marker. Absent when the owner's volume has not been marked. */
  readonly marker?: VolumeMarker | undefined;
}

/** A running container that mounts a volume. */
export interface RunningContainer {
  readonly name: string;
  /** The container's task. Absent if the container belongs to no task. */
  readonly taskId?: string | undefined;
  readonly isWriter: boolean;
}

/** What a node must have before a staging volume is created. */
export interface StagingNeeds {
  /** The labels that the volume is to have on the engine. */
  readonly labels: Labels;
  readonly freeBytes?: number | undefined;
  readonly program?: 'rsync' | 'tar' | undefined;
  /** The source node's `remap`: the UID:GID of the containers' root on that host. */
  readonly remap?: string | undefined;
  /** Set when the data goes into a mirror. */
  readonly mirror?: MirrorNeeds | undefined;
  /** Set when the data goes into a host directory. With `isForced`, unknown data in that directory may be replaced. */
  readonly directory?: { readonly path: string; readonly isForced: boolean } | undefined;
}

interface CopyPass {
  readonly channel: TransferChannel;
  readonly isFinal: boolean;
  /** Only agents of the previous release read this, and refuse to copy without it. Delete it with the callers of `isAgentUpgraded`. */
  readonly isCompared: true;
}

/** Two directories have the same data when both parts are equal. */
export interface DirectoryDigest {
  /** A digest of the names, types, owners, modes and contents of all files. */
  readonly content: string;
  /** A digest of which names are hard links to the same file. */
  readonly links: string;
}

interface DigestFormat {
  /** Asks for a digest that is made of a hash for each file, so that kept hashes can be used. */
  readonly isPerFile: boolean;
}

type Nothing = Record<string, never>;

export interface TransferRequests {
  /** Fails unless the node can send the volume with rsync. */
  'describe-source': {
    request: SourceVolume;
    response: {
      readonly labels: Labels;
      readonly bytes: number;
      readonly diskBytes: number;
      readonly files: number;
      /** UID:GID of the containers' root on the host; 0:0 without userns-remap. */
      readonly remap: string;
    };
  };
  'list-containers': {
    request: { readonly name: string };
    response: { readonly containers: readonly RunningContainer[] };
  };
  'pull-image': {
    request: { readonly image: string; readonly registryAuth?: string | undefined };
    response: Nothing;
    /** Why the pull is waiting: the image is stored in the cluster, and no manager can send it at the moment. */
    progress: { readonly waitsFor: string };
  };
  /** Creates the volume `staging`, which is to replace the data of `name`. */
  'create-staging': {
    request: { readonly name: string; readonly staging: string } & StagingNeeds;
    response: Nothing;
  };
  /** Runs one pass of rsync. The final pass fails when a container writes to the volume. */
  'send-copy': {
    request: SourceVolume & CopyPass;
    response: Nothing;
  };
  /**
   * Pauses the volume's writers, runs one pass of rsync, and computes the digest of the same instant. Fails with 'timeout' after `maxPauseMs`, and
   * with 'conflict' if a writer has started or stopped meanwhile.
   */
  'send-paused-copy': {
    request: SourceVolume & DigestFormat & { readonly channel: TransferChannel; readonly maxPauseMs: number };
    response: { readonly digest: DirectoryDigest; readonly pausedMs: number };
  };
  /** Receives the data that `send-copy` or `send-paused-copy` sends. */
  'receive-copy': {
    request: CopyPass & {
      readonly staging: string;
      /** The part of the digests that differed. If set, this pass compares the content of all files. */
      readonly repair?: keyof DirectoryDigest | undefined;
    };
    response: {
      /** rsync's message when the connection ended before the pass was complete. */
      readonly interruption?: string;
    };
    progress: { readonly bytes: number };
  };
  /** The node keeps the hashes of a volume's files until this request is cancelled. It responds at once if it already keeps them. */
  'keep-hashes': { request: { readonly name: string }; response: Nothing };
  /** Adds new and changed files to the kept hashes. Tasks and rsync may write to the volume meanwhile. */
  'hash-files': { request: { readonly name: string }; response: Nothing };
  /** Computes the digest of the whole volume. Fails when a container writes to the volume. */
  'digest-source': { request: SourceVolume & DigestFormat; response: DirectoryDigest };
  'digest-staging': { request: { readonly staging: string } & DigestFormat; response: DirectoryDigest };
  /** Sends a tar archive. Unless `isLive`, it fails when a container writes to the volume. */
  'send-archive': {
    request: SourceVolume & { readonly channel: TransferChannel; readonly isLive: boolean };
    response: Nothing;
    progress: { readonly bytes: number };
  };
  'receive-archive': {
    request: { readonly staging: string; readonly channel: TransferChannel };
    response: Nothing;
    progress: { readonly bytes: number };
  };
  /** Writes the staging volume's data to the disk. */
  'flush-staging': {
    request: { readonly staging: string };
    response: Nothing;
  };
  /**
   * Turns the data of `name` into an old copy, replaces it with the data of `staging`, and writes the marker. Fails with
   * 'not-found' when the staged data is gone.
   */
  activate: {
    request: { readonly name: string; readonly staging: string; readonly marker: VolumeMarker };
    response: Nothing;
  };
  /** Turns the volume into an old copy if it still has the given marker. */
  retire: {
    request: { readonly name: string; readonly marker: VolumeMarker };
    response: Nothing;
  };
  /** Removes a staging volume, an old copy, or a mirror that its pair has replaced. Other volumes are never removed. */
  'remove-copy': {
    request: { readonly name: string };
    response: Nothing;
  };
}
