/** The requests about volumes that the leader sends to a node. Requests, progress and responses are sent as JSON. */

import type { Labels } from '../objects/objects.ts';
import type { VolumeMarker } from '../objects/volume.ts';
import type { BackupRequests } from './backup-requests.ts';
import type { HostPathsRequest, HostReport } from './host-paths.ts';
import type { LoadRequests } from './load-requests.ts';
import type { MirrorRequests } from './mirror-requests.ts';
import type { Comparison, ComparisonResult } from './sent-files.ts';
import type { TransferRequests } from './transfer-requests.ts';

export interface VolumeSize {
  /** The total size of the volume's files. A file with several hard links counts once. */
  readonly bytes: number;
  /** The disk space that the volume uses, which is less than `bytes` for sparse files. */
  readonly diskBytes: number;
  /** The number of entries that are not directories. */
  readonly files: number;
  /** The latest modification of a file or directory; RFC 3339. */
  readonly changedAt: string;
}

/** What a backup target's directory is on a node. `marks` are the IDs of the nodes that have seen the same directory as a local one. */
export type TargetDirectory =
  | { readonly kind: 'missing' }
  | { readonly kind: 'network' }
  | { readonly kind: 'local'; readonly marks: readonly string[] };

/** All requests by kind. Each member has the form `kind: { request; response; progress? }`. */
export interface VolumeRequests extends TransferRequests, BackupRequests, LoadRequests, MirrorRequests {
  /** Measures volumes. The response omits volumes that are missing or whose data the agent can't see. */
  measure: {
    request: { readonly names: readonly string[] };
    response: { readonly sizes: readonly (VolumeSize & { readonly name: string })[] };
  };
  /**
   * Writes a marker for a volume that may hold data. `isMarked` is false if the volume is missing, was never used, or has a later generation of the same
   * record. It is also false if a task has already started with this marker, or if the agent can't write to the engine's directories.
   */
  mark: {
    request: { readonly name: string; readonly marker: VolumeMarker };
    response: { readonly isMarked: boolean };
  };
  /** Removes a volume and the exited task containers that reference it. Fails with 'in-use' when another container uses the volume. */
  remove: {
    request: { readonly name: string };
    response: { readonly existed: boolean };
  };
  /**
   * Makes the node report a host directory under a volume's name from now on. Fails unless `path` is a directory. `contents` can require that the
   * directory holds data or that it is empty. If it must be empty, a missing directory is created.
   */
  'add-directory': {
    request: {
      readonly name: string;
      readonly path: string;
      readonly labels: Labels;
      readonly contents?: 'data' | 'none';
      /** Also accepts a regular file. A leader of the previous release would treat the file as a directory. */
      readonly mayBeFile?: boolean | undefined;
      /** If set, any path on a network file system is accepted, and reported as an external volume. */
      readonly mayBeShared?: boolean;
    };
    response: Record<string, never>;
  };
  compare: { request: Comparison & { readonly name: string }; response: ComparisonResult };
  /** Reports which data of a Compose project the host has. */
  paths: { request: HostPathsRequest; response: HostReport };
  /** Examines the directory of a backup target, and leaves the node's mark in it unless it is on a network share. */
  'examine-target': {
    request: { readonly path: string; readonly nodeId: string };
    response: TargetDirectory;
  };
  /** Returns the paths that an image declares with `VOLUME`. They are absent when the node lacks the image and may not pull it. */
  'image-volumes': {
    request: {
      readonly image: string;
      readonly pull?: { readonly registryAuth?: string | undefined } | undefined;
    };
    response: { readonly paths?: readonly string[] | undefined };
  };
}

export type VolumeRequestKind = keyof VolumeRequests;
export type VolumeRequestOf<Kind extends VolumeRequestKind> = VolumeRequests[Kind]['request'];
export type VolumeResponseOf<Kind extends VolumeRequestKind> = VolumeRequests[Kind]['response'];
export type VolumeProgressOf<Kind extends VolumeRequestKind> = VolumeRequests[Kind] extends {
  progress?: infer Progress;
}
  ? Progress
  : never;
