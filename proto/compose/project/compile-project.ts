/**
 * Compiles a Compose project to the specs of a stack, with the meaning that it has for `docker compose up`.
 *
 * In: what `docker compose config` prints. Out: a compiled stack. The project is first translated to a stack file, which
 * is also the stack's stored source, and that file goes through the compiler of `stack deploy`. Pure.
 */
import { ShoalError } from '../../runtime/errors.ts';
import { type CompiledStack, compileTree } from '../compose.ts';
import { ProblemList, type ReadFile } from '../scope.ts';
import { nowhere, type Tree } from '../yaml-tree.ts';
import { secretsToDeploy } from './builds.ts';
import { networksOf } from './networks.ts';
import {
  clusterName,
  mapValues,
  type ProjectData,
  type Section,
  serviceKey,
  serviceName,
  withoutEscapes,
} from './project.ts';
import { anonymousVolumesOf, serviceOf, withProjectOnlySettings } from './service.ts';
import type { Translation } from './translation.ts';

export interface ProjectInput extends Pick<Translation, 'project' | 'allServices' | 'deployed'> {
  /** The values of the variables that secrets and configs name. */
  readonly environment: Readonly<Record<string, string>>;
  readonly readFile: ReadFile;
}

/** Throws a ShoalError with one line for each part of the project that can't be deployed. */
export function compileProject(input: ProjectInput): CompiledStack {
  const problems = new ProblemList();
  const project = withoutEscapes(input.project);
  const file = stackFileOf({
    project,
    allServices: withoutEscapes(input.allServices),
    deployed: input.deployed,
    warn: (path, message) => problems.warn(nowhere, path, message),
    refuse: (path, message) => problems.error(nowhere, path, message),
  });
  const compiled = compileTree(treeOf(file), input, project.name, problems);
  if (compiled.refusals.length > 0) throw new ShoalError('not-supported', compiled.refusals.join('\n'));
  const byName = new Map(
    Object.entries(project.services).map(([name, service]) => [serviceName(project.name, name), service]),
  );
  return {
    ...compiled,
    services: compiled.services.map((spec) => withProjectOnlySettings(spec, byName.get(spec.Name)!)),
  };
}

function stackFileOf(translation: Translation): Section {
  const { project } = translation;
  const services = Object.entries(project.services);
  checkDistinct(
    translation,
    'services',
    Object.keys(translation.allServices).map((name) => [name, serviceKey(project.name, name)]),
  );
  checkDistinct(
    translation,
    'networks',
    Object.values(project.networks ?? {}).map(({ name = '' }) => [name, clusterName(name)]),
  );
  return {
    services: Object.fromEntries(
      services.map(([name, service]) => [
        serviceKey(project.name, name),
        serviceOf(translation, name, service),
      ]),
    ),
    networks: networksOf(translation),
    volumes: { ...project.volumes, ...anonymousVolumesOf(project) },
    secrets: mapValues(secretsToDeploy(project, translation.allServices), dataOf),
    configs: mapValues(project.configs, dataOf),
  };
}

/** `names`: pairs of a name in the project and what it becomes. */
function checkDistinct(
  translation: Translation,
  section: string,
  names: readonly (readonly [string, string])[],
): void {
  const owners = new Map<string, string>();
  for (const [name, inCluster] of names) {
    const other = owners.get(inCluster) ?? name;
    if (other !== name)
      translation.refuse(
        [section],
        `${other} and ${name} both become ${inCluster} in the cluster: rename one of them`,
      );
    owners.set(inCluster, name);
  }
}

/** Some versions of Compose print the variable's value beside its name. */
function dataOf(data: ProjectData): Section {
  return data.environment ? { ...data, content: undefined } : data;
}

function treeOf(value: unknown): Tree {
  if (Array.isArray(value)) return { kind: 'list', at: nowhere, items: value.map(treeOf) };
  if (typeof value !== 'object' || value === null) {
    return { kind: 'scalar', at: nowhere, value: value as string | number | boolean | null };
  }
  const entries = Object.entries(value).filter(([, field]) => field !== undefined);
  return {
    kind: 'map',
    at: nowhere,
    entries: new Map(entries.map(([name, field]) => [name, { at: nowhere, value: treeOf(field) }])),
  };
}
