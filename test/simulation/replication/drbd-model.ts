/**
 * A model of DRBD 8.4 with protocol C and the fencing policy resource-and-stonith. It follows the kernel where that is unsafe: a primary goes on without
 * a peer whose disk has failed or is catching up, and a disk that has missed writes is attached as consistent. A resynchronization
 * copies only the writes that either disk has marked, so it doesn't repair a disk that was restored from a snapshot.
 */
import type {
  DeviceState,
  DeviceStep,
  DiskState,
  MirrorDevices,
  MirrorEntry,
} from '../../../agent/volumes/mirrors/devices.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import type { VirtualClock } from '../effects/clock.ts';
import type { Network } from '../effects/network.ts';
import type { SimulatedProcess } from '../effects/process.ts';
import type { SeededRandom } from '../effects/random.ts';

const pingTimeoutMs = 1_500;
const flusherMs = 2_000;

/** What survives a power cut. `generation` and `base` are DRBD's current and bitmap UUIDs. */
interface Disk {
  /** The flusher's ticks are writes with negative numbers. */
  writes: Set<number>;
  /** The writes that the peer may lack. Absent until a new disk has got all data. */
  marked?: Set<number> | undefined;
  isConsistent: boolean;
  generation: number;
  base?: number | undefined;
  history: Set<number>;
  wasPrimary: boolean;
  bytes: number;
  fileBytes: number;
}

export interface Device extends Mutable<Omit<DeviceState, 'isPeerPrimary' | 'tick'>> {
  readonly host: DrbdHost;
  readonly id: string;
  readonly name: string;
  readonly data: Disk;
  peer?: Device | undefined;
  config?: { secret: string; peerKey: string; discards: boolean };
  brokenAtMs?: number | undefined;
  /** When this end of a resynchronization learns that it has ended. */
  syncEndsAtMs: number;
  verifyEndsAtMs: number;
  flusher: { dueMs: number; rounds: number };
  /** The writes that wait for the peer. */
  pending: { number: number; acknowledge(): void }[];
}

type Mutable<T> = { -readonly [Field in keyof T]: T[Field] };

export interface DrbdWorld {
  readonly clock: VirtualClock;
  readonly network: Network;
  readonly random: SeededRandom;
  readonly hosts: DrbdHost[];
  note(what: string): void;
  onPromoted(device: Device): void;
}

let generations = 0;

function startGeneration({ data, disk }: Device): void {
  if (data.base !== undefined || disk === 'none') return;
  data.base = data.generation;
  data.generation = ++generations;
}

export function tickOf({ writes }: { readonly writes: ReadonlySet<number> }): number {
  let tick = 0;
  for (const number of writes) tick = Math.max(tick, -number);
  return tick;
}

/** Returns the target's writes after a resynchronization. */
function resynchronized(source: Disk, target: Disk): Set<number> {
  if (!target.marked) return new Set(source.writes);
  const isMarked = (number: number) => source.marked?.has(number) || target.marked?.has(number);
  return new Set([
    ...[...source.writes].filter(isMarked),
    ...[...target.writes].filter((number) => !isMarked(number)),
  ]);
}

/** Returns the source of the resynchronization, 'equal', or undefined when DRBD refuses the connection. */
function sourceOf(one: Device, other: Device): Device | 'equal' | undefined {
  const ends = [
    [one, other],
    [other, one],
  ] as const;
  const where = (isNewer: (a: Device, b: Device) => boolean) => ends.find(([a, b]) => isNewer(a, b))?.[0];
  // A primary without a disk connects only to the data that it has last used.
  if (where((a, b) => a.disk === 'none' && a.isPrimary && a.data.generation !== b.data.generation))
    return undefined;
  if (one.disk === 'none' || other.disk === 'none') return 'equal';
  if (!one.data.isConsistent || !other.data.isConsistent) return where(({ data }) => data.isConsistent);
  if (one.data.generation === other.data.generation)
    return (
      where((a) => a.data.base !== undefined) ?? where((a) => a.data.wasPrimary && !a.isPrimary) ?? 'equal'
    );
  return (
    where((a, b) => a.data.base === b.data.generation || a.data.history.has(b.data.generation)) ??
    where((a, b) => b.config?.discards === true && !a.config?.discards)
  );
}

