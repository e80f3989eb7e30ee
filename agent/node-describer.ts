import { wireTlsInfo } from '../proto/rpc/wire-values.ts';
import { messageOf } from '../proto/runtime/errors.ts';
import { type Timer, within } from '../proto/runtime/runtime.ts';
import { packageVersion } from '../proto/runtime/version.ts';
import type { AgentOptions } from './agent-options.ts';
import type { NodeForTasks } from './engine/container-spec.ts';
import { fullnessOf } from './engine/disk-fullness.ts';
import type { EngineDescription, EngineEvent } from './engine/engine.ts';
import { describeNode, type WireDescription } from './message-conversion.ts';
import type { StatusReporter } from './status-reporter.ts';

const describeEveryMs = 30_000;
const describeTimeoutMs = 3_000;
/** An engine that restarts is unavailable for about a second, which is not reported to the managers. */
const reportUnavailableMs = 3_000;

export class NodeDescriber {
  readonly #options: AgentOptions;
  readonly #reporter: StatusReporter;
  #engine: EngineDescription | undefined;
  #fullDisk: string | undefined;
  #unavailableBecause: string | undefined;
  #sentDescription = '';
  #refreshTimer: Timer | undefined;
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

  /** Until the containers are listed, the managers must not assume that tasks still run: others may depend on them. */
  async awaitListing(listed: Promise<unknown>): Promise<void> {
    if (this.#unavailableBecause !== undefined) return;
    const isListed = await within(
      this.#options.clock,
      describeTimeoutMs,
      listed.then(() => true),
    );
    if (!isListed) this.#unavailableBecause = 'it has not reported the state of its containers yet';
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

  describe(): WireDescription {
    const { identity, genericResources, dataPathAddress, dataPlane, dataPlaneMissing, proxy } = this.#options;
    const description = describeNode({
      hostname: this.#hostname(),
      version: packageVersion(),
      dataPathAddress,
      dataPlane: proxy ? 'proxy' : dataPlane && 'vxlan',
      dataPlaneMissing,
      encryption: dataPlane?.encryption?.kind,
      encryptionMissing: dataPlane?.encryptionMissing,
      dataPlaneLimits: dataPlane?.limits ?? proxy?.limits,
      engine: this.#engine,
      unavailableBecause: this.#unavailableBecause,
      fullDisk: this.#fullDisk,
      genericResources: genericResources ?? [],
    });
    const tlsInfo = identity.tlsInfo();
    const whole: WireDescription = {
      ...description,
      ...(tlsInfo && { tls_info: wireTlsInfo(tlsInfo) }),
    };
    this.#sentDescription = JSON.stringify(whole);
    return whole;
  }

  onEngineEvent(event: EngineEvent): void {
    if (event.kind === 'engine-back') {
      this.#unavailableTimer?.cancel();
      this.#unavailableTimer = undefined;
      // Once the engine is reported as available the managers trust the tasks' statuses, so these must be
      // acknowledged first.
      const acknowledged = within(this.#options.clock, describeTimeoutMs, this.#reporter.acknowledged());
      void Promise.all([this.describeEngine(), acknowledged]).then(() => this.#sendChanges());
    } else if (event.kind === 'engine-lost') {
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
    try {
      const description = await within(
        this.#options.clock,
        describeTimeoutMs,
        this.#options.engine.describe(),
      );
      if (description === undefined) throw new Error('the engine does not answer');
      this.#engine = description;
      this.#fullDisk = fullnessOf(description.disk, this.#fullDisk);
      this.#unavailableBecause = undefined;
    } catch (error) {
      this.#unavailableBecause ??= this.#engine === undefined ? messageOf(error) : undefined;
      this.#options.log.warn(
        { reason: messageOf(error) },
        'could not read the container engine’s system information',
      );
    }
  }

  /** Asks the engine again every 30 s. Calls `onChange` when the description differs from the last one returned. */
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
    this.#refreshTimer?.cancel();
    this.#unavailableTimer?.cancel();
  }
}
