/**
 * Applies an edit of a stack's stored file to the running services. In: the specs that the file gives before and after the edit. Out: the running specs
 * with only those differences. The file lacks values from env files and from the shell, and knows nothing of later updates, so it can't replace them. Pure.
 */
import { stackImageLabel } from '../../proto/images/resolution.ts';
import type { NetworkId } from '../../proto/objects/ids.ts';
import type { Service, ServiceSpec } from '../../proto/objects/objects.ts';
import { fieldChanges, isMap, itemKeyOf } from '../../proto/objects/spec-diff.ts';
import { sameValue } from '../../proto/objects/spec-normalization.ts';
import { formatRoutes, parseEntries, type Route, routeLabel, routeName } from '../../proto/routes/route.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import { mountsOf } from '../../proto/volumes/kept-volumes.ts';
import { deployedStack } from '../model/images/project-images.ts';
import type { View } from '../model/view.ts';
import { withIds } from './references.ts';
import { withStoredValues } from './stored-values.ts';

/** The stored file as the editor opened it, and the specs that it compiles to. */
export interface EditedFile {
  readonly source: string;
  readonly services: readonly ServiceSpec[];
}

/** Returns the specs to deploy instead of `edited`, and a warning for each service that differs from the file. */
export function applyEdit(view: View, stack: string, original: EditedFile, edited: readonly ServiceSpec[]) {
  if (deployedStack(view, stack)?.Source !== original.source)
    throw new ShoalError(
      'conflict',
      `stack ${stack} was deployed, rolled back or removed since you opened its file, so nothing was done: open the file again, and repeat your edit`,
    );
  const originals = new Map(original.services.map((spec) => [spec.Name, spec]));
  const warnings: string[] = [];
  const services = edited.flatMap((after) => {
    const { Name } = after;
    const before = originals.get(Name);
    if (!before) return [after];
    const running = view.find('service', 'name', Name)[0];
    if (running) {
      const spec = withEdit(withNames(view, running), before, after);
      const kept = fieldChanges(withStoredValues(after, running), spec).map(({ Field }) => Field);
      if (kept.length > 0)
        warnings.push(`service ${Name} differs from the file, and stays so, in: ${shortList(kept)}`);
      return [spec];
    }
    if (!sameValue(before, after))
      throw new ShoalError(
        'failed-precondition',
        `service ${Name} was removed, and the stored file may lack some of its settings: deploy your own files with "${shoal} stack deploy"`,
      );
    warnings.push(`service ${Name} was removed since the last deploy, and is not created again`);
    return [];
  });
  for (const spec of services) checkBindSources(spec);
  return { services, warnings };
}

/** A relative source is left only in a mount that the edit has added or moved. */
function checkBindSources(spec: ServiceSpec): void {
  const relative = mountsOf(spec).find(({ Type, Source }) => Type === 'bind' && !Source?.startsWith('/'));
  if (relative)
    throw new ShoalError(
      'invalid-argument',
      `service ${spec.Name}: the source of the mount at ${relative.Target} must be an absolute path, because the directory of the compose file is unknown here`,
    );
}

/** Like a compiled spec, the result refers to networks, secrets and configs by name. */
function withNames(view: View, { Spec }: Service): ServiceSpec {
  return withIds(Spec, (kind, target) =>
    kind === 'network' ? (view.get('network', target as NetworkId)?.Spec.Name ?? target) : '',
  );
}

function withEdit(running: ServiceSpec, before: ServiceSpec, after: ServiceSpec): ServiceSpec {
  const spec = merged('', running, before, after) as ServiceSpec;
  // Two modes can't be combined.
  const Mode = sameValue(Object.keys(before.Mode), Object.keys(after.Mode)) ? spec.Mode : after.Mode;
  if (before.Labels[stackImageLabel] === after.Labels[stackImageLabel]) return { ...spec, Mode };
  // The platforms belong to the image's digest.
  const Placement = {
    ...spec.TaskTemplate.Placement,
    Platforms: after.TaskTemplate.Placement?.Platforms ?? [],
  };
  return { ...spec, Mode, TaskTemplate: { ...spec.TaskTemplate, Placement } };
}

/** Returns `running` with the differences between `before` and `after`. Undefined stands for an absent field or item. */
function merged(field: string, running: unknown, before: unknown, after: unknown): unknown {
  if (sameValue(before, after)) return running;
  if (sameValue(before, running)) return after;
  if (field === routeLabel) return mergedRoutes([running, before, after] as (string | undefined)[]);
  const versions = [running, before, after];
  if (isMap(running) && versions.every((value) => value === undefined || isMap(value))) {
    const fields = mergedEntries(versions.map((value) => new Map(Object.entries(value ?? {}))));
    return fields.length > 0 || after ? Object.fromEntries(fields) : undefined;
  }
  const keyOf = field === 'Env' ? variableName : itemKeyOf(field);
  if (!keyOf || !versions.every((value) => value === undefined || Array.isArray(value))) return after;
  const lists = versions.map((list = []) => itemsByKey(list as unknown[], keyOf));
  const items = mergedEntries(lists, { areItems: true });
  // The compiler sorts variables, and another order would restart the service at the next deploy.
  if (field === 'Env') items.sort(([left], [right]) => (left < right ? -1 : 1));
  return items.map(([, item]) => item);
}

/** Merges the label of the routes by each route's port and options. */
function mergedRoutes(labels: readonly (string | undefined)[]): string | undefined {
  const lists = labels.map((label = '') => parseEntries(label));
  // An invalid entry must reach the check of the spec.
  if (lists[2]!.some((entry) => 'fault' in entry)) return labels[2];
  const versions = lists.map(
    (list) => new Map(list.filter((entry) => 'host' in entry).map((route) => [routeName(route), route])),
  );
  const routes = (mergedEntries(versions, { areItems: true }) as [string, Route][]).map(([name, route]) =>
    // A redirect can't be combined with a port or with options.
    route.redirect && route !== versions[0]!.get(name) ? versions[2]!.get(name)! : route,
  );
  return formatRoutes(routes) || undefined;
}

/** An item that the edit deletes goes as a whole, whereas a deleted section keeps the fields that the file never had. */
function mergedEntries(versions: readonly ReadonlyMap<string, unknown>[], { areItems = false } = {}) {
  const keys = new Set(versions.flatMap((version) => [...version.keys()]));
  return [...keys].flatMap((key): [string, unknown][] => {
    const [running, before, after] = versions.map((version) => version.get(key));
    if (areItems && before !== undefined && after === undefined) return [];
    const value = merged(areItems ? '' : key, running, before, after);
    return value === undefined ? [] : [[key, value]];
  });
}

/** Items with the same key, such as a secret with two targets, are told apart by their order. */
function itemsByKey(list: readonly unknown[], keyOf: (item: unknown) => string): Map<string, unknown> {
  const counts = new Map<string, number>();
  return new Map(
    list.map((item) => {
      const key = keyOf(item);
      counts.set(key, (counts.get(key) ?? 0) + 1);
      return [`${key}\n${counts.get(key)}`, item];
    }),
  );
}

function variableName(variable: unknown): string {
  return String(variable).split('=', 1)[0]!;
}
