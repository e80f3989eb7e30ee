/** Finds what keeps hosts from being set up or upgraded, and what must be installed on them. Pure. */

import { nodeName } from '../../proto/objects/node.ts';
import { wireguardPorts } from '../../proto/options/ports.ts';
import { formatDurationMs } from '../../proto/syntax/duration.ts';
import { binarySize } from '../../proto/syntax/quantity.ts';
import { shoalLine } from '../../proto/syntax/recommended-commands.ts';
import { compareVersions } from '../../proto/syntax/release.ts';
import {
  clusterPort,
  defaultDataPathPort,
  type Facts,
  type HostFacts,
  isMember,
  nodeOf,
  unnamedNodes,
} from './facts.ts';
import { missingKernelPackages } from './kernel-packages.ts';

/** The release to install. */
export interface Release {
  readonly version: string;
  /** The architectures for which a package was given or can be made. */
  readonly architectures: readonly string[];
}

export interface Installation {
  readonly packages: readonly string[];
  /** Packages that are installed only if the host's sources have them. */
  readonly extras: readonly string[];
  /** Whether the uploaded package is installed. */
  readonly hasShoal: boolean;
}

const oldestReleases: Readonly<Record<string, string>> = { debian: '12', ubuntu: '22.04' };
const maxClockDifferenceMs = 30_000;
const silentDaemon = 'shoald does not answer: see "systemctl status shoald"';
const mebibyte = 1024 * 1024;
/** The meta package for Ubuntu's virtual kernels depends on the firmware of all devices, and on the newest kernel. */
const kernelPackagesBytes = 1500 * mebibyte;

/** Only replicated volumes need such a package, so a host whose sources lack it is set up without it. */
export function isOptional(name: string): boolean {
  return name === 'drbd-utils' || name.startsWith('linux-');
}

/** A cluster works without the kernel's packages, so they must not take the room that the rest needs. */
export function hasRoomForKernel(host: HostFacts): boolean {
  return host.freeBytes >= neededBytesOf(host) + kernelPackagesBytes;
}

function neededBytesOf({ dockerVersion }: HostFacts): number {
  return (dockerVersion ? 500 : 1500) * mebibyte;
}

/** Returns undefined if nothing is missing. */
export function installationOf(
  host: HostFacts,
  { version }: Release,
  replaces: boolean,
  kernelPackages: readonly string[] = [],
): Installation | undefined {
  const lacks = (thing: string) => !host.has.includes(thing);
  const packages = [
    ...(host.dockerVersion ? [] : ['docker.io']),
    ...['haproxy', 'keepalived', 'rsync', 'restic'].filter(lacks),
    ...(lacks('drbdadm') ? ['drbd-utils'] : []),
    ...(lacks('mkfs.ext4') ? ['e2fsprogs'] : []),
    ...(lacks('wg') ? ['wireguard-tools'] : []),
    ...(lacks('kernel-wireguard') && lacks('wireguard-go') ? ['wireguard-go'] : []),
    ...kernelPackages,
  ];
  const hasShoal = !host.shoal?.isComplete || (replaces && host.shoal.version !== version);
  if (packages.length === 0 && !hasShoal && (isMember(host) || lacks('unfinished-dpkg'))) return undefined;
  return { packages, extras: host.dockerVersion ? [] : dockerExtras(host), hasShoal };
}

/** docker.io only recommends these. Without AppArmor's tools, containers don't start on a kernel that has AppArmor. */
function dockerExtras({ system, release }: HostFacts): string[] {
  const basics = ['ca-certificates', 'apparmor'];
  if (system === 'ubuntu') return [...basics, 'docker-compose-v2', 'docker-buildx'];
  // The docker-compose of Debian 12 is too old for `shoal compose`.
  return release === '12' ? basics : [...basics, 'docker-cli', 'docker-compose', 'docker-buildx'];
}

export function installationText({ packages, hasShoal }: Installation, { version }: Release): string {
  return [...packages, ...(hasShoal ? [`Shoal ${version}`] : [])].join(', ') || 'the unfinished packages';
}

