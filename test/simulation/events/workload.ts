/**
 * Simulates clients that change services, networks, secrets and nodes through any manager, as the API does. The clients also read and write a register
 * to check that reads are linearizable. Acknowledged changes are recorded, and are checked at the end.
 */
import { acceptServiceSpec } from '../../../manager/api/validation/spec-validation.ts';
import type { Manager } from '../../../manager/manager.ts';
import { type Change, newMeta } from '../../../manager/model/change.ts';
import {
  createServiceChanges,
  type ServiceUpdate,
  updateServiceChanges,
} from '../../../manager/model/services/service-changes.ts';
import type { Kind } from '../../../manager/model/tables.ts';
import type { View } from '../../../manager/model/view.ts';
import { type Id, newId } from '../../../proto/objects/ids.ts';
import {
  type Network,
  type Secret,
  type Service,
  type ServiceSpec,
  stackLabel,
} from '../../../proto/objects/objects.ts';
import { isShoalError, messageOf } from '../../../proto/runtime/errors.ts';
import { registerId, type SimulatedCluster } from '../cluster/cluster.ts';
import type { Machine } from '../cluster/machine.ts';
import { type SeededRandom, seededRandom } from '../effects/random.ts';
import { short } from '../invariants/invariants.ts';
import type { RegisterOperation } from '../invariants/linearizability.ts';
import { variedChange, variedSpecOf } from '../kinds/specs.ts';
import { hasVolumes } from '../volumes/applications.ts';
import { isOwn } from './own-services.ts';
import { inScope, lifecycleChanges } from './projects.ts';
import { networkOf, scarceSpecOf, serviceSpecOf } from './specs.ts';
import { stackChanges } from './stacks.ts';

const mostNetworks = 3;

interface Acknowledged {
  readonly kind: Kind;
  readonly id: string;
  index: number;
  readonly createdIndex: number;
}

type Outcome = 'done' | 'refused' | 'unknown';

