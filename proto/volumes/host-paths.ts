/** The request and response of POST /swarm/volumes/host-paths: what the nodes have of a compose project's data. */
import type { VolumeCopy } from '../objects/volume.ts';

export interface HostPathsRequest {
  /** Compose's name of the project. */
  readonly Project: string;
  /** Absolute paths. */
  readonly Paths: readonly string[];
  /** The beginnings of the names of volumes. */
  readonly Volumes: readonly string[];
}

export const maxHostPaths = 2_000;

export { hostPathLabel } from '../syntax/host-directory.ts';

/**
 * The label of a volume for a relative path. Its value is `IDENTITY-PATH`, two hashes of the project's directory on the
 * client that made the volume. Only the second changes when the directory is renamed.
 */
export const originLabel = 'shoal.project-directory';

/** `empty`: a directory without data. `file`: everything but a directory. */
export type PathKind = 'missing' | 'empty' | 'directory' | 'file';

export interface PathState {
  readonly Kind: PathKind;
  /** Equal when two processes see the same file on the same machine. Absent where that can't be known. */
  readonly Identity?: string;
}

/** A container that `docker compose` has created. */
export interface ComposeContainer {
  readonly Name: string;
  readonly Service: string;
  /** The project's directory. */
  readonly Directory: string;
  readonly IsRunning: boolean;
  /** Where it mounts anonymous volumes that may hold data. */
  readonly AnonymousVolumes: readonly string[];
}

export interface HostReport {
  /** A path that could not be examined is left out. */
  readonly Paths: Readonly<Record<string, PathState>>;
  /** Why paths are left out; completes "node NAME …". */
  readonly Problem?: string;
  /** The values of `hostPathLabel`, by the volume's name. */
  readonly VolumePaths: Readonly<Record<string, string>>;
  /** By the volume's name: its `originLabel`, and the project for which `docker compose` has made it. */
  readonly VolumeOrigins?: Readonly<
    Record<string, { readonly Directory?: string | undefined; readonly Project?: string | undefined }>
  >;
  readonly Containers: readonly ComposeContainer[];
  /** What `docker compose` has created and may outlive its containers, such as `volume shop_db`. None names a directory. */
  readonly Leftovers?: readonly string[];
}

/** An element of the response. A node that was not asked or did not answer has only a problem and volumes. */
export interface NodeReport extends HostReport {
  readonly NodeID: string;
  /** As the node last reported them. */
  readonly Volumes: readonly VolumeCopy[];
  /** The asked volumes that a user has removed while a node could keep a copy. Managers of 0.3.0 leave it out. */
  readonly Removed?: readonly string[];
}
