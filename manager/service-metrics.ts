/** Metrics of services: their task counts, failures and update status. They are read from the store at each scrape. */
import { Counter, Gauge, type Registry } from 'prom-client';
import type { ServiceStatus } from '../proto/api/docker.ts';
import type { Failure } from '../proto/objects/failure.ts';
import type { Service } from '../proto/objects/objects.ts';
import { isTerminal } from '../proto/objects/task-state.ts';
import type { Clock } from '../proto/runtime/runtime.ts';
import { buildServiceStatus, lostNodes } from './api/http/object-responses.ts';
import { runInSlices } from './event-loop/time-slicing.ts';
import type { Store } from './store/store.ts';

const unfinishedStates = ['updating', 'paused', 'rollback_started', 'rollback_paused'] as const;

export function addServiceGauges(registry: Registry, readStore: () => Store | undefined, clock: Clock): void {
  let reading: Promise<Map<string, ServiceStatus>> | undefined;
  const gauge = (name: string, help: string, read: (status: ServiceStatus) => number): void => {
    new Gauge({
      name,
      help,
      labelNames: ['service'],
      registers: [registry],
      async collect() {
        reading ??= statusesOf(readStore(), clock).finally(() => {
          reading = undefined;
        });
        const statuses = await reading;
        this.reset();
        for (const [service, status] of statuses) this.set({ service }, read(status));
      },
    });
  };
  gauge('shoal_service_tasks_desired', 'Tasks that a service should have', (s) => s.DesiredTasks);
  gauge(
    'shoal_service_tasks_running',
    'Tasks of a service that run on nodes that are up and whose engine answers',
    (s) => s.RunningTasks,
  );
  const counter = (name: string, help: string, read: (last: Failure) => number): void => {
    new Counter({
      name,
      help,
      labelNames: ['service'],
      registers: [registry],
      collect() {
        this.reset();
        const store = readStore();
        // A series that began only with the first failure would hide that failure from `increase`.
        for (const { ID, Spec } of store?.list('service') ?? []) {
          const last = store?.find('failure', 'service', ID).at(-1);
          this.inc({ service: Spec.Name }, last ? read(last) : 0);
        }
      },
    });
  };
  counter(
    'shoal_service_failures_total',
    'Crashes and kills for memory in a service’s containers',
    (last) => last.Number,
  );
  counter(
    'shoal_service_memory_kills_total',
    'Failures of a service that were kills for memory',
    (last) => last.MemoryKills,
  );
  new Gauge({
    name: 'shoal_service_updates',
    help: 'Updates and rollbacks that are not completed, by state',
    labelNames: ['state'],
    registers: [registry],
    collect() {
      const states = (readStore()?.list('service') ?? []).map(({ UpdateStatus }) => UpdateStatus?.State);
      for (const state of unfinishedStates) {
        this.set({ state }, states.filter((one) => one === state).length);
      }
    },
  });
}

/** Counts each service's tasks, by service name. The work is split into time slices, because there may be 100,000 tasks. */
async function statusesOf(store: Store | undefined, clock: Clock): Promise<Map<string, ServiceStatus>> {
  const statuses = new Map<string, ServiceStatus>();
  if (!store) return statuses;
  const lost = lostNodes(store);
  const steps = function* () {
    for (const service of store.list('service')) {
      statuses.set(service.Spec.Name, countsOf(store, service, lost));
      yield;
    }
  };
  await runInSlices(clock, steps());
  return statuses;
}

/** Counts tasks as the API does, except for jobs. The API reports desired tasks even for a job that is done or waits for its next run. */
function countsOf(store: Store, service: Service, lost: ReadonlySet<string>): ServiceStatus {
  const status = buildServiceStatus(store, service, lost);
  if (!service.Spec.Mode.ReplicatedJob && !service.Spec.Mode.GlobalJob) return status;
  const unfinished = store
    .find('task', 'service', service.ID)
    .filter((task) => ['ready', 'complete'].includes(task.DesiredState) && !isTerminal(task.Status.State));
  return { ...status, DesiredTasks: unfinished.length };
}
