/** Runs commands in containers of a Docker Engine through its API. It keeps no state. */

import type { Duplex } from 'node:stream';
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import type { ContainerStream, ExecCommand } from '../../../proto/engine/exec-command.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { EngineExecs } from '../engine.ts';
import { forwardToPort } from './docker-forwards.ts';

export class DockerExecs implements EngineExecs {
  readonly #api: EngineClient;

  constructor(api: EngineClient) {
    this.#api = api;
  }

  /** A stream's id is its container's id. */
  forStream(stream: ContainerStream): EngineExecs {
    const api = this.#api;
    const isAttach = stream === 'attach';
    return {
      create: async (id) => id,
      start: (id) =>
        isAttach ? api.hijack(`/containers/${id}/attach?stream=1&stdin=1&stdout=1&stderr=1`) : api.connect(),
      startDetached: () =>
        Promise.reject(new ShoalError('invalid-argument', 'only a command can be detached')),
      resize: (id, h, w) => api.post(`/containers/${id}/resize`, undefined, { h, w }),
      async inspect(id) {
        const exit = isAttach ? await api.post<{ StatusCode: number }>(`/containers/${id}/wait`) : undefined;
        return { isRunning: false, exitCode: exit?.StatusCode ?? 0 };
      },
    };
  }

  forPort(port: number): EngineExecs {
    return { ...this.forStream('engine'), start: (id) => forwardToPort(this.#api, id, port) };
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
