/** The request and response of POST /swarm/volumes/host-paths, which reports the data that nodes have for a compose project. */
import type { VolumeCopy } from '../objects/volume.ts';

export interface HostPathsRequest {
  /** Compose's name of the project. */
  readonly Project: string;
  /** The absolute host paths to examine. */
  readonly Paths: readonly string[];
  /** The name prefixes of the volumes to report. */
  readonly Volumes: readonly string[];
}

export const maxHostPaths = 2_000;

export { hostPathLabel } from '../syntax/host-directory.ts';

/**
 * The label of a volume that replaces a relative path. Its value is `IDENTITY-PATH`. Both parts are hashes for the project's directory on the client
 * that created the volume. Only the second hash changes when the directory is renamed.
 */
export const originLabel = 'shoal.project-directory';

/** `empty` is a directory without data. `file` is anything other than a directory. */
export type PathKind = 'missing' | 'empty' | 'directory' | 'file';

export interface PathState {
  readonly Kind: PathKind;
  /** A value that is equal when two processes see the same file on the same machine. Absent when it can't be determined. */
  readonly Identity?: string;
  /** Set when the path is on a network file system. Only agents tell that. */
  readonly IsShared?: boolean;
}

/** A container that `docker compose` has created. */
export interface ComposeContainer {
  readonly Name: string;
  readonly Service: string;
  /** The project's directory. */
  readonly Directory: string;
  readonly IsRunning: boolean;
  /** The container paths of anonymous volumes that may hold data. */
  readonly AnonymousVolumes: readonly string[];
}

export interface HostReport {
  /** The state of each path. Paths that could not be examined are omitted. */
  readonly Paths: Readonly<Record<string, PathState>>;
  /** Why some paths are missing from the report, as a phrase that follows "node NAME". */
  readonly Problem?: string;
  /** The values of `hostPathLabel`, by the volume's name. */
  readonly VolumePaths: Readonly<Record<string, string>>;
  /** Maps each volume's name to its `originLabel` and to the project for which `docker compose` created it. */
  readonly VolumeOrigins?: Readonly<
    Record<string, { readonly Directory?: string | undefined; readonly Project?: string | undefined }>
  >;
  readonly Containers: readonly ComposeContainer[];
  /**
   * Objects that `docker compose` created and that may outlive its containers, such as `volume shop_db`. They don't reveal the
   * project's directory.
   */
  readonly Leftovers?: readonly string[];
}

/** An element of the response. A node that was not asked or did not answer has only a problem and volumes. */
export interface NodeReport extends HostReport {
  readonly NodeID: string;
  /** The volumes as the node last reported them. */
  readonly Volumes: readonly VolumeCopy[];
  /** The requested volumes that were removed while a node may have kept a copy. */
  readonly Removed: readonly string[];
}