export class Workload {
  readonly operations: RegisterOperation[] = [];
  readonly acknowledged = new Map<string, Acknowledged>();
  /** Ids of objects whose removal was requested, whatever the outcome. */
  readonly mayBeRemoved = new Set<string>();
  /** The number of requests by outcome. */
  readonly counts = { done: 0, refused: 0, unknown: 0 };
  readonly #cluster: SimulatedCluster;
  readonly #random: SeededRandom;
  #moment = 0;
  #names = 0;
  #isOver = false;

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster;
    this.#random = seededRandom(cluster.seed + 0x20000000);
    cluster.onNewHistory = (index, begun) => void this.#beginNewHistory(index, begun);
  }

  /** The register's value before the first of `operations`. */
  initial = 'initial';
  #isWaiting = false;

  /** Forgets the changes after entry `index`, which were lost. Starts a new history for the register from its current value. */
  async #beginNewHistory(index: number, begun: Promise<void>): Promise<void> {
    this.#isWaiting = true;
    for (const [id, known] of this.acknowledged) {
      if (known.createdIndex > index) this.acknowledged.delete(id);
      else known.index = Math.min(known.index, known.createdIndex);
    }
    await begun.catch(() => {});
    const leader = this.#cluster.leader();
    if (leader === undefined) return;
    try {
      this.initial = await this.#cluster.ask(this.#cluster.machine(leader.machine), async (manager) => {
        await manager.readBarrier();
        return registerValue(manager);
      });
      this.operations.length = 0;
      this.#isWaiting = false;
    } catch {
      // The manager died before it became the leader. Clients send no more requests in this run.
      this.operations.length = 0;
    }
  }

  start(clients: number): void {
    for (let client = 1; client <= clients; client += 1) this.#next(client);
  }

  /** Stops sending new requests. */
  stop(): void {
    this.#isOver = true;
  }

  #next(client: number): void {
    const waitMs = 30 + this.#random.float() ** 2 * 1_500;
    this.#cluster.clock.after(waitMs, () => {
      if (this.#isOver) return;
      void this.#request(client).finally(() => this.#next(client));
    });
  }

  async #request(client: number): Promise<void> {
    const running = this.#cluster.managers();
    if (running.length === 0 || this.#isWaiting) return;
    const machine = this.#cluster.machine(running[this.#random.integer(running.length)]!.machine);
    const draw = this.#random.float();
    if (draw < 0.18) return this.#read(machine);
    if (draw < 0.3) return this.#write(machine, client);
    if (draw < 0.38) return this.#swap(machine, client);
    if (!this.#cluster.scope.hasServices) {
      if (draw < 0.55) return this.#read(machine);
      if (draw < 0.7) return this.#write(machine, client);
      if (draw < 0.85) return this.#swap(machine, client);
      return this.#change(machine, (manager) => this.#createSecret(manager));
    }
    return this.#change(machine, this.#draw());
  }

  /** Chooses a random change, and returns a function that builds it from a manager's store. */
  #draw(): (manager: Manager, now: number) => Change[] | undefined {
    if (this.#cluster.scope.isProject && this.#random.integer(4) === 0)
      return ({ store }) => lifecycleChanges(store, this.#random, servicesOf(store));
    const draw = this.#random.float();
    if (this.#cluster.scope.isVaried) return this.#drawVaried(draw);
    if (this.#cluster.scope.isScarce) return this.#drawScarce(draw);
    if (draw < 0.3) return (manager, now) => this.#createService(manager, now);
    if (draw < 0.5)
      return (manager, now) => this.#updateService(manager, now, (service) => this.#scaled(service));
    if (draw < 0.68)
      return (manager, now) => this.#updateService(manager, now, (service) => this.#changed(service));
    if (draw < 0.73)
      return (manager, now) => this.#updateService(manager, now, () => ({ rollback: 'previous' }));
    if (draw < 0.81) return (manager) => this.#remove(manager, 'service');
    if (draw < 0.88) return (manager) => this.#createNetwork(manager);
    if (draw < 0.9) return (manager) => this.#remove(manager, 'network');
    if (draw < 0.92) return (manager) => this.#createSecret(manager);
    if (draw < 0.97)
      return (manager, now) => stackChanges(manager.store, this.#random, { now, newId: this.#newId });
    return (manager) => this.#setAvailability(manager);
  }

  #drawVaried(draw: number): (manager: Manager, now: number) => Change[] | undefined {
    if (draw < 0.5) return (manager, now) => this.#createService(manager, now);
    if (draw < 0.8)
      return (manager, now) =>
        this.#updateService(manager, now, ({ Spec }) => ({ spec: variedChange(this.#random, Spec) }));
    if (draw < 0.92) return (manager) => this.#remove(manager, 'service');
    return (manager) => this.#setAvailability(manager);
  }

  #drawScarce(draw: number): (manager: Manager, now: number) => Change[] | undefined {
    if (draw < 0.55) return (manager, now) => this.#createScarce(manager, now);
    if (draw < 0.67)
      return (manager, now) => this.#updateService(manager, now, (service) => this.#scaled(service));
    if (draw < 0.87)
      return (manager, now) => this.#updateService(manager, now, (service) => this.#changed(service));
    if (draw < 0.95) return (manager) => this.#remove(manager, 'service');
    return (manager) => this.#setAvailability(manager);
  }

  /** Creates two small networks, and then services. A service may depend on a service whose name sorts later. */
  #createScarce({ store }: Manager, now: number): Change[] | undefined {
    const small = store.list('network').filter(({ Spec }) => !Spec.Ingress);
    if (small.length === 0) {
      return ['10.9.0.0/29', '10.9.1.0/28'].map((subnet, at) => ({
        op: 'create',
        kind: 'network',
        object: networkOf(this.#newId(), `small${at}`, subnet),
      }));
    }
    const names = Array.from({ length: this.#cluster.scope.mostServices }, (_, at) => `service${at}`);
    const name = this.#pick(names.filter((one) => store.find('service', 'name', one).length === 0));
    if (name === undefined) return undefined;
    const networks = small.filter(() => this.#random.float() < 0.6);
    const spec = scarceSpecOf(this.#random, name, networks, names.slice(names.indexOf(name) + 1));
    return createServiceChanges(
      acceptServiceSpec(store, inScope(this.#cluster.scope, spec)),
      now,
      this.#newId,
    ).changes;
  }

  async #change(
    machine: Machine,
    make: (manager: Manager, now: number) => Change[] | undefined,
  ): Promise<void> {
    let what = '';
    try {
      await this.#cluster.ask(machine, async (manager) => {
        await manager.readBarrier();
        const changes = make(manager, this.#cluster.clock.now() + machine.skewMs);
        if (changes === undefined) return;
        what = changes.map((change) => `${change.op} ${change.kind} ${short(idOf(change))}`).join(', ');
        for (const change of changes) this.#expect(manager.store, change);
        const index = await manager.propose(changes);
        this.#cluster.invariants.acknowledged(machine.name, index, changes);
        for (const change of changes) this.#remember(change, index);
      });
      if (what === '') return;
      this.counts.done += 1;
      this.#cluster.trace.note(`client at ${machine.name}: ${what}`);
    } catch (error) {
      this.counts[outcomeOf(error)] += 1;
      if (what !== '') this.#cluster.trace.note(`client at ${machine.name}: ${what}: ${messageOf(error)}`);
    }
  }

  #expect(view: View, change: Change): void {
    if (change.op !== 'remove') return;
    this.mayBeRemoved.add(change.id);
    // A stack is gone when its last object is removed.
    if (change.kind !== 'service' && change.kind !== 'network') return;
    const name = view.get(change.kind, change.id as never)?.Spec.Labels[stackLabel];
    for (const { ID } of name === undefined ? [] : view.find('stack', 'name', name))
      this.mayBeRemoved.add(ID);
  }

  #remember(change: Change, index: number): void {
    if (change.op === 'remove' || change.kind === 'revision') return;
    const id = idOf(change);
    const known = this.acknowledged.get(id);
    if (known) known.index = Math.max(known.index, index);
    else if (change.op === 'create')
      this.acknowledged.set(id, { kind: change.kind, id, index, createdIndex: index });
  }

  // ------------------------------------------------------------ changes

  readonly #newId = <I extends Id<string>>(): I => newId<I>(this.#random);

  #name(prefix: string): string {
    this.#names += 1;
    return `${prefix}${this.#names}`;
  }

  #pick<T>(list: readonly T[]): T | undefined {
    return list[this.#random.integer(list.length)];
  }

  #createService(manager: Manager, now: number): Change[] | undefined {
    const { store } = manager;
    if (servicesOf(store).length >= this.#cluster.scope.mostServices) return undefined;
    if (this.#cluster.scope.isVaried) {
      const varied = variedSpecOf(this.#random, this.#name('service'));
      return createServiceChanges(acceptServiceSpec(store, varied), now, this.#newId).changes;
    }
    const networks = store.list('network').filter(() => this.#random.float() < 0.5);
    const secrets = store.list('secret').filter(() => this.#random.float() < 0.3);
    const { isGuarded } = this.#cluster.scope;
    const drawn = serviceSpecOf(this.#random, this.#name('service'), networks, secrets, isGuarded);
    return createServiceChanges(
      acceptServiceSpec(store, inScope(this.#cluster.scope, drawn)),
      now,
      this.#newId,
    ).changes;
  }

  #updateService(
    manager: Manager,
    now: number,
    update: (service: Service) => ServiceUpdate | undefined,
  ): Change[] | undefined {
    const { store } = manager;
    const service = this.#pick(servicesOf(store));
    const wanted = service && update(service);
    if (service === undefined || wanted === undefined) return undefined;
    if ('rollback' in wanted && !service.PreviousSpec) return undefined;
    return updateServiceChanges(store, service, wanted, now, this.#newId).changes;
  }

  #scaled({ Spec }: Service): ServiceUpdate | undefined {
    if (!Spec.Mode.Replicated) return undefined;
    return { spec: { ...Spec, Mode: { Replicated: { Replicas: this.#random.integer(6) } } } };
  }

  #changed({ Spec }: Service): ServiceUpdate {
    const { TaskTemplate } = Spec;
    const ContainerSpec = { ...TaskTemplate.ContainerSpec, Env: [`VERSION=${this.#random.integer(1000)}`] };
    const spec: ServiceSpec = { ...Spec, TaskTemplate: { ...TaskTemplate, ContainerSpec } };
    return { spec };
  }

  #remove(manager: Manager, kind: 'service' | 'network'): Change[] | undefined {
    const { store } = manager;
    const object = this.#pick<Service | Network>(kind === 'service' ? servicesOf(store) : store.list(kind));
    if (object === undefined) return undefined;
    if (kind === 'network') {
      const users = [
        ...store.find('service', 'network', object.ID),
        ...store.find('task', 'network', object.ID),
      ];
      if (users.length > 0) return undefined;
    }
    return [{ op: 'remove', kind, id: object.ID } as Change];
  }

  #createNetwork({ store }: Manager): Change[] | undefined {
    if (store.count('network') >= mostNetworks) return undefined;
    return [{ op: 'create', kind: 'network', object: networkOf(this.#newId(), this.#name('network')) }];
  }

  #createSecret({ store }: Manager): Change[] | undefined {
    if (store.count('secret') >= 3) return undefined;
    const object: Secret = {
      ...newMeta(this.#newId()),
      Spec: { Name: this.#name('secret'), Labels: {}, Data: 'c2VjcmV0' },
    };
    return [{ op: 'create', kind: 'secret', object }];
  }

  #setAvailability({ store }: Manager): Change[] | undefined {
    const node = this.#pick(store.list('node'));
    if (node === undefined) return undefined;
    const Availability = this.#pick(['active', 'active', 'pause', 'drain'] as const)!;
    return [{ op: 'update', kind: 'node', object: { ...node, Spec: { ...node.Spec, Availability } } }];
  }

  // ------------------------------------------------------------ the register

  async #read(machine: Machine): Promise<void> {
    await this.#operate('read', '', undefined, () =>
      this.#cluster.ask(machine, async (manager) => {
        await manager.readBarrier();
        return registerValue(manager);
      }),
    );
  }

  async #write(machine: Machine, client: number): Promise<void> {
    const value = this.#name(`c${client}-`);
    await this.#operate('write', value, undefined, () =>
      this.#cluster.ask(machine, async (manager) => {
        const fields = { Spec: { Name: 'register', Labels: { value }, Data: '' } };
        await this.#propose(machine, manager, [{ op: 'merge', kind: 'config', id: registerId, fields }]);
        return value;
      }),
    );
  }

  /** Reads the register and then writes it, unless another client has written it in between. */
  async #swap(machine: Machine, client: number): Promise<void> {
    const value = this.#name(`c${client}-`);
    let expected: string | undefined;
    let isAnswered = false;
    const wasRead = (): string | undefined => {
      isAnswered = true;
      return expected;
    };
    await this.#operate('swap', value, wasRead, () =>
      this.#cluster.ask(machine, async (manager) => {
        await manager.readBarrier();
        if (isAnswered) throw new Error('the client is gone');
        const register = manager.store.get('config', registerId)!;
        expected = registerValue(manager);
        const Spec = { ...register.Spec, Labels: { value } };
        await this.#propose(machine, manager, [
          { op: 'update', kind: 'config', object: { ...register, Spec } },
        ]);
        return value;
      }),
    );
  }

  async #propose(machine: Machine, manager: Manager, changes: Change[]): Promise<void> {
    const index = await manager.propose(changes);
    this.#cluster.invariants.acknowledged(machine.name, index, changes);
  }

  async #operate(
    kind: RegisterOperation['kind'],
    written: string,
    expectedOf: (() => string | undefined) | undefined,
    work: () => Promise<string>,
  ): Promise<void> {
    this.#moment += 1;
    const called = this.#moment;
    let value = written;
    let outcome: Outcome = 'done';
    try {
      value = await work();
    } catch (error) {
      outcome = kind === 'read' ? 'unknown' : outcomeOf(error);
      // Only a refusal for an outdated version gives information about the register's value.
      if (outcome === 'refused' && !isShoalError(error, 'out-of-sequence')) return;
    }
    this.counts[outcome] += 1;
    const expected = expectedOf?.();
    // A swap that never read the register has not written it either.
    if (kind === 'swap' && expected === undefined) return;
    this.#moment += 1;
    const returned = outcome === 'unknown' ? Number.POSITIVE_INFINITY : this.#moment;
    this.operations.push({
      kind,
      value,
      outcome,
      called,
      returned,
      ...(expected === undefined ? {} : { expected }),
    });
    this.#cluster.trace.note(`client: ${kind} ${value} ${outcome}`);
  }
}

/** The services that clients created. */
function servicesOf(store: View): Service[] {
  return store.list('service').filter((service) => !isOwn(service) && !hasVolumes(service));
}

function registerValue({ store }: Manager): string {
  return store.get('config', registerId)?.Spec.Labels.value ?? 'nothing';
}

function idOf(change: Change): string {
  return change.op === 'create' || change.op === 'update' ? change.object.ID : change.id;
}

/** The outcome is unknown when a failed request may still have been carried out. */
function outcomeOf(error: unknown): Outcome {
  if (!isShoalError(error)) return 'unknown';
  const { outcome } = error.details;
  if (outcome === 'not-appended' || outcome === 'refused') return 'refused';
  const refusals = ['out-of-sequence', 'already-exists', 'not-found', 'not-supported', 'failed-precondition'];
  return refusals.includes(error.code) ? 'refused' : 'unknown';
}
