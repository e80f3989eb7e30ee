/** Writes the decisions about mounts and nodes into the project, in Compose's output format. */
import { optionLabel } from '../../../proto/options/service-options.ts';
import { hostPathLabel, originLabel } from '../../../proto/volumes/host-paths.ts';
import { followedFilesLabel } from '../../../proto/volumes/sent-files.ts';
import {
  escaped,
  type FileReference,
  mapValues,
  type Project,
  type ProjectMount,
  type ProjectService,
  type ProjectVolume,
  stickyLabel,
  unescaped,
} from '../project/project.ts';
import type { Pin } from './placement.ts';
import { below, nameFor, normalized, type Source, splitPath, type Use, usesOf } from './sources.ts';
import {
  type Choice,
  type Decided,
  fitsIntoList,
  isPrivate,
  type LocalFile,
  pinConstraint,
} from './survey.ts';

/** A config can't be empty, but a template can render to an empty file. */
const emptyFile = { content: '{{/* an empty file */}}', template_driver: 'golang' };

/** With `givesFilesToUser`, the private files belong to the container's user instead of their owner on the client. */
export function withMounts(
  project: Project,
  stackName: string,
  chosen: readonly Decided[],
  { givesFilesToUser = false } = {},
): Project {
  const rewrite = new Rewrite(project, stackName, chosen);
  const services = mapValues(project.services, (one, key) => {
    const service = rewrite.service(key, one);
    const added = givesFilesToUser ? (service.secrets ?? []).slice(one.secrets?.length) : [];
    const targets = added.map(({ target = '' }) => unescaped(target)).filter(fitsIntoList);
    return withTargets(service, optionLabel('files.userOwned'), targets);
  });
  const added = (['volumes', 'configs', 'secrets'] as const)
    .filter((kind) => Object.keys(rewrite.objects[kind]).length > 0)
    .map((kind) => [kind, { ...project[kind], ...rewrite.objects[kind] }]);
  return { ...project, services, ...Object.fromEntries(added) };
}

export function withPins(project: Project, pins: readonly Pin[]): Project {
  const services = mapValues(project.services, (service, key) => {
    const pin = pins.find((one) => one.services.includes(key));
    if (!pin) return service;
    const { deploy } = service;
    const constraints = [
      ...(deploy?.placement?.constraints ?? []),
      ...(pin.host ? [pinConstraint(pin.host.id)] : []),
    ];
    const labels = pin.sticky.includes(key) ? { labels: { [stickyLabel]: 'true', ...deploy?.labels } } : {};
    return { ...service, deploy: { ...deploy, ...labels, placement: { ...deploy?.placement, constraints } } };
  });
  return { ...project, services };
}

/** The configs, secrets and volumes that replace a service's mounts. */
interface Parts {
  readonly volumes: ProjectMount[];
  readonly configs: FileReference[];
  readonly secrets: FileReference[];
}

class Rewrite {
  readonly objects = {
    volumes: {} as Record<string, ProjectVolume>,
    configs: {} as Record<string, object>,
    secrets: {} as Record<string, object>,
  };
  readonly #stackName: string;
  readonly #chosen: readonly Decided[];
  readonly #uses: readonly Use[];

  constructor(project: Project, stackName: string, chosen: readonly Decided[]) {
    this.#stackName = stackName;
    this.#chosen = chosen;
    this.#uses = usesOf(project);
  }

