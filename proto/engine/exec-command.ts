/**
 * A command for a container, as in Docker's POST /containers/{id}/exec. Managers forward it, agents run it.
 */
export interface ExecCommand {
  /** If set, no command runs, and `command` only names the purpose for the audit log. */
  readonly stream?: ContainerStream | undefined;
  /** If set, no command runs either, and the session carries connections to this TCP port of the container. */
  readonly forwardedPort?: number;
  readonly command: readonly string[];
  /** Environment variables as NAME=VALUE. */
  readonly env: readonly string[];
  readonly user: string;
  readonly workingDir: string;
  readonly tty: boolean;
  readonly stdin: boolean;
  readonly stdout: boolean;
  readonly stderr: boolean;
  /** The key sequence that detaches from the command. If empty, the engine's default applies: ctrl-p, ctrl-q. */
  readonly detachKeys: string;
  readonly privileged: boolean;
}

/**
 * - `held` carries the input and output of a one-off container as a ResumableStream, which a later session can continue.
 * - `attach` carries them as the engine does, for clients and nodes of the previous release.
 * - `running` connects to the program of a running container. The end of the input detaches.
 * - `engine` is a connection to the engine's API, for a request about the container.
 * - `processes` carries the ProcessLists of all containers on the node as JSON.
 */
export type ContainerStream = 'held' | 'attach' | 'running' | 'engine' | 'processes';

/** The IDs of the cluster's exec sessions begin like this, so that the host's Docker socket can tell them from the engine's. */
export const clusterExecPrefix = '5ea1c0de5ea1';
