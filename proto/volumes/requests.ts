/** What the leader can ask of a node about its volumes. Requests, progress and responses are sent as JSON. */

import type { Labels } from '../objects/objects.ts';
import type { VolumeMarker } from '../objects/volume.ts';
import type { BackupRequests } from './backup-requests.ts';
import type { HostPathsRequest, HostReport } from './host-paths.ts';
import type { LoadRequests } from './load-requests.ts';
import type { TransferRequests } from './transfer-requests.ts';

export interface VolumeSize {
  /** The lengths of its files; a file with several names counts once. */
  readonly bytes: number;
  /** The space that it takes on the disk, which is less than `bytes` for files with holes. */
  readonly diskBytes: number;
  /** Everything but directories. */
  readonly files: number;
  /** The latest modification of a file or directory; RFC 3339. */
  readonly changedAt: string;
}

export interface HostRequests {
  /** Volumes that are missing, or whose data the agent can't see, are left out. */
  measure: {
    request: { readonly names: readonly string[] };
    response: { readonly sizes: readonly (VolumeSize & { readonly name: string })[] };
  };
  /**
   * Marks a volume that may hold data. `isMarked` is false when it is missing, was never used, has a later generation of
   * the same record, or the agent can't write to the engine's directories.
   */
  mark: {
    request: { readonly name: string; readonly marker: VolumeMarker };
    response: { readonly isMarked: boolean };
  };
  /** Removes a volume and the ended containers of tasks that hold it. 'in-use' when another container has it. */
  remove: {
    request: { readonly name: string };
    response: { readonly existed: boolean };
  };
  /**
   * Reports a directory of the host under a volume's name from now on. Fails unless a directory is at `path`. With
   * `contents`, it must hold data, or must hold none and is created if it is missing.
   */
  'add-directory': {
    request: {
      readonly name: string;
      readonly path: string;
      readonly labels: Labels;
      readonly contents?: 'data' | 'none';
    };
    response: Record<string, never>;
  };
  /** What the host has of a compose project's data. */
  paths: { request: HostPathsRequest; response: HostReport };
  /** The paths that an image declares with `VOLUME`; absent when the node lacks the image and is not to pull it. */
  'image-volumes': {
    request: {
      readonly image: string;
      readonly pull?: { readonly registryAuth?: string | undefined } | undefined;
    };
    response: { readonly paths?: readonly string[] | undefined };
  };
}

/** Each member is `kind: { request; response; progress? }`. */
export interface VolumeRequests extends HostRequests, TransferRequests, BackupRequests, LoadRequests {}

export type VolumeRequestKind = keyof VolumeRequests;
export type VolumeRequestOf<Kind extends VolumeRequestKind> = VolumeRequests[Kind]['request'];
export type VolumeResponseOf<Kind extends VolumeRequestKind> = VolumeRequests[Kind]['response'];
export type VolumeProgressOf<Kind extends VolumeRequestKind> = VolumeRequests[Kind] extends {
  progress?: infer Progress;
}
  ? Progress
  : never;