export class DrbdHost {
  readonly name: string;
  readonly devices = new Map<string, Device>();
  /** While set, the next access detaches a disk. */
  isDiskFailing = false;
  /** While set, the file systems have no free space. */
  isFull = false;
  /** Called before each step. */
  onStep: (step: DeviceStep) => void = () => {};
  readonly #world: DrbdWorld;
  disks = new Map<string, Disk>();
  #entries: readonly MirrorEntry[] = [];
  #boots = 0;
  #onChange: (id: string) => void = () => {};

  constructor(name: string, world: DrbdWorld) {
    this.name = name;
    this.#world = world;
    world.hosts.push(this);
  }

  powerCut(): void {
    for (const device of this.devices.values()) device.peer = undefined;
    this.devices.clear();
    this.#boots += 1;
  }

  /** Returns a copy of the host's disk, and a function that puts it back while the host is off. */
  snapshot(): { disks: ReadonlyMap<string, Disk>; putBack(): void } {
    const disks = structuredClone(this.disks);
    const entries = this.#entries;
    const putBack = () => {
      this.disks = disks;
      this.#entries = entries;
    };
    return { disks, putBack };
  }

  get entries(): readonly MirrorEntry[] {
    return this.#entries;
  }

  /** Returns the interface for an agent. Its steps take time, and end with its process. */
  devicesFor(
    process: SimulatedProcess,
    signalUsers: (volume: string, signal: 'TERM' | 'KILL') => void,
  ): MirrorDevices {
    const { random } = this.#world;
    const later = async <T>(work: () => T): Promise<T> => {
      await delay(process, 1 + random.float() ** 4 * 150);
      const result = work();
      await delay(process, random.float() ** 4 * 50);
      return result;
    };
    return {
      hasTools: () => true,
      kernelFault: () => undefined,
      load: () => [...this.#entries],
      save: (entries) =>
        later(() => {
          this.#entries = JSON.parse(JSON.stringify(entries));
        }),
      look: ({ id }) =>
        later(() => {
          const device = this.devices.get(id);
          const tick = !device || device.peer || device.disk === 'none' ? 0 : tickOf(device.data);
          return device && { ...device, isPeerPrimary: device.peer?.isPrimary === true, tick };
        }),
      use: async () => ({ freeBytes: this.isFull ? 0 : Number.POSITIVE_INFINITY, freeInodeShare: 1 }),
      run: async (step, entry, self) => {
        this.onStep(step);
        if (step === 'terminate') return later(() => signalUsers(entry.name, 'TERM'));
        const waits = ['mount', 'unmount', 'grow-file-system'].includes(step);
        // Like the kernel, an unmount also waits for the writes that the peer has not confirmed.
        const isBusy = (device?: Device) =>
          device?.isFrozen || (step === 'unmount' && Boolean(device?.pending.length));
        while (waits && isBusy(this.devices.get(entry.id))) await delay(process, 100);
        await later(() => this.#run(step, entry, self));
      },
      kill: ({ name }) => later(() => signalUsers(name, 'KILL')),
      watch: (onChange) => {
        this.#onChange = (id) => process.run(() => onChange(id));
        return () => {
          this.#onChange = () => {};
        };
      },
    };
  }

  #run(step: DeviceStep, entry: MirrorEntry, self: NodeId): void {
    const { id, name, pair, bytes } = entry;
    this.#world.note(`${this.name}: ${name}: ${step}`);
    if (step === 'create') {
      const fresh = { writes: new Set<number>(), history: new Set<number>(), wasPrimary: false };
      this.disks.set(id, {
        ...fresh,
        isConsistent: false,
        generation: ++generations,
        bytes,
        fileBytes: bytes,
      });
    } else if (step === 'delete') this.disks.delete(id);
    else if (step === 'attach') this.#attach(entry);
    else if (step === 'grow-file') this.disks.get(id)!.fileBytes = bytes;
    else {
      const device = this.devices.get(id)!;
      const peerKey = pair?.Link?.Ends.find(({ NodeID }) => NodeID !== self)?.Key ?? '';
      if (step === 'connect')
        device.config = {
          secret: `${pair?.ID}-${pair?.Link?.Term}`,
          peerKey,
          discards: pair?.Secondary === self,
        };
      this.#change(step, device, entry);
      // DRBD has no event for a resize.
      if (step === 'grow-device') return;
      device.peer?.host.changed(device.peer);
    }
    this.changed(entry);
  }

  #attach({ id, name }: MirrorEntry): void {
    const data = this.disks.get(id)!;
    const disk: DiskState = this.isDiskFailing ? 'none' : data.isConsistent ? 'consistent' : 'inconsistent';
    const idle = {
      isPrimary: false,
      isFrozen: false,
      isMounted: false,
      link: 'off',
      peerDisk: 'none',
    } as const;
    const key = `${this.name}/${this.#boots}`;
    this.devices.set(id, {
      ...idle,
      host: this,
      id,
      name,
      data,
      disk,
      bytes: data.bytes,
      unsyncedBytes: 0,
      key,
      syncEndsAtMs: 0,
      isVerifying: false,
      verifyEndsAtMs: 0,
      flusher: { dueMs: 0, rounds: 0 },
      pending: [],
    });
  }