/** Says what is wrong with a host on which `installation` has ended without an error. */
export function installationFault(
  host: HostFacts,
  installation: Installation,
  release: Release,
): string | undefined {
  const { packages = [], hasShoal = false } = installationOf(host, release, installation.hasShoal) ?? {};
  const missing = {
    packages: packages.filter((name) => !isOptional(name)),
    extras: [],
    hasShoal,
  };
  if (missing.packages.length > 0 || hasShoal)
    return `apt-get reported no error, but the host still lacks ${installationText(missing, release)}: see /var/log/shoal-setup.log there`;
  return engineFaults(host).find(Boolean) || (host.swarm ? undefined : silentDaemon);
}

/** Returns a note if the host's sources lacked optional packages of `installation`, which has ended. */
export function skippedNote(
  host: HostFacts,
  installation: Installation,
  release: Release,
): string | undefined {
  const missing = installationOf(host, release, false, missingKernelPackages(host))?.packages ?? [];
  const skipped = installation.packages.filter((name) => missing.includes(name));
  if (skipped.length === 0) return undefined;
  // Ubuntu withdraws the packages of some old kernels.
  const remedy = skipped.includes(`linux-modules-extra-${host.kernel}`)
    ? 'upgrade its kernel, reboot it'
    : 'add a source that has them';
  return `${host.name}: its package sources lack ${skipped.join(', ')}. If you need replicated volumes, ${remedy}, and run setup again`;
}

/** Returns one line for each fault, which begins with the host's name. */
export function hostFaults(facts: Facts, release: Release, isUpgrade: boolean): string[] {
  return facts.hosts.flatMap((host) => {
    const installation = installationOf(host, release, isUpgrade || !isMember(host));
    return about(host.name, [
      ...systemFaults(host, release, installation),
      ...engineFaults(host),
      ...shoalFaults(host, facts, isUpgrade),
      ...clashes(host, facts),
    ]);
  });
}

type Faults = (string | false | undefined)[];

/** Puts `subject` before each of the lines that apply. */
export function about(subject: string, lines: Faults): string[] {
  return lines.flatMap((line) => (line ? `${subject}: ${line}` : []));
}

function systemFaults(host: HostFacts, release: Release, installation: Installation | undefined): Faults {
  const { system, architecture, freeBytes } = host;
  const oldest = oldestReleases[system];
  // Debian's testing has no release number.
  if (!oldest || (host.release !== '' && compareVersions(host.release, oldest) < 0))
    return [
      `it runs ${`${system} ${host.release}`.trim() || 'an unknown system'}, and setup needs Debian 12, Ubuntu 22.04 or newer. For other systems, see docs/setup.md#other-distributions`,
    ];
  const neededBytes = neededBytesOf(host);
  return [
    !host.has.includes('systemd') && 'it does not run systemd, which the package needs (docs/setup.md)',
    !host.has.includes('perl') && 'its essential package perl-base is missing: install it',
    installation?.hasShoal &&
      !release.architectures.includes(architecture) &&
      (['amd64', 'arm64'].includes(architecture)
        ? `no package is for its architecture: add --package with a file for ${architecture}`
        : `its system is built for ${architecture}: install a 64-bit system (amd64 or arm64)`),
    installation &&
      freeBytes < neededBytes &&
      `/var has ${binarySize(freeBytes)} free, and the installation needs ${binarySize(neededBytes)}`,
  ];
}

function engineFaults(host: HostFacts): Faults {
  const { has, dockerVersion } = host;
  if (has.includes('snap-docker'))
    return [
      'Docker from snap is not supported: run "snap remove docker", which deletes its containers and volumes',
    ];
  if (!dockerVersion)
    return [
      has.includes('podman') &&
        has.includes('docker-socket') &&
        'Podman has taken Docker’s socket, and is not supported: remove the package podman-docker',
    ];
  return [
    compareVersions(dockerVersion, '20.10') < 0 &&
      `Docker ${dockerVersion} is too old: install 20.10 or newer`,
    !has.includes('docker-socket') &&
      'Docker is installed, but not running: run "systemctl enable --now docker"',
  ];
}

