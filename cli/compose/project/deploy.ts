/** Translates a service's replicas, placement, dependencies and restart policy. */

import { type DependencyCondition, formatDependencies } from '../../../proto/options/dependency-syntax.ts';
import { interruptionLabel } from '../../../proto/options/restarts.ts';
import { optionLabel } from '../../../proto/options/service-options.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { hooksLabel } from './hooks.ts';
import {
  type ProjectService,
  projectServiceLabel,
  type Section,
  scaleOf,
  serviceKey,
  serviceName,
} from './project.ts';
import { sharedNetworkLabels } from './shared-network.ts';
import type { Translation } from './translation.ts';

/** The `deploy` section of a service in the stack file. */
export function translateDeploy(translation: Translation, name: string, service: ProjectService): Section {
  const { deploy = {}, gpus = [] } = service;
  // Compose omits `count: 0` from its output. Older versions also omit the count of a request for all GPUs that has none.
  if (gpus.concat(deploy.resources?.reservations?.devices ?? []).some((one) => !one.count && !one.device_ids))
    translation.warn(['services', name], 'gets all GPUs: if its count is 0, remove the request instead');
  const isAwaited = Object.values(translation.allServices).some(
    (other) => other.depends_on?.[name]?.condition === 'service_completed_successfully',
  );
  const restart = restartOf(service);
  const mode = modeOf(translation, name, service, isAwaited, restart.condition);
  const isJob = mode.endsWith('-job');
  const condition = (isAwaited || isJob) && restart.condition === 'any' ? 'on-failure' : restart.condition;
  return {
    ...deploy,
    mode,
    replicas: mode.startsWith('global') ? undefined : scaleOf(service),
    labels: {
      ...deploy.labels,
      ...dependencyLabel(translation, service),
      ...hooksLabel(translation, name, service),
      ...sharedNetworkLabels(translation, name, service),
      ...(!isJob && needsInterruptionLabel(service, condition) && { [interruptionLabel]: 'true' }),
      [projectServiceLabel]: name,
    },
    placement: placementOf(translation, name, service),
    resources: resourcesOf(service),
    restart_policy: { ...restart, condition },
    update_config: isJob ? undefined : deploy.update_config,
  };
}

const modeFields = {
  replicated: 'Replicated',
  global: 'Global',
  'replicated-job': 'ReplicatedJob',
  'global-job': 'GlobalJob',
} as const;

/** A service's mode can't change. A service that doesn't restart runs once in either mode, so it keeps its deployed mode. */
function modeOf(
  translation: Translation,
  name: string,
  { deploy }: ProjectService,
  isAwaited: boolean,
  condition: string,
): string {
  const stored = translation.deployed.get(serviceName(translation.project.name, name))?.spec.Mode;
  const before = Object.entries(modeFields).find(([, field]) => stored?.[field])?.[0];
  const isJob = before === 'replicated-job' ? isAwaited || condition !== 'any' : isAwaited && !before;
  const asked = deploy?.mode || 'replicated';
  const mode = asked === 'replicated' && isJob ? 'replicated-job' : asked;
  if (before && before !== mode) {
    translation.refuse(
      ['services', name],
      `its mode can't change from ${before} to ${mode}: run \`${shoal} compose down ${name}\` first`,
    );
  }
  return mode;
}

const conditions: Readonly<Record<string, string>> = { no: 'none', always: 'any', 'unless-stopped': 'any' };

/** Translates the restart policy. Without a policy, Compose never restarts a container. */
function restartOf({ deploy, restart = 'no' }: ProjectService): Section & { condition: string } {
  const [name = '', attempts] = restart.split(':');
  const { condition = 'any', ...rest } = deploy?.restart_policy ?? {
    condition: name,
    max_attempts: attempts,
  };
  return { ...rest, condition: conditions[condition] ?? condition };
}

/** A service that always restarts needs no label, and one whose file forbids restarts must not get it. */
function needsInterruptionLabel({ deploy, restart }: ProjectService, condition: string): boolean {
  if (condition === 'none') return restart === undefined && deploy?.restart_policy === undefined;
  return condition === 'on-failure';
}

/** Builds the dependency label. The compiler can't build it, because it doesn't know the services of earlier deploys. */
function dependencyLabel(translation: Translation, service: ProjectService): Section {
  const { project, allServices, deployed } = translation;
  const dependencies = Object.entries(service.depends_on ?? {}).flatMap(([other, { condition }]) => {
    // With --no-deps, a service starts even if a dependency is missing, stopped or broken.
    const stored = deployed.get(serviceName(project.name, other));
    const isThere = Object.hasOwn(project.services, other) || (stored && !stored.isUnready);
    if (!isThere || scaleOf(project.services[other] ?? allServices[other] ?? {}) === 0) return [];
    return [
      {
        service: serviceKey(project.name, other),
        condition: (condition ?? 'service_started') as DependencyCondition,
      },
    ];
  });
  if (dependencies.length === 0) return {};
  const label = optionLabel('dependsOn');
  return {
    [label]: [formatDependencies(dependencies), service.deploy?.labels?.[label] ?? []].flat().join(','),
  };
}

/** Nodes report their architecture with the kernel's names. */
const architectures: Readonly<Record<string, string>> = { amd64: 'x86_64', arm64: 'aarch64' };

function placementOf(
  translation: Translation,
  name: string,
  { deploy, platform }: ProjectService,
): Section | undefined {
  const [system = 'linux', architecture] = platform?.includes('/')
    ? platform.split('/')
    : ['linux', platform];
  if (system !== 'linux') {
    translation.refuse(
      ['services', name, 'platform'],
      'nodes run only Linux containers: use an image for Linux',
    );
  }
  const { placement = {} } = deploy ?? {};
  if (!architecture || architecture === 'linux')
    return Object.keys(placement).length > 0 ? placement : undefined;
  // 32-bit ARM runs on armv7l and aarch64, and constraints have no "or". The image's platforms exclude the remaining architectures.
  const comparison =
    architecture === 'arm' ? '!= x86_64' : `== ${architectures[architecture] ?? architecture}`;
  const constraint = `node.platform.arch ${comparison}`;
  // Put this constraint first, because the code in project-mounts/ expects its own constraint to be last.
  return { ...placement, constraints: [constraint, ...(placement.constraints ?? [])] };
}

/** The kernel's default, in microseconds. */
const defaultCpuPeriod = 100_000;

function resourcesOf(service: ProjectService): Section {
  const { cpu_quota: quota = 0, cpu_period: period = defaultCpuPeriod, pids_limit: pids = 0 } = service;
  const { limits, reservations } = service.deploy?.resources ?? {};
  return {
    limits: unlessEmpty({
      cpus: service.cpus ?? (quota > 0 ? (quota / period).toFixed(3) : undefined),
      memory: service.mem_limit,
      pids: pids > 0 ? pids : undefined,
      ...limits,
    }),
    reservations: unlessEmpty({ memory: service.mem_reservation, ...reservations }),
  };
}

function unlessEmpty(section: Section): Section | undefined {
  return Object.values(section).some((value) => value !== undefined) ? section : undefined;
}
