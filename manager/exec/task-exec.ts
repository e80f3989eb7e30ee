/** The interface of exec sessions for the API; ExecSessions implements it. */
import type { ExecCommand } from '../../proto/engine/exec-command.ts';
import type { NodeId, TaskId } from '../../proto/objects/ids.ts';
import type { ShoalError } from '../../proto/runtime/errors.ts';

/** A running task with its node. */
export interface ExecTask {
  readonly id: TaskId;
  readonly nodeId: NodeId;
  /** For messages. */
  readonly nodeName: string;
}

export interface ExecFacts {
  readonly task: ExecTask;
  readonly command: ExecCommand;
  readonly containerId: string;
  /** It was started, and its end has not been reported. */
  readonly isRunning: boolean;
  /** Undefined until it has ended. */
  readonly exitCode: number | undefined;
  /** The reason why the connection to it was lost; empty when it was not. */
  readonly problem: string;
}

/** The receiver of a command's output: the engine's stream, in Docker's frames unless the command has a terminal. */
export interface ExecOutput {
  /** Resolves when it can be called again. */
  write(bytes: Uint8Array): Promise<void>;
  end(error: ShoalError | undefined): void;
}

/** A started command. */
export interface ExecHandle {
  /** Resolves when it has ended or keeps running without this connection; rejects when the connection was lost. */
  readonly over: Promise<void>;
  /** Resolves when it can be called again. */
  input(bytes: Uint8Array): Promise<void>;
  endInput(): void;
  /** The client disconnected. No more data is sent; the command keeps running. */
  close(): void;
}

/** Exec sessions in tasks of the cluster, on any node. */
export interface TaskExec {
  has(id: string): boolean;
  create(task: ExecTask, command: ExecCommand): Promise<string>;
  start(id: string, output: ExecOutput, options: { readonly detach: boolean }): Promise<ExecHandle>;
  resize(id: string, height: number, width: number): Promise<void>;
  inspect(id: string): ExecFacts;
}
