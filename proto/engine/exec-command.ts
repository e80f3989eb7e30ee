/**
 * A command for a container, as in Docker's POST /containers/{id}/exec. Managers forward it, agents run it.
 */
export interface ExecCommand {
  readonly command: readonly string[];
  /** NAME=VALUE. */
  readonly env: readonly string[];
  readonly user: string;
  readonly workingDir: string;
  readonly tty: boolean;
  readonly stdin: boolean;
  readonly stdout: boolean;
  readonly stderr: boolean;
  /** Empty: the engine's default, ctrl-p and ctrl-q. */
  readonly detachKeys: string;
  readonly privileged: boolean;
}