  #change(step: DeviceStep, device: Device, entry: MirrorEntry): void {
    const { data, peer } = device;
    const refuseIf = (isRefused: boolean | undefined) => {
      if (isRefused) throw new Error(`DRBD refuses to ${step}`);
    };
    if (step === 'connect') device.link = 'connecting';
    const isUnfenced =
      step === 'disconnect' && device.disk === 'up-to-date' && device.peerDisk !== 'up-to-date';
    if (step === 'disconnect' || step === 'abort' || step === 'down')
      this.#losePeer(device, 'off', isUnfenced);
    if (step === 'promote' || step === 'promote-alone') {
      refuseIf(device.disk === 'none' || (!data.isConsistent && entry.pair !== undefined));
      refuseIf(peer ? peer.isPrimary : step === 'promote');
      Object.assign(device, { isPrimary: true, disk: 'up-to-date' });
      Object.assign(data, { isConsistent: true, wasPrimary: true, marked: data.marked ?? new Set() });
      if (!peer) startGeneration(device);
      this.#world.onPromoted(device);
    }
    if (step === 'resume' || step === 'abort') {
      if (step === 'abort') device.disk = 'none';
      startGeneration(device);
      this.#thaw(device);
    }
    if (step === 'verify') {
      refuseIf(device.link !== 'established');
      device.isVerifying = true;
      device.verifyEndsAtMs = this.#world.clock.monotonicMs() + this.#world.random.float() ** 2 * 3_000;
    }
    if (step === 'mount') device.flusher.rounds = 2;
    if (step === 'mount') refuseIf(!device.isPrimary || !this.visibleWrites(device));
    if (step === 'mount' || step === 'unmount') device.isMounted = step === 'mount';
    if (step === 'demote' || step === 'down') {
      refuseIf(device.isMounted);
      if (device.isPrimary && device.disk !== 'none') data.wasPrimary = false;
      device.isPrimary = false;
    }
    if (step === 'down') this.devices.delete(entry.id);
    if (step === 'grow-device') {
      refuseIf(device.link === 'source' || device.link === 'target' || device.isVerifying);
      const ends = peer && this.#reaches(device) ? [device, peer] : [device];
      refuseIf(!ends.some(({ isPrimary }) => isPrimary));
      const bytes = Math.min(...ends.map(({ data }) => data.fileBytes));
      for (const one of ends) one.bytes = one.data.bytes = Math.max(one.bytes, bytes);
    }
  }

  changed({ id }: { id: string }): void {
    this.#onChange(id);
  }

  /** Returns the data that a process on this host reads, or undefined when reads fail. */
  visibleWrites(device: Device): ReadonlySet<number> | undefined {
    return [device, device.peer].find((one) => one?.disk === 'up-to-date')?.data.writes;
  }

  hasEqualPeer(device: Device): boolean {
    return this.#reaches(device) && [device, device.peer].every((one) => one?.disk === 'up-to-date');
  }

  /** Writes to a mounted device. Returns false after an I/O error. */
  write(device: Device, number: number, acknowledge: () => void): boolean {
    if (number > 0) device.flusher.rounds = 2;
    const isStored = this.#store(device, number);
    if (device.isFrozen || (device.peer && !this.#reaches(device))) {
      device.pending.push({ number, acknowledge: isStored ? acknowledge : () => {} });
      return true;
    }
    const { peer } = device;
    const isOnPeer = peer ? peer.host.#store(peer, number) && peer.disk === 'up-to-date' : false;
    if (isStored || isOnPeer) acknowledge();
    return isStored || isOnPeer;
  }

  accessDisks(): void {
    for (const device of this.devices.values()) this.#access(device);
  }

  #store(device: Device, number: number): boolean {
    this.#access(device);
    if (device.disk === 'none') return false;
    device.data.writes.add(number);
    const { peer } = device;
    const isShared = peer && this.#reaches(device) && peer.disk !== 'none' && !peer.host.isDiskFailing;
    if (!isShared) device.data.marked?.add(number);
    return true;
  }

  #access(device: Device): void {
    if (this.isDiskFailing && device.disk !== 'none') {
      this.#world.note(`${this.name}: ${device.name}: the disk is detached`);
      device.disk = 'none';
      for (const one of device.peer ? [device, device.peer] : [])
        if (one.link !== 'off') one.link = 'established';
      if (device.peer?.peer === device) {
        device.peer.peerDisk = 'none';
        if (device.peer.disk === 'up-to-date') startGeneration(device.peer);
        device.peer.host.changed(device.peer);
      }
      this.changed(device);
    }
  }

  #thaw(device: Device): void {
    device.isFrozen = false;
    for (const { number, acknowledge } of device.pending.splice(0)) {
      if (device.peer) device.peer.host.#store(device.peer, number);
      acknowledge();
    }
  }

  #isCut(other: DrbdHost): boolean {
    return (
      this.#world.network.isCut(this.name, other.name) || this.#world.network.isCut(other.name, this.name)
    );
  }

  #reaches(device: Device): boolean {
    return device.peer?.peer === device && !this.#isCut(device.peer.host);
  }

  #losePeer(device: Device, link: 'off' | 'connecting', isUnfenced = false): void {
    const { peer, peerDisk } = device;
    Object.assign(device, { peer: undefined, link, brokenAtMs: undefined, isVerifying: false });
    if (!peer) return;
    if (peerDisk !== 'inconsistent') device.peerDisk = 'none';
    if (device.isPrimary && peerDisk !== 'inconsistent' && !isUnfenced) device.isFrozen = true;
    else if (device.isPrimary) this.#thaw(device);
    this.#world.note(
      `${this.name}: ${device.name}: the peer is lost${device.isFrozen ? ', and writes wait' : ''}`,
    );
    this.changed(device);
  }

  /** Lets connections begin, time out and finish their resynchronization. */
  tick(): void {
    const nowMs = this.#world.clock.monotonicMs();
    for (const device of this.devices.values()) {
      this.#flush(device, nowMs);
      const { peer } = device;
      if (!peer) {
        if (device.link === 'connecting') this.#connect(device);
      } else if (!this.#reaches(device)) {
        device.brokenAtMs ??= nowMs + this.#world.random.float() * pingTimeoutMs;
        const isClosed = [...peer.host.devices.values()].includes(peer) && !this.#isCut(peer.host);
        if (isClosed || nowMs > device.brokenAtMs + pingTimeoutMs) this.#losePeer(device, 'connecting');
      } else {
        device.brokenAtMs = undefined;
        this.#thaw(device);
        if (device.link !== 'established' && nowMs >= device.syncEndsAtMs) this.#endSync(device, peer);
        if (device.isVerifying && nowMs >= device.verifyEndsAtMs) this.#endVerification(device, peer);
      }
    }
  }

  #flush(device: Device, nowMs: number): void {
    const { flusher } = device;
    const writes = this.visibleWrites(device);
    if (!device.isMounted || !writes || flusher.rounds === 0 || nowMs < flusher.dueMs) return;
    flusher.rounds -= 1;
    flusher.dueMs = Number.POSITIVE_INFINITY;
    const rest = () => {
      flusher.dueMs = this.#world.clock.monotonicMs() + flusherMs;
    };
    if (!this.write(device, -tickOf({ writes }) - 1, rest)) rest();
  }

  #endVerification(device: Device, peer: Device): void {
    const [own, other] = [device.data.writes, peer.data.writes];
    const isEqual = own.size === other.size && [...own].every((number) => other.has(number));
    Object.assign(device, { isVerifying: false, unsyncedBytes: isEqual ? 0 : 4096 });
    this.#world.note(`${this.name}: ${device.name}: the copies ${isEqual ? 'are equal' : 'differ'}`);
    this.changed(device);
  }

  #endSync(device: Device, peer: Device): void {
    if (device.link === 'source' && peer.link === 'target') return;
    if (device.link === 'target') {
      const { generation, history, base } = peer.data;
      const known = new Set([...history, ...(base === undefined ? [] : [base])]);
      Object.assign(device.data, {
        writes: resynchronized(peer.data, device.data),
        marked: new Set(),
        generation,
        history: known,
        base: undefined,
        isConsistent: true,
        wasPrimary: false,
      });
    } else {
      if (device.data.base !== undefined) device.data.history.add(device.data.base);
      Object.assign(device.data, { base: undefined, wasPrimary: device.isPrimary, marked: new Set() });
    }
    Object.assign(device, { link: 'established', disk: 'up-to-date', peerDisk: 'up-to-date' });
    this.#world.note(`${this.name}: ${device.name}: the resynchronization has ended`);
    this.changed(device);
  }

  #connect(device: Device): void {
    const { hosts, clock, random } = this.#world;
    const matches = (one: Device) =>
      one.link === 'connecting' &&
      one.key === device.config?.peerKey &&
      one.config?.peerKey === device.key &&
      one.config.secret === device.config.secret;
    const peer = hosts
      .filter((host) => host !== this && !this.#isCut(host))
      .flatMap((host) => [...host.devices.values()])
      .find(matches);
    if (!peer) return;
    const ends = [
      [device, peer],
      [peer, device],
    ] as const;
    const source = sourceOf(device, peer);
    const isRefused =
      !source || ends.some(([one, other]) => one.isPrimary && (other.isPrimary || other === source));
    const endsAtMs = clock.monotonicMs() + random.float() ** 2 * 3_000;
    for (const [one, other] of ends) {
      if (isRefused) one.link = 'off';
      else if (source === 'equal')
        Object.assign(one, {
          link: 'established',
          disk: one.disk === 'consistent' ? 'up-to-date' : one.disk,
        });
      else if (source === one)
        Object.assign(one, { link: 'source', disk: 'up-to-date', syncEndsAtMs: endsAtMs + 400 });
      else Object.assign(one, { link: 'target', disk: 'inconsistent', syncEndsAtMs: endsAtMs });
      if (one.link === 'target') one.data.isConsistent = false;
      // Every resynchronization gives its source a bitmap UUID.
      if (one.link === 'source') one.data.base ??= ++generations;
      if (!isRefused)
        Object.assign(one, {
          peer: other,
          config: { ...one.config, discards: false },
          bytes: Math.max(one.bytes, other.bytes),
        });
    }
    for (const [one, other] of ends) {
      if (!isRefused) one.peerDisk = other.disk;
      one.host.changed(one);
    }
    this.#world.note(
      `${this.name} and ${peer.host.name}: ${device.name}: ${isRefused ? 'refused' : `connected, ${device.link}`}`,
    );
  }
}
