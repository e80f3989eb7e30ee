/** Runs commands in containers of a Docker Engine through its API. It keeps no state. */

import { type Duplex, PassThrough } from 'node:stream';
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import type { ContainerStream, ExecCommand } from '../../../proto/engine/exec-command.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { EngineExecs } from '../engine.ts';
import { attachTo, attachToRunning, connectToHold, type HoldOptions } from './docker-attachments.ts';
import { forwardToPort } from './docker-forwards.ts';
import { listProcesses } from './docker-processes.ts';

export class DockerExecs implements EngineExecs {
  readonly #api: EngineClient;
  readonly #hold: HoldOptions | undefined;

  constructor(api: EngineClient, hold: HoldOptions | undefined) {
    this.#api = api;
    this.#hold = hold;
  }

  forStream(stream: ContainerStream): EngineExecs {
    const api = this.#api;
    const hold = this.#hold;
    if (stream === 'engine') return this.#streamOf(() => api.connect());
    if (stream === 'processes')
      return this.#streamOf(async () =>
        new PassThrough().end(JSON.stringify(await listProcesses(api.clock))),
      );
    if (stream === 'running') return this.#forRunning();
    if (stream === 'held' && hold) return this.#streamOf((id) => connectToHold(api, id, hold));
    if (stream !== 'attach') throw new ShoalError('not-supported', `this node has no stream "${stream}"`);
    return this.#streamOf(
      (id) => attachTo(api, id),
      async (id) => (await api.post<{ StatusCode: number }>(`/containers/${id}/wait`)).StatusCode,
    );
  }

  forPort(port: number): EngineExecs {
    return this.#streamOf((id) => forwardToPort(this.#api, id, port));
  }

  #forRunning(): EngineExecs {
    let exitCode: Promise<number>;
    const open = async (id: string, detachKeys: string) => {
      const attachment = await attachToRunning(this.#api, id, detachKeys);
      exitCode = attachment.exitCode;
      return attachment.stream;
    };
    return this.#streamOf(open, () => exitCode);
  }

  /** A stream's id is its container's id. */
  #streamOf(
    open: (id: string, detachKeys: string) => Promise<Duplex>,
    exitCodeOf = async (_id: string) => 0,
  ): EngineExecs {
    let detachKeys = '';
    return {
      async create(id, request) {
        detachKeys = request.detachKeys;
        return id;
      },
      start: (id) => open(id, detachKeys),
      startDetached: () =>
        Promise.reject(new ShoalError('invalid-argument', 'only a command can be detached')),
      resize: (id, h, w) => this.#api.post(`/containers/${id}/resize`, undefined, { h, w }),
      inspect: async (id) => ({ isRunning: false, exitCode: await exitCodeOf(id) }),
    };
  }

  async create(containerId: string, request: ExecCommand): Promise<string> {
    const { Id } = await this.#api.post<{ Id: string }>(
      `/containers/${encodeURIComponent(containerId)}/exec`,
      {
        Cmd: request.command,
        Env: request.env,
        User: request.user,
        WorkingDir: request.workingDir,
        Tty: request.tty,
        AttachStdin: request.stdin,
        AttachStdout: request.stdout,
        AttachStderr: request.stderr,
        Privileged: request.privileged,
        ...(request.detachKeys === '' ? {} : { DetachKeys: request.detachKeys }),
      },
    );
    return Id;
  }

  start(execId: string, tty: boolean): Promise<Duplex> {
    return this.#api.hijack(`/exec/${execId}/start`, { Detach: false, Tty: tty });
  }

  async startDetached(execId: string): Promise<void> {
    await this.#api.post(`/exec/${execId}/start`, { Detach: true });
  }

  async resize(execId: string, height: number, width: number): Promise<void> {
    await this.#api.post(`/exec/${execId}/resize`, undefined, { h: height, w: width });
  }

  async inspect(execId: string): Promise<{ isRunning: boolean; exitCode: number }> {
    const { Running, ExitCode } = await this.#api.get<{ Running: boolean; ExitCode: number | null }>(
      `/exec/${execId}/json`,
    );
    return { isRunning: Running, exitCode: ExitCode ?? 0 };
  }
}
