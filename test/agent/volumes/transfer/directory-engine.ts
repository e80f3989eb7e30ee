/** Simulates an engine's volumes as directories in Docker's layout, with containers that the test defines. */
import { existsSync, mkdirSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import {
  measureDirectory,
  readMarker,
  writeMarker,
} from '../../../../agent/engine/docker/volume-directory.ts';
import type { Engine, EnginePauses, FileOwner } from '../../../../agent/engine/engine.ts';
import type {
  EngineVolume,
  EngineVolumes,
  VolumeContainer,
} from '../../../../agent/engine/engine-volumes.ts';
import type { Labels } from '../../../../proto/objects/objects.ts';
import type { VolumeMarker } from '../../../../proto/objects/volume.ts';

export class DirectoryEngine implements EngineVolumes {
  readonly root: string;
  readonly pulled: string[] = [];
  remappedRoot: FileOwner | undefined;
  /** Set this to false to simulate a daemon that runs in a container. */
  areVisible = true;
  containers: (volume: string) => VolumeContainer[] = () => [];
  /** Called before each change; it may throw. */
  beforeChange: () => void = () => {};
  /** The IDs of the containers that are paused now. */
  readonly paused = new Set<string>();
  /** Called when a pause has begun. */
  onPause: () => void = () => {};
  readonly #labels = new Map<string, Labels>();

  constructor(root: string) {
    this.root = root;
    mkdirSync(root, { recursive: true });
  }

  /** The parts of an engine that transfers use. */
  get engine(): Engine {
    const describe = async () => ({ remappedRoot: this.remappedRoot });
    const pull = async (image: string) => void this.pulled.push(image);
    const containers = { pauses: this.#pauses(), inspect: async () => ({}), remove: async () => {} };
    return { volumes: this, describe, pull, ...containers } as unknown as Engine;
  }

  #pauses(): EnginePauses {
    const resume = async (ids: readonly string[]) => {
      for (const id of ids) this.paused.delete(id);
    };
    const pause: EnginePauses['pause'] = async (ids, limitMs) => {
      for (const id of ids) this.paused.add(id);
      const { promise, resolve } = Promise.withResolvers<boolean>();
      const deadline = setTimeout(() => resolve(false), limitMs);
      const ended = promise.then(async (isInTime) => {
        clearTimeout(deadline);
        await resume(ids);
        return { isInTime, pausedMs: 100 };
      });
      this.onPause();
      return { end: () => resolve(true), ended };
    };
    return { pause, resume, isPaused: async (id) => this.paused.has(id) };
  }

  names(): string[] {
    return [...this.#labels.keys()].sort();
  }

  path(name: string, ...file: string[]): string {
    return join(this.root, name, '_data', ...file);
  }

  files(name: string): string[] {
    return readdirSync(this.path(name)).sort();
  }

  async list(): Promise<EngineVolume[]> {
    const volumes = await Promise.all(this.names().map((name) => this.inspect(name)));
    return volumes.filter((volume) => volume !== undefined);
  }

  async inspect(name: string): Promise<EngineVolume | undefined> {
    const [labels, directory] = [this.#labels.get(name), this.path(name)];
    if (!labels) return undefined;
    if (!this.areVisible || !existsSync(directory)) return { name, labels, isExternal: false };
    const marker = await readMarker(directory);
    return { name, labels, isExternal: false, directory, ...(marker && { marker }) };
  }

  async create(name: string, labels: Labels = {}): Promise<EngineVolume> {
    this.beforeChange();
    if (!this.#labels.has(name)) {
      mkdirSync(this.path(name), { recursive: true });
      this.#labels.set(name, labels);
    }
    const volume = (await this.inspect(name))!;
    this.beforeChange();
    return volume;
  }

  async remove(name: string): Promise<void> {
    this.beforeChange();
    this.#labels.delete(name);
    rmSync(join(this.root, name), { recursive: true, force: true });
  }

  async containersUsing(name: string): Promise<VolumeContainer[]> {
    return this.containers(name);
  }

  async writeMarker(name: string, marker: VolumeMarker | undefined): Promise<boolean> {
    this.beforeChange();
    return existsSync(this.path(name)) && writeMarker(this.path(name), marker);
  }

  measure(name: string, signal?: AbortSignal) {
    return measureDirectory(this.path(name), signal);
  }

  async preventStart(): Promise<boolean> {
    return false;
  }
}

export function runningContainer(name: string, labels: Labels = {}): VolumeContainer {
  return { id: name, name, labels, phase: 'running', isWriter: true, isStartPrevented: false };
}
