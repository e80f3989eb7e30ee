/** Tests which overlay network features the kernel supports. The test runs once, when the daemon starts. */

import { isAbsolute, join } from 'node:path';
import type { AgentOptions } from '../../agent/agent.ts';
import { type NetworkLack, probeDataPlane } from '../../agent/network/capability-probe.ts';
import { Kernel } from '../../agent/network/kernel/kernel.ts';
import { probeEncryption } from '../../agent/network/overlay/wireguard-keys.ts';
import type { HaproxyOptions } from '../../agent/routes/host-checks.ts';
import { httpPort, httpsPort } from '../../proto/routes/settings.ts';
import type { Log } from '../../proto/runtime/runtime.ts';
import { parseDuration } from '../flags/value-parsers.ts';
import { UsageError } from '../usage-error.ts';
import { namesProgram } from './background-programs.ts';
import type { Flags } from './daemon-flags.ts';

const nanosecondsPerMs = 1e6;
const minRotationMs = 1000;

/** The agent's options for the networks of this host. */
export type HostNetwork = Pick<AgentOptions, 'dataPlaneMissing' | 'proxy' | 'networkCauses'> & {
  readonly dataPlane?: Omit<NonNullable<AgentOptions['dataPlane']>, 'local'>;
};

const proxyLimits =
  "ports published in ingress mode are served by a TCP proxy in shoald: UDP is not supported, tasks see a node's address instead of the client's, connections close when shoald exits, and networks do not reach other hosts";

/** Tests the kernel, and logs the reason for each missing feature. */
export async function probeHostNetwork(
  flags: Flags,
  log: Log,
  writeRequests: HaproxyOptions['writeRequests'],
): Promise<HostNetwork> {
  if (flags.engine === 'simulated') return {};
  if (flags.dataPlane === 'off' || flags.dataPlane === 'proxy') {
    const reason = `shoald runs with --data-plane ${flags.dataPlane}`;
    return withoutDataPlane({ cause: 'configured', reason }, flags.dataPlane === 'proxy');
  }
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
    log.warn({ reason: probe.reason }, 'this node has no overlay networks');
    // If another daemon owns the data plane, it also owns the published ports, so no proxy is started.
    return withoutDataPlane(probe, probe.cause !== 'other-daemon');
  }
  const { rules } = probe;
  const limits = probe.limits.map(({ reason }) => reason).join('; ') || undefined;
  if (limits !== undefined) log.warn({ reason: limits }, 'this node’s overlay networks have limits');
  const encryption = await probeEncryption(kernel);
  const cause = probe.limits[0]?.cause;
  const addresses = ['0.0.0.0', '::'];
  const haproxy = { programs: pathsOf('haproxy'), httpPort, httpsPort, addresses, writeRequests };
  const keepalived = { programs: pathsOf('keepalived'), isInContainer: process.env.container === 'docker' };
  const plane = { kernel, limits, rules, namesProgram, haproxy, keepalived };
  if ('kind' in encryption) {
    const dataPlane = { ...plane, encryption: { kind: encryption.kind, rotateEveryMs } };
    return { dataPlane, networkCauses: { dataPlane: cause } };
  }
  log.info({ reason: encryption.reason }, 'this node cannot use encrypted networks');
  const dataPlane = { ...plane, encryption: undefined, encryptionMissing: encryption.reason };
  return { dataPlane, networkCauses: { dataPlane: cause, encryption: encryption.cause } };
}

function pathsOf(program: string): string[] {
  const folders = [...(process.env.PATH ?? '').split(':').filter(isAbsolute), '/usr/sbin'];
  return folders.map((folder) => join(folder, program));
}

/** `hasProxy` says whether a proxy serves the published ports. */
function withoutDataPlane({ cause, reason }: NetworkLack, hasProxy: boolean): HostNetwork {
  const proxy = hasProxy ? { proxy: { limits: proxyLimits } } : {};
  return { dataPlaneMissing: reason, networkCauses: { dataPlane: cause }, ...proxy };
}

/**
 * Returns the agent's network options. `dataPathAddress` is the source of vxlan packets. If it is undefined, the host chooses the
 * source.
 */
export function agentNetwork(network: HostNetwork | undefined, dataPathAddress: string | undefined) {
  const { dataPlane, ...rest } = network ?? {};
  return dataPlane ? { ...rest, dataPlane: { ...dataPlane, local: dataPathAddress ?? '' } } : rest;
}
