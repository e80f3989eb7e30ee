/** The interface of exec sessions for the API; ExecSessions implements it. */
import type { ExecCommand } from '../../proto/engine/exec-command.ts';
import type { NodeId, TaskId } from '../../proto/objects/ids.ts';
import type { ShoalError } from '../../proto/runtime/errors.ts';

/** A running task with its node. */
export interface ExecTask {
  readonly id: TaskId;
  readonly nodeId: NodeId;
  /** The node's name, for use in messages. */
  readonly nodeName: string;
}

export interface ExecFacts {
  readonly task: ExecTask;
  readonly command: ExecCommand;
  readonly containerId: string;
  /** Whether the command was started and has not reported its exit. */
  readonly isRunning: boolean;
  /** The exit code; undefined until the command has exited. */
  readonly exitCode: number | undefined;
  /** Why the connection to the command was lost; empty if it was not lost. */
  readonly problem: string;
}

/** Receives a command's output as the engine sends it: in Docker's multiplexed frames, unless the command has a terminal. */
export interface ExecOutput {
  /** Resolves when the receiver is ready for more output. */
  write(bytes: Uint8Array): Promise<void>;
  end(error: ShoalError | undefined): void;
}

/** A started command. */
export interface ExecHandle {
  /** Resolves when the command has exited or continues without this connection. Rejects when the connection is lost. */
  readonly over: Promise<void>;
  /** Resolves when the command is ready for more input. */
  input(bytes: Uint8Array): Promise<void>;
  endInput(): void;
  /** Call this when the client disconnects. No more data is sent, and the command keeps running. */
  close(): void;
}

/** Runs exec sessions in the cluster's tasks, on any node. */
export interface TaskExec {
  has(id: string): boolean;
  create(task: ExecTask, command: ExecCommand): Promise<string>;
  start(id: string, output: ExecOutput, options: { readonly detach: boolean }): Promise<ExecHandle>;
  resize(id: string, height: number, width: number): Promise<void>;
  inspect(id: string): ExecFacts;
}
