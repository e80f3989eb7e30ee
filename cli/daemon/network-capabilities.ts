/** Which networks between hosts this host's kernel supports: tested once, when the daemon starts. */
import type { AgentOptions } from '../../agent/agent.ts';
import { type KernelRules, probeDataPlane } from '../../agent/network/capability-probe.ts';
import { Kernel } from '../../agent/network/kernel/kernel.ts';
import { type EncryptionKind, probeEncryption } from '../../agent/network/overlay/wireguard-keys.ts';
import type { Log } from '../../proto/runtime/runtime.ts';
import { parseDuration } from '../flags/value-parsers.ts';
import { UsageError } from '../usage-error.ts';
import { namesProgram } from './background-programs.ts';
import type { Flags } from './daemon-flags.ts';

const nanosecondsPerMs = 1e6;
const minRotationMs = 1000;

export type HostNetwork =
  | {
      readonly kind: 'possible';
      readonly kernel: Kernel;
      readonly encryption: { readonly kind: EncryptionKind; readonly rotateEveryMs: number } | undefined;
      /** Why it can't encrypt; undefined where it can. */
      readonly encryptionMissing?: string;
      readonly limits: string | undefined;
      readonly rules: KernelRules;
    }
  /** No networks between hosts; a proxy answers published ports. */
  | { readonly kind: 'proxy'; readonly reason: string }
  /** reason: undefined with a simulated engine. */
  | { readonly kind: 'none'; readonly reason: string | undefined };

const proxyLimits =
  "ports published in ingress mode are served by a TCP proxy in shoald: UDP is not supported, tasks see a node's address instead of the client's, connections close when shoald exits, and networks do not reach other hosts";

/** Tests the kernel. Logs the reason for what it lacks. */
export async function probeHostNetwork(flags: Flags, log: Log): Promise<HostNetwork> {
  if (flags.engine === 'simulated') return { kind: 'none', reason: undefined };
  if (flags.dataPlane === 'off') return { kind: 'none', reason: 'shoald runs with --data-plane off' };
  if (flags.dataPlane === 'proxy') return { kind: 'proxy', reason: 'shoald runs with --data-plane proxy' };
  const rotateEveryMs =
    parseDuration(flags.dataPathKeyRotation, '--data-path-key-rotation') / nanosecondsPerMs;
  if (rotateEveryMs < minRotationMs) {
    throw new UsageError(
      `--data-path-key-rotation: ${flags.dataPathKeyRotation} is too short; write at least 1s`,
    );
  }
  const kernel = new Kernel();
  const probe = await probeDataPlane(kernel);
  if (probe.kind === 'impossible') {
    log.warn({ reason: probe.reason }, 'this node has no networks between hosts');
    return { kind: probe.isTaken ? 'none' : 'proxy', reason: probe.reason };
  }
  const { limits, rules } = probe;
  if (limits !== undefined) log.warn({ reason: limits }, 'this node’s networks between hosts have limits');
  const encryption = await probeEncryption(kernel);
  if ('kind' in encryption) {
    return { kind: 'possible', kernel, limits, rules, encryption: { kind: encryption.kind, rotateEveryMs } };
  }
  log.info({ reason: encryption.reason }, 'this node cannot use encrypted networks');
  const encryptionMissing = encryption.reason;
  return { kind: 'possible', kernel, limits, rules, encryption: undefined, encryptionMissing };
}

/** The agent's options for these networks. `dataPathAddress`: source of vxlan packets; undefined: the host chooses. */
export function agentNetwork(
  network: HostNetwork | undefined,
  dataPathAddress: string | undefined,
): Pick<AgentOptions, 'dataPlane' | 'dataPlaneMissing' | 'proxy'> {
  if (network === undefined) return {};
  if (network.kind === 'none') return { dataPlaneMissing: network.reason };
  if (network.kind === 'proxy') return { dataPlaneMissing: network.reason, proxy: { limits: proxyLimits } };
  const { kernel, encryption, encryptionMissing, limits, rules } = network;
  const local = dataPathAddress ?? '';
  return { dataPlane: { kernel, local, encryption, encryptionMissing, limits, rules, namesProgram } };
}