function shoalFaults(host: HostFacts, { cluster }: Facts, isUpgrade: boolean): Faults {
  const { shoal, swarm } = host;
  if (!shoal && host.has.includes('shoald'))
    return ['its Shoal is not from the Debian package, so setup can’t manage it (docs/upgrade.md)'];
  if (shoal?.isComplete && !swarm) return [silentDaemon];
  if (!isMember(host)) {
    const udp = [cluster?.dataPathPort ?? defaultDataPathPort, ...wireguardPorts].map(
      (port) => `${port}/udp`,
    );
    const taken = [`${clusterPort}/tcp`, ...udp].filter((port) => host.usedPorts.includes(port));
    return [
      isUpgrade && 'it is in no cluster: upgrade without it, and then add it without --upgrade',
      host.has.includes('swarm')
        ? 'its Docker is in a Swarm: to take that over, name all its hosts and add --from-swarm (docs/guides/moving.md). If the Swarm no longer needs this host, run "docker swarm leave" on it'
        : taken.length > 0 &&
          `another program uses ${taken.join(', ')}, which Shoal needs: "ss -tulpn" names it`,
    ];
  }
  if (!shoal)
    return [
      '/var/lib/shoal has the state of an earlier cluster: install Shoal’s package to use it, or remove it',
    ];
  if (!shoal.isComplete)
    return [!isUpgrade && 'an upgrade of Shoal was interrupted: continue it with --upgrade'];
  if (swarm?.LocalNodeState === 'locked')
    return [!isUpgrade && 'it is locked: run "shoal swarm unlock" on it'];
  if (swarm?.LocalNodeState !== 'active')
    return [`it is in a cluster, but not working: ${swarm?.Error || 'it is still joining'}`];
  return [
    cluster &&
      !nodeOf(host, cluster) &&
      `it belongs to another cluster than ${cluster.manager}, and setup never resets a host: leave it out, or run "shoal swarm leave" on it`,
  ];
}

function clashes(host: HostFacts, facts: Facts): Faults {
  const { hosts } = facts;
  const earlier = hosts.slice(0, hosts.indexOf(host));
  const twice = earlier.find((other) =>
    isMember(host) && isMember(other)
      ? host.swarm?.NodeID && other.swarm?.NodeID === host.swarm.NodeID
      : other.machineId === host.machineId && other.hostname === host.hostname,
  );
  const rename = 'rename it with "hostnamectl set-hostname NAME"';
  const renew = 'run "rm -f /etc/machine-id /var/lib/dbus/machine-id; systemd-machine-id-setup" and reboot';
  if (twice) {
    const remedy = isMember(host) ? 'see docs/operations.md#renamed-and-cloned-hosts' : `${rename}, ${renew}`;
    return [
      `it is the same machine as ${twice.name}: name it only once. If it is a copy of that machine, ${remedy}`,
    ];
  }
  const others = earlier.filter((other) => !isMember(host) || !isMember(other));
  const clone = others.find(({ machineId }) => machineId !== '' && machineId === host.machineId);
  const namesake = others.find(({ hostname }) => hostname === host.hostname);
  const node = isMember(host)
    ? undefined
    : unnamedNodes(facts).find((one) => nodeName(one) === host.hostname);
  const demote = node?.Spec.Role === 'manager' ? `${shoalLine(['node', 'demote', node.ID])} && ` : '';
  const synchronize = host.has.includes('time-service')
    ? 'timedatectl set-ntp true'
    : 'apt-get install systemd-timesyncd';
  const best = hosts.toSorted((a, b) => Math.abs(a.clockAheadMs) - Math.abs(b.clockAheadMs))[0]!;
  const differenceMs = Math.round(Math.abs(host.clockAheadMs - best.clockAheadMs) / 1000) * 1000;
  return [
    clone && `it has the machine ID of ${clone.name}: on the copy, ${renew}`,
    namesake && `it has the host name of ${namesake.name}, ${host.hostname}: ${rename}`,
    node &&
      `the cluster already has a node ${host.hostname}: ${rename}, or remove a former node with "${demote}${shoalLine(['node', 'rm', node.ID])}"`,
    differenceMs > maxClockDifferenceMs &&
      `its clock differs from that of ${best.name} by ${formatDurationMs(differenceMs)}: run "${synchronize}" on it`,
  ];
}

/** Returns the fault of members whose cluster could not be asked. */
export function clusterFaults({ hosts, cluster }: Facts): string[] {
  const members = hosts.filter(({ swarm }) => swarm?.LocalNodeState === 'active');
  if (cluster || members.length === 0) return [];
  const { name, swarm } = members.find((host) => host.swarm?.ControlAvailable) ?? members[0]!;
  return swarm?.ControlAvailable
    ? [`${name}: its cluster does not answer: ${swarm.Error}`]
    : [
        `${name}: it is a worker of a cluster: also name a manager of that cluster, or run "shoal swarm leave" on it`,
      ];
}
