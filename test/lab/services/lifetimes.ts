/** Records when the containers of services started and exited on the lab's engines, so that a test sees every change. */
import type { ServiceWhy } from '../../../proto/api/services.ts';
import { clientOf } from '../cluster.ts';
import type { LabHost } from '../lab.ts';

interface Lifetime {
  readonly service: string;
  readonly taskId: string;
  readonly host: LabHost;
  /** Start time in ms since the epoch. */
  readonly startedMs: number;
  /** Exit time; infinite while the container runs. */
  readonly endedMs: number;
}

const serviceLabel = 'com.docker.swarm.service.name';
const taskLabel = 'com.docker.swarm.task.id';

export class Lifetimes {
  readonly #hosts: readonly LabHost[];
  /** All containers seen so far, including containers that were removed since the last reading. */
  readonly #known = new Map<string, Lifetime>();

  constructor(hosts: readonly LabHost[]) {
    this.#hosts = hosts;
  }

  /** The present time in ms since the epoch. All engines use this machine's clock. */
  async now(): Promise<number> {
    await this.#look();
    return Date.now();
  }

  /** Forgets all containers. */
  forget(): void {
    this.#known.clear();
  }

  /**
   * Returns the minimum and maximum number of a service's containers that ran at the same time, from `sinceMs` (or the first
   * start) until now.
   */
  async concurrency(service: string, sinceMs?: number): Promise<{ fewest: number; most: number }> {
    await this.#look();
    return this.#countedAt(service, sinceMs, (one) => one.endedMs);
  }

  /**
   * Returns the maximum number of a service's containers that ran at the same time, not counting tasks that were told to stop.
   * Such a task may take a while to stop, and the next replacement does not wait for it.
   */
  async mostWanted(manager: LabHost, service: string, sinceMs: number): Promise<number> {
    await this.#look();
    const { Tasks } = await clientOf(manager).get<ServiceWhy>(`/services/${service}/why`);
    const toldMs = new Map<string, number>();
    for (const { ID, Timeline } of Tasks) {
      const told = Timeline.find(
        ({ DesiredState }) => DesiredState === 'shutdown' || DesiredState === 'remove',
      );
      toldMs.set(ID, told ? Date.parse(told.At) : Number.POSITIVE_INFINITY);
    }
    const until = (one: Lifetime) => {
      const told = toldMs.get(one.taskId);
      // If the managers have already removed the task, uses the container's exit time. The container exited before the removal.
      return Math.min(one.endedMs, told ?? one.endedMs);
    };
    return this.#countedAt(service, sinceMs, until).most;
  }

  /** Counts the running containers at each moment when a container started or exited. */
  #countedAt(
    service: string,
    sinceMs: number | undefined,
    until: (one: Lifetime) => number,
  ): { fewest: number; most: number } {
    const all = [...this.#known.values()].filter((one) => one.service === service);
    const from = sinceMs ?? Math.min(...all.map((one) => one.startedMs));
    const moments = all.flatMap((one) => [one.startedMs, until(one)]).filter(Number.isFinite);
    const counts = [from, ...moments.filter((at) => at > from)].map(
      (at) => all.filter((one) => one.startedMs <= at && at < until(one)).length,
    );
    return { fewest: Math.min(...counts), most: Math.max(...counts) };
  }

  /** The service names of all running containers on a host, sorted. */
  async runningOn(host: LabHost): Promise<string[]> {
    await this.#look();
    return [...this.#known.values()]
      .filter((one) => one.host === host && one.endedMs === Number.POSITIVE_INFINITY)
      .map((one) => one.service)
      .sort();
  }

  async #look(): Promise<void> {
    await Promise.all(this.#hosts.map((host) => this.#lookAt(host)));
  }

  async #lookAt(host: LabHost): Promise<void> {
    const { stdout: ids } = await host.engine('ps', '-aq', '--no-trunc', '--filter', `label=${serviceLabel}`);
    const there = ids.split('\n').filter(Boolean);
    for (const [id, one] of this.#known) {
      // The container was removed while it ran, so it exited at some time before now.
      if (one.host === host && !there.includes(id) && !Number.isFinite(one.endedMs))
        this.#known.set(id, { ...one, endedMs: Date.now() });
    }
    for (const id of there) {
      const format = `{{index .Config.Labels "${serviceLabel}"}} {{index .Config.Labels "${taskLabel}"}} {{.State.Running}} {{.State.StartedAt}} {{.State.FinishedAt}}`;
      const found = await host.engine('inspect', '--format', format, id).catch(() => undefined);
      const [service = '', taskId = '', running, started = '', ended = ''] =
        found?.stdout.trim().split(' ') ?? [];
      const startedMs = Date.parse(started);
      if (!found || !(startedMs > 0)) continue;
      const endedMs = running === 'true' ? Number.POSITIVE_INFINITY : Date.parse(ended);
      this.#known.set(id, { service, taskId, host, startedMs, endedMs });
    }
  }
}
