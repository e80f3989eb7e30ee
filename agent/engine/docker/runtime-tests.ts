/** Tests the programs behind a Docker Engine that answers: containerd and runc. */
import type { EngineClient } from '../../../proto/engine/engine-client.ts';
import { isShoalError, messageOf } from '../../../proto/runtime/errors.ts';
import type { RuntimeTests } from '../engine.ts';

const name = 'shoal-start-test';
const missingProgram = '/shoal-start-test-has-no-program';

export class DockerRuntimeTests implements RuntimeTests {
  readonly #api: EngineClient;
  readonly #remove: (container: string) => Promise<void>;

  constructor(api: EngineClient, remove: (container: string) => Promise<void>) {
    this.#api = api;
    this.#remove = remove;
  }

  /** The engine asks containerd for its version, and leaves it out if that fails. Podman has neither component. */
  async isRuntimeUp(): Promise<boolean> {
    const { Components } = await this.#api.get<{ Components?: { Name: string }[] | null }>('/version');
    const names = (Components ?? []).map(({ Name }) => Name);
    return names.includes('containerd') || !names.includes('Engine');
  }

  /** runc looks for the program last, so only a working host reports that it is missing. */
  async whyNothingStarts(imageId: string): Promise<string | undefined> {
    // A daemon that was killed may have left the container behind.
    await this.#remove(name);
    const HostConfig = { NetworkMode: 'none', LogConfig: { Type: 'none' }, Init: false };
    const container = {
      Image: imageId,
      Entrypoint: [missingProgram],
      User: '0:0',
      WorkingDir: '/',
      HostConfig,
    };
    await this.#api.post('/containers/create', container, { name });
    try {
      await this.#api.post(`/containers/${name}/start`);
      return undefined;
    } catch (error) {
      const isInconclusive = isShoalError(error, 'unavailable') || isShoalError(error, 'not-found');
      return isInconclusive || messageOf(error).includes(missingProgram) ? undefined : messageOf(error);
    } finally {
      await this.#remove(name);
    }
  }
}
