/**
 * Simulates users of services with volumes. During the faults they change services and nodes, delete volumes on engines and choose other copies. After
 * the faults they run only the commands that waiting tasks suggest.
 */

import { namedVolumesOf } from '../../../agent/engine/simulated/simulated-requests.ts';
import { compileCompose } from '../../../cli/compose/compose.ts';
import { assignmentChanges } from '../../../manager/api/extensions/volumes/assignment.ts';
import { acceptServiceSpec } from '../../../manager/api/validation/spec-validation.ts';
import type { Change } from '../../../manager/model/change.ts';
import {
  createServiceChanges,
  updateServiceChanges,
} from '../../../manager/model/services/service-changes.ts';
import type { View } from '../../../manager/model/view.ts';
import { copyOn, mayHoldData } from '../../../manager/model/volumes/copies.ts';
import { planStack } from '../../../manager/stack/plan.ts';
import { removeStack } from '../../../manager/stack/removal.ts';
import { taskIdLabel } from '../../../proto/objects/container-labels.ts';
import { type Id, newId } from '../../../proto/objects/ids.ts';
import type { Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import type { ClusterView } from '../cluster/cluster-view.ts';
import type { Machine } from '../cluster/machine.ts';
import { type SeededRandom, seededRandom } from '../effects/random.ts';
import { inScope } from '../events/projects.ts';
import { short } from '../invariants/invariants.ts';
import {
  type Application,
  applicationsOf,
  composeOf,
  missingImage,
  pinnedVolume,
  specOf,
  stackName,
  stickyLabel,
  withImage,
  workingImage,
} from './applications.ts';
import { deleteVolume } from './engine-data.ts';
import type { Count, VolumeInvariants } from './volume-invariants.ts';

/** A user's proposal, and its name in the tally. */
interface Request {
  readonly what: string;
  readonly about: string;
  readonly changes: readonly Change[];
}

type MakeRequest = (view: View, now: number) => Request | undefined;

export class VolumeUsers {
  readonly #cluster: ClusterView;
  readonly #invariants: VolumeInvariants;
  readonly #count: Count;
  readonly #random: SeededRandom;
  readonly #applications: readonly Application[];
  readonly #hasStack: boolean;
  /** At the end of the run, the user assigns all volumes that tasks still wait for to this machine. */
  readonly #lastResort: Machine;
  /** Services that started as caches and no longer are. They never become caches again, because that would spread their data over nodes. */
  readonly #formerCaches = new Set<string>();
  #isOver = false;
  #version = 0;

  constructor(cluster: ClusterView, invariants: VolumeInvariants, count: Count) {
    this.#cluster = cluster;
    this.#invariants = invariants;
    this.#count = count;
    this.#random = seededRandom(cluster.seed + 0x78000000);
    this.#applications = applicationsOf(this.#random);
    this.#hasStack = this.#random.integer(3) === 0;
    this.#lastResort = this.#pick(cluster.machines)!;
  }

  start(): void {
    for (const application of this.#applications) this.#later(1_000, () => this.#create(application));
    if (this.#hasStack) this.#later(1_000, () => this.#deploy());
    this.#actSoon();
  }

  stop(): void {
    this.#isOver = true;
  }

  #actSoon(): void {
    this.#later(3_000, () => {
      this.#act();
      this.#actSoon();
    });
  }

  #act(): void {
    const application = this.#pick(this.#applications)!;
    const machine = this.#pick(this.#cluster.machines)!;
    const draw = this.#random.float();
    const { frequentAction } = this.#cluster.scope;
    const frequent = frequentAction && this.#random.integer(2) === 0 ? frequentAction : undefined;
    if (frequent === 'delete-volume') this.#deleteVolume(machine);
    else if (frequent === 'start-ended-container') this.#startEndedContainer();
    else if (draw < 0.15 && this.#hasStack) this.#changeStack();
    else if (draw < 0.2) this.#create(application);
    else if (draw < 0.42) this.#update(application, (spec) => this.#changed(spec));
    else if (draw < 0.62) this.#update(application, (spec) => this.#scaled(application, spec));
    else if (draw < 0.76) this.#recreate(application);
    else if (draw < 0.84) this.#drain(machine);
    else if (draw < 0.89) this.#deleteVolume(machine);
    else if (draw < 0.94) this.#startEndedContainer();
    else this.#assign('volume assign', (view) => this.#pick(view.list('volume'))?.Spec.Name, machine);
  }

  // ------------------------------------------------------------ services

  #create(application: Application): void {
    const { name } = application;
    this.#send((view, now) => {
      if (serviceNamed(view, name)) return undefined;
      const labels = this.#formerCaches.has(name) ? {} : (application.labels ?? {});
      const spec = acceptServiceSpec(view, specOf(this.#random, { ...application, labels }));
      const about = `${name}, ${JSON.stringify({ ...spec.Mode.Replicated, ...labels })}`;
      return {
        what: 'create',
        about,
        changes: createServiceChanges(inScope(this.#cluster.scope, spec), now, this.#newId).changes,
      };
    });
  }

  #update({ name }: Application, change: (spec: ServiceSpec) => [what: string, ServiceSpec]): void {
    this.#send((view, now) => {
      const service = serviceNamed(view, name);
      if (!service) return undefined;
      const [what, spec] = change(service.Spec);
      const { changes } = updateServiceChanges(view, service, { spec }, now, this.#newId);
      return { what, about: name, changes };
    });
  }

  #changed(spec: ServiceSpec): [string, ServiceSpec] {
    const draw = this.#random.float();
    if (spec.Labels[stickyLabel] === 'false' && draw < 0.25) {
      this.#formerCaches.add(spec.Name);
      return ['remove sticky=false', { ...spec, Labels: {} }];
    }
    this.#version += 1;
    return draw > 0.8
      ? ['update to a missing image', withImage(spec, missingImage, this.#version)]
      : [`update ${spec.UpdateConfig?.Order ?? 'a job'}`, withImage(spec, workingImage, this.#version)];
  }

  #scaled({ replicas }: Application, spec: ServiceSpec): [string, ServiceSpec] {
    if (!replicas) return this.#changed(spec);
    const Replicas = this.#pick(replicas.filter((one) => one !== spec.Mode.Replicated?.Replicas))!;
    return [`scale to ${Replicas}`, { ...spec, Mode: { Replicated: { Replicas } } }];
  }

  #recreate(application: Application): void {
    this.#send((view) => {
      const service = serviceNamed(view, application.name);
      const changes: Change[] = service ? [{ op: 'remove', kind: 'service', id: service.ID }] : [];
      return { what: 'remove', about: application.name, changes };
    });
    this.#later(4_000, () => this.#create(application));
  }

  #changeStack(): void {
    const isRemoved = this.#random.integer(2) === 0;
    if (isRemoved)
      this.#send((view) => {
        const isThere = view.find('stack', 'name', stackName).length > 0;
        return {
          what: 'stack rm',
          about: stackName,
          changes: isThere ? removeStack(view, stackName).changes : [],
        };
      });
    this.#later(isRemoved ? 4_000 : 0, () => this.#deploy());
  }

  #deploy(): void {
    this.#send((view, now) => {
      const content = composeOf(this.#random);
      const readFile = (): never => {
        throw new Error('the compose file refers to no other file');
      };
      const files = [{ path: 'compose.yaml', content }];
      const compiled = compileCompose({ files, environment: {}, readFile }, stackName);
      const { changes } = planStack(view, stackName, compiled, content, {
        prune: true,
        now,
        newId: this.#newId,
      });
      return { what: 'stack deploy', about: stackName, changes };
    });
  }

  // ------------------------------------------------------------ nodes and their engines

  #drain(machine: Machine): void {
    const set = (Availability: 'drain' | 'active'): void =>
      this.#send((view) => {
        const node = view.get('node', machine.nodeId);
        if (!node) return undefined;
        const object = { ...node, Spec: { ...node.Spec, Availability } };
        const changes: Change[] = [{ op: 'update', kind: 'node', object }];
        return { what: `availability ${Availability}`, about: machine.name, changes };
      });
    set('drain');
    this.#later(15_000, () => set('active'));
  }

  #deleteVolume(machine: Machine): void {
    const { volumes } = machine.engine;
    // The pinned volume is never deleted. A slot's pin only names a node, so nothing checks the copies of that volume.
    const volume = this.#pick([...volumes.stored.keys()].filter((one) => one !== pinnedVolume));
    if (volume === undefined || this.#invariants.isUnreported(machine, volume)) return;
    this.#invariants.onDeleted(machine, volume);
    const deleted = deleteVolume(machine, volume);
    if (this.#random.integer(2) === 0) this.#onEngine(machine, 'docker volume rm', volume, deleted);
    else {
      const created = Promise.all([deleted, volumes.create(volume, {})]);
      this.#onEngine(machine, 'docker volume rm and create', volume, created);
    }
  }

  #startEndedContainer(): void {
    const ended = this.#cluster.leader()?.manager.store.list('task') ?? [];
    const ids = new Set<string>(ended.filter(({ Status }) => isTerminal(Status.State)).map(({ ID }) => ID));
    const all = this.#cluster.machines.flatMap((machine) =>
      [...machine.engine.requests()]
        .filter(
          ([, request]) => ids.has(request.labels[taskIdLabel] ?? '') && namedVolumesOf(request).length > 0,
        )
        .map(([id, { name }]) => ({ machine, id, name })),
    );
    const chosen = this.#pick(all);
    if (!chosen) return;
    const { machine, id, name } = chosen;
    this.#onEngine(machine, 'docker start of an ended task', short(name), machine.engine.start(id));
  }

  #onEngine({ name }: Machine, what: string, about: string, done: Promise<unknown>): void {
    const { trace } = this.#cluster;
    trace.note(`user at ${name}: ${what}: ${about}`);
    done.then(
      () => this.#count(what),
      (error: unknown) => {
        trace.note(`user at ${name}: ${messageOf(error)}`);
        this.#count(`${what} (refused)`);
      },
    );
  }

  /** Simulates `shoal volume assign`, with `--empty` when the node reports no copy. */
  #assign(what: string, nameIn: (view: View) => string | undefined, machine: Machine): void {
    this.#send((view, now) => {
      const [name, node] = [nameIn(view), view.get('node', machine.nodeId)];
      if (name === undefined || !node) return undefined;
      const isEmpty = !mayHoldData(copyOn(node, name));
      const changes = assignmentChanges(view, { name, node, isEmpty, newId: this.#newId(), now });
      for (const change of changes) {
        if (change.kind === 'volume' && 'object' in change)
          this.#invariants.expectChoice(change.object, machine);
      }
      return { what, about: `${name} ${machine.name}${isEmpty ? ' --empty' : ''}`, changes };
    });
  }

  // ------------------------------------------------------------ after the faults

  /** Runs the command that a waiting task suggests for `volume`. `host` is the node that the suggestion names, if any. */
  endWait(volume: string, host: string): void {
    const machine = this.#cluster.machines.find(({ name }) => name === host) ?? this.#lastResort;
    this.#assign('volume assign to end a wait', () => volume, machine);
  }

  /** Gives a valid image to each service whose image can't be pulled. */
  correctImages(view: View): void {
    for (const application of this.#applications) {
      const service = serviceNamed(view, application.name);
      if (!service || service.Spec.TaskTemplate.ContainerSpec.Image !== missingImage) continue;
      this.#update(application, (spec) => ['correct the image', withImage(spec, workingImage, -1)]);
    }
  }

  // ------------------------------------------------------------

  /** Sends a request through any manager. */
  #send(make: MakeRequest): void {
    const { clock, trace } = this.#cluster;
    const name = this.#pick(this.#cluster.managers())?.machine;
    if (name === undefined) return;
    const machine = this.#cluster.machine(name);
    this.#cluster
      .ask(machine, async (manager) => {
        await manager.readBarrier();
        const request = make(manager.store, clock.now() + machine.skewMs);
        if (!request?.changes.length) return;
        trace.note(`user at ${name}: ${request.what}: ${request.about}`);
        await manager.propose(request.changes);
        this.#count(request.what);
      })
      .catch((error: unknown) => trace.note(`user at ${name}: ${messageOf(error)}`));
  }

  readonly #newId = <I extends Id<string>>(): I => newId<I>(this.#random);

  #pick<T>(list: readonly T[]): T | undefined {
    return list[this.#random.integer(list.length)];
  }

  #later(mostMs: number, action: () => void): void {
    this.#cluster.clock.after(20 + this.#random.float() ** 2 * mostMs, () => {
      if (!this.#isOver) action();
    });
  }
}

function serviceNamed(view: View, name: string): Service | undefined {
  return view.find('service', 'name', name)[0];
}
