/**
 * Reads what the simulated engine needs from a request for a container. Its image or labels define its behaviour:
 *
 *     image `missing:…`              can't be pulled and is not present
 *     image `refused:…`              create is rejected
 *     image `broken:…`               start is rejected
 *     image `stateful:…`             declares the volume /data, and is present only after a pull
 *     image `fail:exit-<n>`          runs, then exits with <n>
 *     image `job:exit-<n>`           the same, for containers that are meant to end
 *     command `echo WORDS`           writes the words to the log; a health check of that form prints them when it fails
 *     label `shoal.simulated.exit-after-ms`, `.exit-code`   ends by itself
 *     label `shoal.simulated.health` healthy (as is every container with a health check), unhealthy or starting
 *     label `shoal.simulated.health-after-ms`               when it gets that health
 *     label `shoal.simulated.stop-ms`                       how long it takes to stop; after the grace it is killed
 */

import type { Labels } from '../../../proto/objects/objects.ts';
import { isLocalDriver, isLocalVolume } from '../../../proto/options/volume-mounts.ts';
import { hashOfOptions } from '../../../proto/volumes/volume-options.ts';
import type { ContainerRequest, ContainerState } from '../engine.ts';
import { type HealthConfig, healthCheckOf } from '../health-check.ts';

/** Networks that every engine has. */
export const builtInNetworks = new Set(['host', 'none', 'bridge', 'default']);

export function networksOf(request: ContainerRequest): string[] {
  const networking = request.config.NetworkingConfig as
    | { EndpointsConfig?: Record<string, unknown> }
    | undefined;
  return Object.keys(networking?.EndpointsConfig ?? {});
}

export function hasHealthCheck(request: ContainerRequest): boolean {
  const check = request.config.Healthcheck as { Test?: string[] } | undefined;
  return check?.Test !== undefined && check.Test.length > 0 && check.Test[0] !== 'NONE';
}

/** Returns the container's health check as an engine reports it. An engine without support for start intervals omits them. */
export function healthCheckIn(
  request: ContainerRequest,
  knowsStartInterval: boolean,
): Pick<ContainerState, 'healthCheck'> {
  const found = healthCheckOf(request.config as HealthConfig);
  return found
    ? { healthCheck: { ...found, hasStartInterval: found.hasStartInterval && knowsStartInterval } }
    : {};
}

const labelPrefix = 'shoal.simulated.';

function numberOf(text: string | undefined): number | undefined {
  const number = text === undefined || text === '' ? Number.NaN : Number(text);
  return Number.isFinite(number) ? number : undefined;
}

/** Returns the program and its arguments. */
export function commandOf({ config }: ContainerRequest): string[] {
  const { Entrypoint, Cmd } = config as { Entrypoint?: string[]; Cmd?: string[] };
  return [...(Entrypoint ?? []), ...(Cmd ?? [])];
}

function echoed([program, ...words]: readonly string[] = []): string | undefined {
  return program === 'echo' ? words.join(' ') : undefined;
}

/** Returns how the simulated container behaves once it has started. */
export function behaviourOf(request: ContainerRequest) {
  const label = (name: string) => request.labels[`${labelPrefix}${name}`];
  const byImage = /^(?:fail|job):exit-(\d+)/.exec(request.image);
  return {
    exitAfterMs: numberOf(label('exit-after-ms')) ?? (byImage ? 1 : undefined),
    exitCode: numberOf(label('exit-code')) ?? Number(byImage?.[1] ?? 0),
    health: label('health') ?? (hasHealthCheck(request) ? 'healthy' : undefined),
    healthAfterMs: numberOf(label('health-after-ms')) ?? 10,
    stopMs: numberOf(label('stop-ms')),
    logLine: echoed(commandOf(request)),
    checkOutput:
      echoed(healthCheckOf(request.config as HealthConfig)?.command) ?? 'the simulated health check failed',
  };
}

/** The ports that a container publishes. */
export function assignPorts(request: ContainerRequest, nextFreePort: () => number): ContainerState['ports'] {
  const host = request.config.HostConfig as
    | { PortBindings?: Record<string, { HostPort?: string }[]> }
    | undefined;
  return Object.entries(host?.PortBindings ?? {}).flatMap(([key, bindings]) => {
    const [targetPort, protocol] = key.split('/');
    return bindings.map(({ HostPort }) => ({
      protocol: protocol ?? 'tcp',
      targetPort: Number(targetPort),
      publishedPort: numberOf(HostPort) || nextFreePort(),
    }));
  });
}

interface RequestedMount {
  Type: string;
  Source?: string;
  ReadOnly?: boolean;
  VolumeOptions?: { Labels?: Labels; DriverConfig?: { Name?: string; Options?: Labels } };
}

export function namedVolumesOf(request: ContainerRequest) {
  const host = request.config.HostConfig as { Mounts?: RequestedMount[] } | undefined;
  return (host?.Mounts ?? []).flatMap(({ Type, Source, ReadOnly, VolumeOptions }) => {
    if (Type !== 'volume' || !Source) return [];
    const { Name, Options = {} } = VolumeOptions?.DriverConfig ?? {};
    const isExternal = !isLocalVolume(Name, Options);
    const optionsHash = isLocalDriver(Name) ? hashOfOptions(Name, Options) : undefined;
    const labels = VolumeOptions?.Labels ?? {};
    return [{ name: Source, labels, isExternal, ...(optionsHash && { optionsHash }), isWritable: !ReadOnly }];
  });
}
