/** Describes the node to the managers. In: the agent's options, the engine's answers and events. Out: the description. */
import {
  bootIdLabel,
  daemonPortsLabel,
  daemonVersionLabel,
  dataPathLabel,
  dataPlaneCauseLabel,
  dataPlaneLabel,
  dataPlaneLimitsLabel,
  dataPlaneMissingLabel,
  encryptionCauseLabel,
  encryptionLabel,
  encryptionMissingLabel,
  engineDiskFullLabel,
  engineDiskLabel,
  engineIdLabel,
  engineStoppedLabel,
  engineUnavailableLabel,
  engineUnsupportedLabel,
} from '../proto/objects/node-labels.ts';
import type { GenericResource } from '../proto/objects/objects.ts';
import { agentCapabilities, capabilitiesLabel, drbdCapability } from '../proto/options/agent-capabilities.ts';
import { wireGenericResource, wireTlsInfo } from '../proto/rpc/wire-values.ts';
import { messageOf } from '../proto/runtime/errors.ts';
import { type Timer, within } from '../proto/runtime/runtime.ts';
import { packageVersion } from '../proto/runtime/version.ts';
import { kernelFaultLabel, kernelFaultLabelValue } from '../proto/volumes/drbd-kernel.ts';
import type { AgentOptions } from './agent-options.ts';
import type { NodeForTasks } from './engine/container-spec.ts';
import { describeFullDisk, lacksRoom } from './engine/disk-fullness.ts';
import { readDiskUse } from './engine/disk-use.ts';
import type { EngineDescription, EngineEvent } from './engine/engine.ts';
import type { WireDescription } from './message-conversion.ts';
import type { StatusReporter } from './status-reporter.ts';

const describeEveryMs = 30_000;
const measureEveryMs = 5_000;
const describeTimeoutMs = 3_000;
/** Shorter engine outages are not reported to the managers. An engine restart takes about a second. */
const reportUnavailableMs = 3_000;

export class NodeDescriber {
  readonly #options: AgentOptions;
  readonly #reporter: StatusReporter;
  #engine: EngineDescription | undefined;
  #fullDisk: string | undefined;
  #lacksRoom = false;
  #unavailableBecause: string | undefined;
  #hasStoppedTasks = false;
  #sentDescription = '';
  /** Whether the disks are being watched. Undefined until watching starts, and false once it has stopped. */
  #watchesDisks: boolean | undefined;
  #refreshTimer: Timer | undefined;
  #diskTimer: Timer | undefined;
  #unavailableTimer: Timer | undefined;
  #onChange: (() => void) | undefined;

  constructor(options: AgentOptions, reporter: StatusReporter) {
    this.#options = options;
    this.#reporter = reporter;
  }

  /** The engine's last description; undefined when it never answered. */
  get engine(): EngineDescription | undefined {
    return this.#engine;
  }

  get isEngineAvailable(): boolean {
    return this.#unavailableBecause === undefined && this.#unavailableTimer === undefined;
  }

