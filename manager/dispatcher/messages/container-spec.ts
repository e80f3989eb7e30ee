/** Converts a service's container spec to the worker protocol's message, field by field. Pure. */
import type {
  ContainerSpec__Output as WireContainerSpec,
  _docker_swarmkit_v1_ContainerSpec_Isolation__Output as WireIsolation,
} from '../../../proto/generated/docker/swarmkit/v1/ContainerSpec.ts';
import type { Driver__Output as WireDriver } from '../../../proto/generated/docker/swarmkit/v1/Driver.ts';
import type { FileTarget__Output as WireFileTarget } from '../../../proto/generated/docker/swarmkit/v1/FileTarget.ts';
import type { HealthConfig__Output as WireHealthConfig } from '../../../proto/generated/docker/swarmkit/v1/HealthConfig.ts';
import type {
  _docker_swarmkit_v1_Mount_Consistency__Output as WireConsistency,
  Mount__Output as WireMount,
  _docker_swarmkit_v1_Mount_Type__Output as WireMountType,
  _docker_swarmkit_v1_Mount_BindOptions_Propagation__Output as WirePropagation,
} from '../../../proto/generated/docker/swarmkit/v1/Mount.ts';
import type { Privileges__Output as WirePrivileges } from '../../../proto/generated/docker/swarmkit/v1/Privileges.ts';
import type { Task__Output as WireTask } from '../../../proto/generated/docker/swarmkit/v1/Task.ts';
import type { Duration__Output as WireDuration } from '../../../proto/generated/google/protobuf/Duration.ts';
import { paddedRegistryAuth } from '../../../proto/images/references.ts';
import type {
  ContainerSpec,
  Driver,
  FileTarget,
  HealthConfig,
  Mount,
} from '../../../proto/objects/objects.ts';
import { parseTmpfsOptions } from '../../../proto/options/tmpfs-options.ts';

const nanosPerSecond = 1_000_000_000;

/** Converts nanoseconds to a protobuf duration; undefined stays undefined. */
export function wireDuration(nanoseconds: number | undefined): WireDuration | undefined {
  if (nanoseconds === undefined) return undefined;
  const seconds = Math.trunc(nanoseconds / nanosPerSecond);
  return { seconds: String(seconds), nanos: Math.max(0, nanoseconds - seconds * nanosPerSecond) };
}

/** A 64-bit integer in the form that proto-loader uses with `longs: String`. */
export function wireInteger(value: number | undefined): string | undefined {
  return value === undefined ? undefined : String(value);
}

export function wireDriver(driver: Driver | undefined): WireDriver | undefined {
  return driver && { name: driver.Name, options: { ...driver.Options } };
}

/** Converts a task's container spec. `pidsLimit` is passed separately, because Docker's API has it in the service's resource limits. */
export function wireContainerSpec(spec: ContainerSpec, pidsLimit: number | undefined): WireContainerSpec {
  return {
    image: spec.Image,
    labels: { ...spec.Labels },
    command: [...(spec.Command ?? [])],
    args: [...(spec.Args ?? [])],
    hostname: spec.Hostname,
    env: [...(spec.Env ?? [])],
    dir: spec.Dir,
    user: spec.User,
    groups: [...(spec.Groups ?? [])],
    privileges: wirePrivileges(spec.Privileges),
    ...(spec.PullOptions
      ? { pull_options: { registry_auth: paddedRegistryAuth(spec.PullOptions.RegistryAuth) } }
      : {}),
    init: spec.Init === undefined ? undefined : { value: spec.Init },
    tty: spec.TTY,
    open_stdin: spec.OpenStdin,
    read_only: spec.ReadOnly,
    stop_signal: spec.StopSignal,
    mounts: (spec.Mounts ?? []).map(wireMount),
    stop_grace_period: wireDuration(spec.StopGracePeriod),
    secrets: (spec.Secrets ?? []).map((reference) => ({
      secret_id: reference.SecretID,
      secret_name: reference.SecretName,
      ...(reference.File && { file: wireFileTarget(reference.File), target: 'file' }),
    })),
    configs: (spec.Configs ?? []).map((reference) => ({
      config_id: reference.ConfigID,
      config_name: reference.ConfigName,
      ...(reference.File && { file: wireFileTarget(reference.File), target: 'file' }),
      ...(reference.Runtime && { runtime: {}, target: 'runtime' }),
    })),
    hosts: [...(spec.Hosts ?? [])],
    dns_config: spec.DNSConfig && {
      nameservers: [...(spec.DNSConfig.Nameservers ?? [])],
      search: [...(spec.DNSConfig.Search ?? [])],
      options: [...(spec.DNSConfig.Options ?? [])],
    },
    healthcheck: spec.Healthcheck && wireHealthConfig(spec.Healthcheck),
    isolation: spec.Isolation ? (`ISOLATION_${spec.Isolation.toUpperCase()}` as WireIsolation) : undefined,
    pidsLimit: wireInteger(pidsLimit),
    sysctls: { ...spec.Sysctls },
    capability_add: [...(spec.CapabilityAdd ?? [])],
    capability_drop: [...(spec.CapabilityDrop ?? [])],
    ulimits: (spec.Ulimits ?? []).map((limit) => ({
      name: limit.Name,
      soft: String(limit.Soft),
      hard: String(limit.Hard),
    })),
    oom_score_adj: wireInteger(spec.OomScoreAdj),
  };
}

