/**
 * Compiles a Compose project to the specs of a stack, following the semantics of `docker compose up`.
 *
 * In: what `docker compose config` prints. Out: a compiled stack. The project is first translated to a stack file, which is stored as the stack's
 * source. The compiler of `stack deploy` then compiles that file. Pure.
 */

import { parseDocument, stringify } from 'yaml';
import type { CompiledStack } from '../../../proto/api/stacks.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { compileTree } from '../compose.ts';
import type { ReadFile } from '../scope.ts';
import { nowhere, Problems, type Tree } from '../yaml/yaml-tree.ts';
import { secretsToDeploy } from './builds.ts';
import { translateNetworks } from './networks.ts';
import {
  clusterName,
  mapValues,
  type ProjectData,
  type Section,
  serviceKey,
  serviceName,
  withoutEscapes,
} from './project.ts';
import { unsupported } from './refusals.ts';
import { anonymousVolumesOf, translateService, withProjectOnlySettings } from './service.ts';
import type { Translation } from './translation.ts';

export interface ProjectInput
  extends Pick<Translation, 'project' | 'allServices' | 'deployed' | 'cluster' | 'isExecutable'> {
  /** The environment variables that supply the content of secrets and configs. */
  readonly environment: Readonly<Record<string, string>>;
  readonly readFile: ReadFile;
}

/** Throws a ShoalError with one line for each part of the project that can't be deployed. */
export function compileProject(input: ProjectInput): CompiledStack {
  const problems = new Problems();
  const project = withoutEscapes(input.project);
  const file = stackFileOf({
    project,
    allServices: withoutEscapes(input.allServices),
    deployed: input.deployed,
    cluster: input.cluster,
    isExecutable: input.isExecutable,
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

/** Returns the source of a stack whose `applied` services come from `source`, and whose `kept` services stay as `stored` has them. */
export function mergedSource(
  source: string,
  stored: string,
  applied: readonly string[],
  kept: readonly string[],
): string {
  type Sections = Record<string, Section | undefined>;
  const [next = {}, old = {}] = [source, stored].map((text): Sections => parseDocument(text).toJS() ?? {});
  const services = [...applied, ...kept]
    .sort()
    .map((key) => [key, (kept.includes(key) ? old : next).services?.[key]]);
  const sections = Object.entries(next).map(([name, section]) => [name, { ...old[name], ...section }]);
  return stringify(
    { ...Object.fromEntries(sections), services: Object.fromEntries(services) },
    { lineWidth: 0 },
  );
}

function stackFileOf(translation: Translation): Section {
  const { project } = translation;
  const services = Object.entries(project.services);
  const keyOf = (name: string) => serviceKey(project.name, name);
  const networks = Object.values(project.networks ?? {}).map(({ name = '' }) => name);
  checkDistinct(translation, 'services', Object.keys(translation.allServices), keyOf);
  checkDistinct(translation, 'networks', networks, clusterName);
  const secrets = secretsToDeploy(project, translation.allServices);
  for (const [key, { driver }] of Object.entries(secrets))
    if (driver)
      translation.refuse(
        ['secrets', key, 'driver'],
        unsupported('remove it, and give the value with file or environment'),
      );
  return {
    services: Object.fromEntries(
      services.map(([name, service]) => [keyOf(name), translateService(translation, name, service)]),
    ),
    networks: translateNetworks(translation),
    volumes: { ...project.volumes, ...anonymousVolumesOf(project) },
    secrets: mapValues(secrets, dataOf),
    configs: mapValues(project.configs, dataOf),
  };
}

function checkDistinct(
  translation: Translation,
  section: string,
  names: readonly string[],
  translate: (name: string) => string,
): void {
  const owners = new Map<string, string>();
  for (const name of names) {
    const inCluster = translate(name);
    const other = owners.get(inCluster) ?? name;
    if (other !== name)
      translation.refuse(
        [section],
        `${other} and ${name} both become ${inCluster} in the cluster: rename one of them`,
      );
    owners.set(inCluster, name);
  }
}

/** Translates a secret or config. If its content comes from a variable, some Compose versions print both the variable's name and its value. */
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