  /**
   * Waits for the container listing, and reports the engine as unavailable on a timeout. Without the listing, the managers must not assume that this
   * node's tasks still run, because other tasks may depend on these tasks.
   */
  async awaitListing(listed: Promise<unknown>): Promise<void> {
    if (this.#unavailableBecause !== undefined) return;
    const isListed = listed.then(() => true);
    if (!(await within(this.#options.clock, describeTimeoutMs, isListed)))
      this.#unavailableBecause = 'it has not reported the state of its containers yet';
  }

  #hostname(): string {
    const { hostname } = this.#options;
    return typeof hostname === 'string' ? hostname : hostname();
  }

  forTasks(id: string): NodeForTasks {
    return {
      id,
      hostname: this.#hostname(),
      architecture: this.#engine?.platform.Architecture ?? '',
      os: this.#engine?.platform.OS ?? '',
      hasProxy: this.#options.proxy !== undefined,
    };
  }

  /** Describes the node. Until the engine has answered once, the node reports no resources, so that it gets no tasks. */
  describe(): WireDescription {
    const engine = this.#engine;
    const tlsInfo = this.#options.identity.tlsInfo();
    const generic = genericOf(this.#options.genericResources ?? [], engine);
    const description: WireDescription = {
      hostname: this.#hostname(),
      platform: { architecture: engine?.platform.Architecture ?? '', os: engine?.platform.OS ?? '' },
      resources: {
        nano_cpus: String(engine?.nanoCpus ?? 0),
        memory_bytes: String(engine?.memoryBytes ?? 0),
        generic: generic.map(wireGenericResource),
      },
      engine: {
        engine_version: engine?.engineVersion ?? '',
        labels: this.#labels(),
        plugins: (engine?.plugins ?? []).map(({ type, name }) => ({ type, name })),
      },
      ...(tlsInfo && { tls_info: wireTlsInfo(tlsInfo) }),
    };
    this.#sentDescription = JSON.stringify(description);
    return description;
  }

  #labels(): Record<string, string> {
    const { dataPathAddress, dataPlane, dataPlaneMissing, networkCauses, proxy, mirrors } = this.#options;
    const hasDrbdTools = mirrors?.devices.hasTools();
    const kernelFault = hasDrbdTools ? mirrors?.devices.kernelFault() : undefined;
    const own = {
      // Set this label even before the engine has answered, because managers also use it to recognize Shoal agents.
      [engineIdLabel]: this.#engine?.engineId ?? '',
      [capabilitiesLabel]: [
        ...agentCapabilities,
        ...(hasDrbdTools && !kernelFault ? [drbdCapability] : []),
      ].join(','),
      [kernelFaultLabel]: kernelFault && kernelFaultLabelValue(kernelFault),
      [daemonVersionLabel]: packageVersion(),
      [daemonPortsLabel]: this.#options.daemonPorts?.join(',') || undefined,
      [bootIdLabel]: this.#options.rebootableHost?.bootId,
      [engineUnavailableLabel]: this.#unavailableBecause,
      [engineStoppedLabel]: this.#unavailableBecause && this.#hasStoppedTasks ? 'true' : undefined,
      [engineUnsupportedLabel]: this.#engine?.unsupported,
      [engineDiskLabel]: this.#fullDisk,
      [engineDiskFullLabel]: this.#lacksRoom ? 'true' : undefined,
      [dataPlaneLabel]: proxy ? 'proxy' : dataPlane && 'vxlan',
      [encryptionLabel]: dataPlane?.encryption?.kind,
      [encryptionMissingLabel]: dataPlane?.encryptionMissing,
      [dataPlaneLimitsLabel]: dataPlane?.limits ?? proxy?.limits,
      [dataPlaneMissingLabel]: dataPlaneMissing,
      [dataPlaneCauseLabel]: networkCauses?.dataPlane,
      [encryptionCauseLabel]: networkCauses?.encryption,
      [dataPathLabel]: dataPathAddress,
    };
    const labels = { ...this.#engine?.labels };
    for (const [name, value] of Object.entries(own)) if (value !== undefined) labels[name] = value;
    return labels;
  }

  onEngineEvent(event: EngineEvent, hasStoppedTasks: boolean): void {
    if (event.kind === 'engine-back') {
      this.#hasStoppedTasks = false;
      this.#unavailableTimer?.cancel();
      this.#unavailableTimer = undefined;
      // Wait until the task statuses are acknowledged, because managers trust the statuses as soon as the engine is reported as available.
      const acknowledged = within(this.#options.clock, describeTimeoutMs, this.#reporter.acknowledged());
      void Promise.all([this.describeEngine(), acknowledged]).then(() => this.#sendChanges());
    } else if (event.kind === 'engine-lost') {
      this.#hasStoppedTasks = hasStoppedTasks;
      this.#unavailableTimer ??= this.#options.clock.after(reportUnavailableMs, () => {
        this.#unavailableTimer = undefined;
        this.#unavailableBecause = event.reason;
        this.#sendChanges();
      });
    }
  }

  #sendChanges(): void {
    const before = this.#sentDescription;
    this.describe();
    if (this.#sentDescription !== before) this.#onChange?.();
  }

  async describeEngine(): Promise<void> {
    const { engine, clock, log } = this.#options;
    try {
      const description = await within(clock, describeTimeoutMs, engine.describe());
      if (description === undefined) throw new Error('the engine does not answer');
      const { unsupported } = description;
      if (unsupported && unsupported !== this.#engine?.unsupported)
        log.warn(
          { engine: unsupported },
          'this container engine is not supported: install the package docker-ce or docker.io',
        );
      this.#engine = description;
      this.#unavailableBecause = undefined;
      // The disks are measured first, so that the first description doesn't hide a full disk.
      if (description.directories && this.#watchesDisks === undefined)
        await within(clock, describeTimeoutMs, this.#watchDisks());
    } catch (error) {
      this.#unavailableBecause ??= this.#engine === undefined ? messageOf(error) : undefined;
      log.warn({ reason: messageOf(error) }, 'cannot get the container engine’s details');
    }
  }

  /** Measures the disks without querying the engine, which may hang on a full disk. */
  async #watchDisks(): Promise<void> {
    this.#watchesDisks = true;
    const { root, images } = this.#engine?.directories ?? {};
    const readings = await Promise.all([...new Set([root, images])].map((path) => readDiskUse(path)));
    if (!this.#watchesDisks) return;
    const disks = readings.filter((disk) => disk !== undefined);
    const before = this.#fullDisk;
    this.#fullDisk = describeFullDisk(disks, before);
    const lackedRoom = this.#lacksRoom;
    this.#lacksRoom = lacksRoom(disks, lackedRoom);
    if (this.#fullDisk !== before || this.#lacksRoom !== lackedRoom) this.#sendChanges();
    this.#diskTimer = this.#options.clock.after(measureEveryMs, () => void this.#watchDisks());
  }

  /** Queries the engine every 30 s. Calls `onChange` when the node's description has changed since it was last returned. */
  watch(onChange: () => void): void {
    this.#onChange = onChange;
    this.#refreshTimer = this.#options.clock.after(describeEveryMs, async () => {
      await this.describeEngine();
      if (this.#onChange === undefined) return;
      this.#sendChanges();
      this.watch(onChange);
    });
  }

  stop(): void {
    this.#onChange = undefined;
    this.#watchesDisks = false;
    this.#refreshTimer?.cancel();
    this.#diskTimer?.cancel();
    this.#unavailableTimer?.cancel();
  }
}

/**
 * Returns the generic resources. For each kind, the daemon's flags override the engine's configuration. Only a node that declares no resources offers
 * the NVIDIA GPUs that its engine has found, because a declared resource of any name may stand for the same GPUs.
 */
function genericOf(
  own: readonly GenericResource[],
  { genericResources = [], plugins = [] }: Partial<EngineDescription> = {},
): readonly GenericResource[] {
  const kindOf = (one: GenericResource) => one.NamedResourceSpec?.Kind ?? one.DiscreteResourceSpec?.Kind;
  const configured = new Set(own.map(kindOf));
  const declared = [...own, ...genericResources.filter((one) => !configured.has(kindOf(one)))];
  if (declared.length > 0) return declared;
  const indexes = plugins.flatMap(({ name }) => /^nvidia\.com\/gpu=(\d+)$/.exec(name)?.[1] ?? []);
  return indexes.map((Value) => ({ NamedResourceSpec: { Kind: 'gpu', Value } }));
}
