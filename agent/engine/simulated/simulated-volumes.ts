/** The named volumes of the simulated engine, with their markers and files in memory. */

import type { Labels } from '../../../proto/objects/objects.ts';
import type { VolumeMarker } from '../../../proto/objects/volume.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import type { VolumeSize } from '../../../proto/volumes/requests.ts';
import { hashOfOptions } from '../../../proto/volumes/volume-options.ts';
import type { ContainerRequest, ContainerState, EngineEvent } from '../engine.ts';
import type { EngineVolume, EngineVolumes, VolumeContainer } from '../engine-volumes.ts';
import { namedVolumesOf } from './simulated-requests.ts';

export interface SimulatedVolume extends EngineVolume {
  readonly options?: Labels;
  /** File contents by name. Simulated containers write nothing by themselves. */
  readonly files: Readonly<Record<string, string>>;
  readonly changedAtMs: number;
}

export interface MountingContainer {
  readonly state: ContainerState;
  readonly request: ContainerRequest;
  isStartPrevented?: boolean | undefined;
}

/** The part of the simulated engine that its volumes need. */
export interface VolumesHost {
  readonly clock: Clock;
  readonly containers: ReadonlyMap<string, MountingContainer>;
  requireRunning(): void;
  /** Saves the engine's state, and sends the event if there is one. */
  onChange(event?: EngineEvent): void;
}

export class SimulatedVolumes implements EngineVolumes {
  /** The volumes by name. This map can be read even while the engine is down. */
  readonly stored = new Map<string, SimulatedVolume>();
  /** Set this to false to simulate an agent that can't see the engine's directories. */
  areVisible = true;
  readonly #host: VolumesHost;

  constructor(host: VolumesHost) {
    this.#host = host;
  }

  async list(): Promise<EngineVolume[]> {
    this.#host.requireRunning();
    return [...this.stored.values()].map((volume) => this.#shown(volume));
  }

  async inspect(name: string): Promise<EngineVolume | undefined> {
    this.#host.requireRunning();
    const volume = this.stored.get(name);
    return volume && this.#shown(volume);
  }

  async create(name: string, labels: Labels, options?: Labels): Promise<EngineVolume> {
    this.#host.requireRunning();
    const optionsHash = hashOfOptions('local', options);
    const volume = { name, labels, isExternal: false, ...(optionsHash && { optionsHash }) };
    return this.#shown(this.#ensure({ ...volume, ...(options && { options }) }));
  }

  async remove(name: string): Promise<void> {
    this.#host.requireRunning();
    if (!this.stored.has(name)) throw new ShoalError('not-found', `get ${name}: no such volume`);
    const ids = this.#using(name).map(({ id }) => id);
    if (ids.length > 0) throw new ShoalError('already-exists', `remove ${name}: volume is in use - [${ids}]`);
    this.stored.delete(name);
    this.#host.onChange({ kind: 'volume', name, action: 'destroy' });
  }

  async containersUsing(name: string): Promise<VolumeContainer[]> {
    this.#host.requireRunning();
    return this.#using(name);
  }

  async writeMarker(name: string, marker: VolumeMarker | undefined): Promise<boolean> {
    const volume = this.#visible(name);
    if (!volume) return false;
    const { marker: _, ...unmarked } = volume;
    this.stored.set(name, { ...unmarked, ...(marker && { marker }) });
    this.#host.onChange();
    return true;
  }

  async measure(name: string): Promise<VolumeSize | undefined> {
    const volume = this.#visible(name);
    if (!volume) return undefined;
    const contents = Object.values(volume.files);
    const bytes = contents.reduce((sum, content) => sum + Buffer.byteLength(content), 0);
    const changedAt = new Date(volume.changedAtMs).toISOString();
    return { bytes, diskBytes: bytes, files: contents.length, changedAt };
  }

  async preventStart(containerId: string): Promise<boolean> {
    this.#host.requireRunning();
    const container = this.#host.containers.get(containerId);
    if (!container || container.state.phase === 'running') return false;
    container.isStartPrevented = true;
    this.#host.onChange();
    return true;
  }

  /** Replaces all files of a volume. */
  setFiles(name: string, files: SimulatedVolume['files']): void {
    const volume = this.stored.get(name);
    if (!volume) throw new ShoalError('not-found', `get ${name}: no such volume`);
    this.stored.set(name, { ...volume, files, changedAtMs: this.#host.clock.now() });
    this.#host.onChange();
  }

  /** Creates the missing volumes that a new container mounts, as real engines do. */
  createMissing(request: ContainerRequest): void {
    for (const { isWritable: _, ...volume } of namedVolumesOf(request)) this.#ensure(volume);
  }

  #ensure(wanted: EngineVolume & Pick<SimulatedVolume, 'options'>): SimulatedVolume {
    const existing = this.stored.get(wanted.name);
    if (existing) return existing;
    const volume = { ...wanted, files: {}, changedAtMs: this.#host.clock.now() };
    this.stored.set(volume.name, volume);
    this.#host.onChange({ kind: 'volume', name: volume.name, action: 'create' });
    return volume;
  }

  #visible(name: string): SimulatedVolume | undefined {
    this.#host.requireRunning();
    const volume = this.stored.get(name);
    return this.areVisible && !volume?.isExternal ? volume : undefined;
  }

  #shown({ name, labels, isExternal, optionsHash, marker }: SimulatedVolume): EngineVolume {
    return {
      name,
      labels,
      isExternal,
      ...(optionsHash && { optionsHash }),
      ...(marker && this.areVisible && { marker }),
    };
  }

  #using(volume: string): VolumeContainer[] {
    return [...this.#host.containers.values()].flatMap(({ state, request, isStartPrevented = false }) => {
      const mounts = namedVolumesOf(request).filter(({ name }) => name === volume);
      if (mounts.length === 0) return [];
      const { id, name, labels } = state;
      const phase = state.phase === 'created' || state.phase === 'running' ? state.phase : 'ended';
      const isWriter = mounts.some(({ isWritable }) => isWritable);
      return [{ id, name, labels, phase, isWriter, isStartPrevented }];
    });
  }
}