  service(key: string, service: ProjectService): ProjectService {
    const parts: Parts = {
      volumes: [],
      configs: [...(service.configs ?? [])],
      secrets: [...(service.secrets ?? [])],
    };
    const uses = this.#uses.filter((use) => use.service === key);
    const files = [...parts.configs, ...parts.secrets].flatMap(({ target }) => target ?? []);
    const targets = [...uses.map(({ target }) => target), ...files.map(normalized)];
    const writable: string[] = [];
    const followed: string[] = [];
    for (const use of uses) {
      const inner = targets.filter((target) => below(use.target, target));
      const chosen = this.#chosen.find(({ source }) =>
        source.uses.some((one) => one.service === key && one.mount === use.mount),
      );
      if (!chosen || use.mount.type !== 'bind') parts.volumes.push(use.mount);
      else this.#replace(parts, use, chosen, inner);
      if (chosen?.choice.kind === 'files' && chosen.choice.isWritable && fitsIntoList(use.target))
        (use.isWritable ? writable : followed).push(use.target);
    }
    const lists = Object.entries(parts).filter(([kind, list]) => list.length > 0 || kind in service);
    const rewritten = withTargets({ ...service, ...Object.fromEntries(lists) }, followedFilesLabel, followed);
    return withTargets(rewritten, optionLabel('files.writable'), writable);
  }

  /** `inner` lists the service's other mount targets below the target of `use`. Those mounts hide the source's files at their paths. */
  #replace(parts: Parts, use: Use, { source, choice }: Decided, inner: readonly string[]): void {
    const { mount } = use;
    const isVisible = (target: string) => !inner.some((one) => one === target || below(one, target));
    if (choice.kind === 'bind') {
      const bind = { ...mount.bind, create_host_path: choice.creates };
      parts.volumes.push({ ...mount, source: escaped(choice.path), bind });
    } else if (choice.kind === 'files') {
      for (const file of choice.files) {
        const target = normalized(`${use.target}/${file.name}`);
        if (isVisible(target)) this.#addFile(parts, source, file, target, choice.files);
      }
    } else {
      const nested = this.#chosen.flatMap((other) => {
        const rest = below(source.path, other.source.path);
        const target = `${use.target}/${rest}`;
        const isOwnVolume = other.choice.kind === 'volume' && other.choice.name !== choice.name;
        return rest && isOwnVolume && isVisible(target) ? [this.#volumeMount(other.choice, target, use)] : [];
      });
      // The engine can't create mount points in a read-only volume.
      const staysEmpty =
        choice.kind === 'volume' && choice.isNew && !source.uses.some((one) => one.isWritable);
      const isFrame = staysEmpty && nested.length + inner.length > 0;
      parts.volumes.push(
        isFrame ? emptyDirectory(use.target) : this.#volumeMount(choice, use.target, use),
        ...nested,
      );
    }
  }

  #volumeMount(choice: Extract<Choice, { name: string }>, target: string, { isWritable }: Use): ProjectMount {
    const { name } = choice;
    const key = this.#keyOf(name);
    const mount = {
      type: 'volume',
      source: key,
      target: escaped(target),
      ...(!isWritable && { read_only: true }),
    };
    if (choice.kind === 'volume') {
      const { copiesImage, subpath, origin } = choice;
      this.objects.volumes[key] = { name, ...(origin && { labels: { [originLabel]: origin } }) };
      return { ...mount, volume: { nocopy: !copiesImage, ...(subpath && { subpath: escaped(subpath) }) } };
    }
    const file = choice.isFile ? splitPath(choice.path) : undefined;
    this.objects.volumes[key] = {
      name,
      driver: 'local',
      driver_opts: { type: 'none', o: 'rbind', device: escaped(file?.directory ?? choice.path) },
      labels: { [hostPathLabel]: escaped(choice.path) },
    };
    return { ...mount, volume: { nocopy: true, ...(file && { subpath: escaped(file.name) }) } };
  }

  #addFile(parts: Parts, source: Source, file: LocalFile, target: string, all: readonly LocalFile[]): void {
    if (file.isDirectory) {
      // Mount the top directory to hide the image's files, as a bind mount does. A subdirectory needs a mount only if it is empty.
      if (file.name === '' || !all.some(({ name }) => below(file.name, name)))
        parts.volumes.push(emptyDirectory(target));
      return;
    }
    const inside = (path: string) => (file.name === '' ? path : `${path}/${file.name}`);
    const name = nameFor(this.#stackName, inside(source.relative));
    const key = this.#keyOf(name);
    const kind = isPrivate(file) ? 'secrets' : 'configs';
    this.objects[kind][key] = {
      name,
      ...(file.bytes > 0 ? { file: escaped(inside(source.path)) } : emptyFile),
    };
    // Omit the file's owner where it doesn't affect access, because the owner differs between client machines.
    const hasOwner = isPrivate(file) || (file.mode & 0o101) === 0o100;
    const owner = hasOwner && { uid: String(file.uid), gid: String(file.gid) };
    const reference = { source: key, target: escaped(target), mode: `0${file.mode.toString(8)}`, ...owner };
    parts[kind].push(reference);
  }

  #keyOf(name: string): string {
    return name.startsWith(`${this.#stackName}_`) ? name.slice(this.#stackName.length + 1) : name;
  }
}

/** Adds `targets` to the list in a label of the service. */
function withTargets(service: ProjectService, label: string, targets: readonly string[]): ProjectService {
  if (targets.length === 0) return service;
  const { deploy } = service;
  const list = [deploy?.labels?.[label] ?? [], targets.map(escaped)].flat().join(',');
  return { ...service, deploy: { ...deploy, labels: { ...deploy?.labels, [label]: list } } };
}

function emptyDirectory(target: string): ProjectMount {
  return { type: 'tmpfs', target: escaped(target), read_only: true, tmpfs: { mode: 0o755 } };
}
