/**
 * Temporarily runs a container for a task that the managers have not assigned. In: the task with its secrets and configs. Out: a container without a
 * network or ports, which no other service can reach. The container is labelled as a task, so the agent removes it if a killed daemon leaves it behind.
 */

import { taskIdLabel } from '../../proto/objects/container-labels.ts';
import type { Clock } from '../../proto/runtime/runtime.ts';
import { containerOf } from '../engine/container-spec.ts';
import type { WireTask } from '../message-conversion.ts';
import type { IsolatedContainers, TaskAssignment } from '../volumes/handler-types.ts';
import { type PreparationOptions, prepareContainer } from './container-preparation.ts';
import { ProgressReporter } from './progress-reporter.ts';

export class IsolatedTasks implements IsolatedContainers {
  readonly #options: PreparationOptions & { readonly clock: Clock };
  readonly #running = new Set<string>();

  constructor(options: PreparationOptions & { readonly clock: Clock }) {
    this.#options = options;
  }

  has(taskId: string): boolean {
    return this.#running.has(taskId);
  }

  async removeContainers(taskId: string): Promise<void> {
    const { engine } = this.#options;
    for (const { id } of await engine.list({ [taskIdLabel]: taskId })) await engine.remove(id);
  }

  async run(
    { task: given, secrets, configs }: TaskAssignment,
    signal: AbortSignal,
    work: (containerId: string) => Promise<void>,
  ): Promise<void> {
    const { engine, files, dockerSocket, clock } = this.#options;
    const task = withoutNetwork(given);
    const taskId = task.id ?? '';
    const payloads = {
      secret: (id: string) => secrets.find((one) => one.id === id),
      config: (id: string) => configs.find((one) => one.id === id),
    };
    this.#running.add(taskId);
    try {
      const silent = new ProgressReporter(clock, () => {});
      const { request } = await prepareContainer(() => task, { ...this.#options, payloads }, silent, {
        signal,
      });
      const { id } = await engine.create(request);
      await this.#options.volumeGuard.withMirrorsMounted(task, id, () => engine.start(id));
      await work(id);
    } finally {
      this.#running.delete(taskId);
      dockerSocket?.release(task);
      await this.removeContainers(taskId).finally(() => files.remove(taskId));
    }
  }
}

/** Health checks and load commands may use their own service's names, so those names resolve to the container itself. */
function withoutNetwork(task: WireTask): WireTask {
  const container = containerOf(task);
  const names = [
    task.service_annotations?.name ?? [],
    (task.spec?.networks ?? []).flatMap(({ aliases = [] }) => aliases),
    container.hostname || [],
  ].flat();
  const hosts = [...(container.hosts ?? []), `127.0.0.1 ${names.join(' ')}`];
  return {
    ...task,
    networks: [],
    endpoint: {},
    spec: {
      ...task.spec,
      networks: [{ target: 'none' }],
      // Default to "localhost", because without a network the engine's default host name has no address.
      container: { ...container, hosts, hostname: container.hostname || 'localhost' },
    },
  };
}