/** Both sides use Go's os.FileMode for the mode, so it needs no conversion. */
function wireFileTarget(file: FileTarget): WireFileTarget {
  return { name: file.Name, uid: file.UID, gid: file.GID, mode: file.Mode };
}

function wireHealthConfig(health: HealthConfig): WireHealthConfig {
  return {
    test: [...(health.Test ?? [])],
    interval: wireDuration(health.Interval),
    timeout: wireDuration(health.Timeout),
    start_period: wireDuration(health.StartPeriod),
    start_interval: wireDuration(health.StartInterval),
    retries: health.Retries,
  };
}

function wireMount(mount: Mount): WireMount {
  const { BindOptions: bind, VolumeOptions: volume, TmpfsOptions: tmpfs } = mount;
  return {
    type: mount.Type.toUpperCase() as WireMountType,
    source: mount.Source,
    target: mount.Target,
    readonly: mount.ReadOnly,
    consistency: (mount.Consistency ?? 'default').toUpperCase() as WireConsistency,
    bind_options: bind && {
      propagation: (bind.Propagation || 'rprivate').toUpperCase() as WirePropagation,
      nonrecursive: bind.NonRecursive,
      createmountpoint: bind.CreateMountpoint,
      readonlynonrecursive: bind.ReadOnlyNonRecursive,
      readonlyforcerecursive: bind.ReadOnlyForceRecursive,
    },
    volume_options: volume && {
      nocopy: volume.NoCopy,
      labels: { ...volume.Labels },
      // Agents of the previous release drop the options of a driver that has no name.
      driver_config: wireDriver(
        volume.DriverConfig && { ...volume.DriverConfig, Name: volume.DriverConfig.Name || 'local' },
      ),
      subpath: volume.Subpath,
    },
    tmpfs_options: tmpfs && {
      size_bytes: wireInteger(tmpfs.SizeBytes),
      mode: tmpfs.Mode,
      options: (tmpfs.Options ?? []).map((option) => option.join('=')).join(','),
    },
  };
}

/**
 * Converts tmpfs options to JSON, because stock Docker Engines silently drop any other form. Our agents get a comma-separated
 * list.
 */
export function forStockEngine(task: WireTask): WireTask {
  const container = task.spec?.container;
  if (!container?.mounts?.some((mount) => mount.tmpfs_options?.options)) return task;
  const mounts = container.mounts.map((mount) => {
    if (!mount.tmpfs_options?.options) return mount;
    const options = JSON.stringify(parseTmpfsOptions(mount.tmpfs_options.options));
    return { ...mount, tmpfs_options: { ...mount.tmpfs_options, options } };
  });
  return { ...task, spec: { ...task.spec, container: { ...container, mounts } } };
}

/** Docker's Privileges object. The API stores it unchanged. */
interface DockerPrivileges {
  CredentialSpec?: { Config?: string; File?: string; Registry?: string };
  SELinuxContext?: { Disable?: boolean; User?: string; Role?: string; Type?: string; Level?: string };
  /** `Profile` is base64-encoded. */
  Seccomp?: { Mode?: string; Profile?: string };
  AppArmor?: { Mode?: string };
  NoNewPrivileges?: boolean;
}

function wirePrivileges(stored: Record<string, unknown> | undefined): WirePrivileges | undefined {
  if (stored === undefined) return undefined;
  const privileges = stored as DockerPrivileges;
  const { CredentialSpec: credential, SELinuxContext: selinux, Seccomp: seccomp } = privileges;
  return {
    credential_spec: credential && wireCredentialSpec(credential),
    selinux_context: selinux && {
      disable: selinux.Disable,
      user: selinux.User,
      role: selinux.Role,
      type: selinux.Type,
      level: selinux.Level,
    },
    seccomp: seccomp && {
      mode: (seccomp.Mode || 'default').toUpperCase() as 'DEFAULT' | 'UNCONFINED' | 'CUSTOM',
      profile: seccomp.Profile === undefined ? undefined : Buffer.from(seccomp.Profile, 'base64'),
    },
    apparmor: privileges.AppArmor && {
      mode: (privileges.AppArmor.Mode || 'default').toUpperCase() as 'DEFAULT' | 'DISABLED',
    },
    no_new_privileges: privileges.NoNewPrivileges,
  };
}

function wireCredentialSpec(
  credential: NonNullable<DockerPrivileges['CredentialSpec']>,
): WirePrivileges['credential_spec'] {
  if (credential.Config) return { config: credential.Config, source: 'config' };
  if (credential.File) return { file: credential.File, source: 'file' };
  return { registry: credential.Registry ?? '', source: 'registry' };
}
