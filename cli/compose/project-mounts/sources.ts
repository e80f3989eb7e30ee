/** Lists the paths and local volumes that a project mounts, and names the volumes and configs that replace the paths. */

import { boundPathOf, isLocalVolume } from '../../../proto/options/volume-mounts.ts';
import { isOfSystem } from '../../../proto/syntax/host-directory.ts';
import { hashOf, type Project, type ProjectMount, unescaped } from '../project/project.ts';

export interface Use {
  readonly service: string;
  readonly target: string;
  readonly isWritable: boolean;
  readonly mount: ProjectMount;
}

/** A path with all of its mounts. */
export interface Source {
  /** The absolute path, with forward slashes. */
  readonly path: string;
  /** The path from the project's directory: `.`, `./data` or `../data`. It is the same on all clients. */
  readonly relative: string;
  /** How the compose file specifies the path. `volume` means that the path is the `device` of a named volume. */
  readonly form: 'relative' | 'absolute' | 'volume';
  /** The path below the home directory, such as `/data` for `~/data`. */
  readonly inHome?: string | undefined;
  readonly uses: readonly Use[];
}

export interface SourceOptions {
  readonly directory: string;
  /** The project with its paths as written in the files. If absent, paths inside `directory` count as relative. */
  readonly unresolved?: Project | undefined;
}

export function isSystemPath({ path, form }: Source): boolean {
  return form !== 'relative' && isOfSystem(path);
}

/** Removes `.`, `..` and a trailing slash, and converts Windows backslashes to slashes. */
export function normalized(path: string): string {
  const [root = '', ...parts] = path.split(/^[a-z]:\\/i.test(path) ? /[\\/]/ : '/');
  const kept: string[] = [];
  for (const part of parts) {
    if (part === '..') kept.pop();
    else if (part !== '' && part !== '.') kept.push(part);
  }
  return `${root}/${kept.join('/')}`;
}

/** Returns `path` relative to `directory`, or undefined when `path` is not below `directory`. */
export function below(directory: string, path: string): string | undefined {
  const start = directory.endsWith('/') ? directory : `${directory}/`;
  return path.startsWith(start) && path !== start ? path.slice(start.length) : undefined;
}

export function splitPath(path: string): { directory: string; name: string } {
  return { directory: normalized(`${path}/..`), name: path.slice(path.lastIndexOf('/') + 1) };
}

function relativePath(directory: string, path: string): string {
  const [from = [], to = []] = [directory, path].map((one) => one.split('/').filter(Boolean));
  let common = 0;
  while (common < from.length && from[common] === to[common]) common += 1;
  const up = common < from.length ? from.slice(common).map(() => '..') : ['.'];
  return [...up, ...to.slice(common)].join('/');
}

export function isOutside({ relative }: Pick<Source, 'relative'>): boolean {
  return /^\.\.(\/|$)/.test(relative);
}

export function usesOf({ services }: Project): Use[] {
  return Object.entries(services).flatMap(([service, { volumes = [] }]) =>
    volumes.map((mount) => {
      return { service, mount, target: normalized(unescaped(mount.target)), isWritable: !mount.read_only };
    }),
  );
}

/** Returns the project's mounted paths. A directory comes before the paths inside it. */
export function sourcesOf(project: Project, { directory, unresolved }: SourceOptions): Source[] {
  const written = unresolved ? usesOf(unresolved) : [];
  const formOf = ({ service, target, mount }: Use, relative: string): Pick<Source, 'form' | 'inHome'> => {
    if (mount.type === 'volume') return { form: 'volume' };
    const text = written.find((one) => one.service === service && one.target === target)?.mount.source;
    if (text?.startsWith('~')) return { form: 'absolute', inHome: normalized(unescaped(text)).slice(1) };
    const isAbsolute = text === undefined ? isOutside({ relative }) : /^(\/|[a-z]:\\)/i.test(text);
    return { form: isAbsolute ? 'absolute' : 'relative' };
  };
  const mounted = usesOf(project).flatMap((use) => {
    const text = pathOf(project, use.mount);
    if (text === undefined) return [];
    const path = normalized(unescaped(text));
    const relative = relativePath(normalized(directory), path);
    return [{ path, relative, ...formOf(use, relative), use }];
  });
  return [...Map.groupBy(mounted, ({ path }) => path).values()]
    .map((all): Source => {
      const withForm = (wanted: Source['form']) => all.find(({ form }) => form === wanted);
      const { use: _, ...source } = withForm('volume') ?? withForm('relative') ?? all[0]!;
      return { ...source, uses: all.map(({ use }) => use) };
    })
    .sort((a, b) => (a.path < b.path ? -1 : 1));
}

function pathOf({ volumes }: Project, { type, source = '' }: ProjectMount): string | undefined {
  if (type === 'bind') return source || undefined;
  const { driver, driver_opts = {} } = (type === 'volume' && volumes?.[source]) || {};
  const path = boundPathOf(driver, driver_opts);
  return path?.startsWith('/') ? path : undefined;
}

/** Returns the volumes that keep their data on a node, keyed by their names on the node. */
export function localVolumesOf(project: Project, stackName: string): Map<string, Use[]> {
  const nameOf = ({ mount: { type, source } }: Use): string => {
    if (type !== 'volume' || !source) return '';
    const { name = `${stackName}_${source}`, driver, driver_opts = {} } = project.volumes?.[source] ?? {};
    return isLocalVolume(driver, driver_opts) && !name.includes('{{') ? name : '';
  };
  return Map.groupBy(usesOf(project).filter(nameOf), nameOf);
}

/** The maximum length of a config's name. */
const maxNameLength = 64;

/** The name of the volume or config for a relative path, such as `shop_data-db-5f0e12ab`. */
export function nameFor(stackName: string, relative: string): string {
  const words = relative.replace(/[^a-zA-Z0-9.]+/g, '-').replace(/^[.-]+/, '') || 'project';
  const hash = hashOf(relative);
  const start = `${stackName}_`.slice(0, maxNameLength - hash.length);
  const room = maxNameLength - start.length - hash.length - 1;
  return `${start}${room > 0 ? `${words.slice(-room)}-` : ''}${hash}`;
}
