/** What the leader asks of nodes to copy the data of volumes and to replace it. Each request may be repeated. */
import type { Labels } from '../objects/objects.ts';
import type { VolumeMarker } from '../objects/volume.ts';

/** Where a node connects to send or receive; see transfer-connection.ts. */
export interface TransferChannel {
  /** host:port of the manager that relays. */
  readonly address: string;
  readonly operation: string;
  /** Distinguishes the connections of one operation. */
  readonly id: string;
}

/** A volume that is read. */
export interface SourceVolume {
  readonly name: string;
  /** The request fails unless the volume has this marker. Absent: the owner has not been marked. */
  readonly marker?: VolumeMarker | undefined;
}

/** A running container that mounts a volume. */
export interface RunningContainer {
  readonly name: string;
  /** Absent unless it is a task's. */
  readonly taskId?: string | undefined;
  readonly isWriter: boolean;
}

/** What a node must have before a staging volume is created. */
export interface StagingNeeds {
  /** The labels that the volume is to have on the engine. */
  readonly labels: Labels;
  readonly freeBytes?: number | undefined;
  readonly program?: 'rsync' | 'tar' | undefined;
  /** The `remap` of the node that the data comes from. */
  readonly remap?: string | undefined;
  /** The data is for this directory of the host. `isForced`: it may replace data that the cluster does not know. */
  readonly directory?: { readonly path: string; readonly isForced: boolean } | undefined;
}

interface CopyPass {
  readonly channel: TransferChannel;
  readonly isFinal: boolean;
  /** The leader compares the digests after the final pass. Leaders of 0.3.0 don't, and their passes are refused. */
  readonly isCompared?: true;
}

/** Two directories have the same data when both parts are equal. */
export interface DirectoryDigest {
  /** Of the names, types, owners, modes and contents of all files. */
  readonly content: string;
  /** Of which names are hard links to the same file. */
  readonly links: string;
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
    /** Why no manager can send an image that the cluster keeps. */
    progress: { readonly waitsFor: string };
  };
  /** Creates the volume `staging`, which is to replace the data of `name`. */
  'create-staging': {
    request: { readonly name: string; readonly staging: string } & StagingNeeds;
    response: Nothing;
  };
  /** One pass of rsync. The final one fails when a container writes to the volume. */
  'send-copy': {
    request: SourceVolume & CopyPass;
    response: Nothing;
  };
  /** The other end of send-copy. */
  'receive-copy': {
    request: CopyPass & {
      readonly staging: string;
      /** The part of the digests that differed. The pass then compares the content of all files. */
      readonly repair?: keyof DirectoryDigest | undefined;
    };
    response: {
      /** rsync's message when the connection ended before the pass was complete. */
      readonly interruption?: string;
    };
    progress: { readonly bytes: number };
  };
  /** Reads all of the volume. It fails when a container writes to the volume. */
  'digest-source': { request: SourceVolume; response: DirectoryDigest };
  'digest-staging': { request: { readonly staging: string }; response: DirectoryDigest };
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
   * The data of `name` becomes an old copy, and that of `staging` takes its place and gets the marker. 'not-found' when
   * the staged data is gone.
   */
  activate: {
    request: { readonly name: string; readonly staging: string; readonly marker: VolumeMarker };
    response: Nothing;
  };
  /** The volume becomes an old copy if it still has this marker. */
  retire: {
    request: { readonly name: string; readonly marker: VolumeMarker };
    response: Nothing;
  };
  /** Removes a staging volume or an old copy. A volume without the label of those stays. */
  'remove-copy': {
    request: { readonly name: string };
    response: Nothing;
  };
}
