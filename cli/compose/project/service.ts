/** Translates a project's service to a stack file's service, and adds the settings that stack files can't express to its spec. */
import type { ContainerSpec, Mount, ServiceSpec, TaskSpec } from '../../../proto/objects/objects.ts';
import { cdiName } from '../../../proto/options/privileges.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { present } from '../scope.ts';
import { builderOf, imageNameOf } from './builds.ts';
import { withSettingsAsLabel } from './container-settings.ts';
import { translateDeploy } from './deploy.ts';
import { translateConnections } from './networks.ts';
import {
  anonymousVolumePrefix,
  type FileReference,
  isAnonymous,
  mapValues,
  type Project,
  type ProjectMount,
  type ProjectService,
  type Section,
} from './project.ts';
import { refusedKeys, refusedMountTypes, unsupported } from './refusals.ts';
import type { Translation } from './translation.ts';

/** Keys that are not copied, because Compose has resolved them, a cluster doesn't need them, or they are translated to other keys. */
const consumedKeys = new Set([
  ...[
    'attach',
    'build',
    'develop',
    'env_file',
    'expose',
    'label_file',
    'profiles',
    'pull_policy',
    'pull_refresh_after',
  ],
  ...['container_name', 'depends_on', 'links', 'network_mode', 'platform', 'restart', 'scale'],
  ...['cpu_period', 'cpu_quota', 'cpus', 'mem_limit', 'mem_reservation', 'pids_limit'],
  ...['dns_opt', 'group_add', 'mem_swappiness', 'memswap_limit'],
  ...['post_start', 'pre_stop'],
]);

/** Keys that engines on Linux ignore too. */
const windowsKeys = ['cpu_count', 'cpu_percent'];

/** Values that an engine with its default settings uses anyway, as JSON. */
const defaultValues: Readonly<Record<string, string>> = {
  credential_spec: '{}',
  runtime: '"runc"',
  userns_mode: '"host"',
};
const defaultSecurityOption = /^((no-new-privileges|writable-cgroups)[:=]false|apparmor[:=]docker-default)$/;

export function translateService(translation: Translation, name: string, original: ProjectService): Section {
  const service = withSettingsAsLabel(translation, name, original);
  checkImage(translation, name, service);
  checkSecurityOptions(translation, name, service);
  const passed = Object.entries(service).filter(([key, value]) => isPassedOn(translation, name, key, value));
  return {
    ...Object.fromEntries(passed),
    ...commandOf(translation, name, service),
    ...translateConnections(translation, name, service),
    configs: service.configs?.map((file) => withMode(translation, 'configs', file)),
    secrets: service.secrets?.map((file) => withMode(translation, 'secrets', file)),
    deploy: translateDeploy(translation, name, service),
    devices: service.devices?.map(deviceOf),
    // Escape template syntax, because agents would expand it, and Compose has no templates.
    environment:
      service.environment &&
      mapValues(service.environment, (value) => value?.replaceAll('{{', '{{"{{"}}') ?? null),
    healthcheck: service.healthcheck?.disable ? { disable: true } : service.healthcheck,
    image: imageNameOf(translation.project.name, name, service),
    security_opt: service.security_opt?.filter((option) => !defaultSecurityOption.test(option)),
    tmpfs: service.tmpfs?.map((entry) => entry.replace(execOption, '')),
    // Restore limits of 0, which Compose omits from its output.
    ulimits:
      service.ulimits &&
      mapValues(service.ulimits, (limit) =>
        typeof limit === 'object' ? { soft: 0, hard: 0, ...limit } : limit,
      ),
    volumes: service.volumes?.flatMap((mount, index) => mountOf(translation, name, mount, index)),
  };
}

function isPassedOn(translation: Translation, name: string, key: string, value: unknown): boolean {
  const path = ['services', name, key];
  if (Object.hasOwn(defaultValues, key) && defaultValues[key] === JSON.stringify(value)) return false;
  if (windowsKeys.includes(key)) translation.warn(path, 'ignored: it is for Windows containers; set cpus');
  else if (Object.hasOwn(refusedKeys, key)) translation.refuse(path, unsupported(refusedKeys[key]!));
  else if ((key === 'pid' || key === 'ipc') && /^(service|container):/.test(String(value))) {
    translation.refuse(
      path,
      "a task can't share a namespace with another container: run both programs in one container",
    );
  } else return !consumedKeys.has(key);
  return false;
}

function checkImage(
  translation: Translation,
  name: string,
  { image, pull_policy: policy }: ProjectService,
): void {
  const path = ['services', name];
  const isBuilt = () => builderOf(translation.project, translation.allServices, name) !== undefined;
  if (image && /[^\w.:@/[\]-]|[:/]$/.test(image)) {
    translation.refuse(
      [...path, 'image'],
      `"${image}" is not the name of an image: write [REGISTRY/]NAME[:TAG], and set the variables that it uses`,
    );
  } else if ((policy === 'never' || policy === 'build') && !isBuilt()) {
    translation.refuse(
      [...path, 'pull_policy'],
      `nodes always try to pull an image that the project doesn't build: run \`${shoal} image push ${image}\`, and remove this key`,
    );
  }
}

function checkSecurityOptions(translation: Translation, name: string, service: ProjectService): void {
  if (!service.security_opt?.some((option) => /^seccomp[:=](?!unconfined$|builtin$)/.test(option))) return;
  translation.refuse(
    ['services', name, 'security_opt'],
    `a seccomp profile ${unsupported("set seccomp-profile in the engines' daemon.json, or use seccomp=unconfined")}`,
  );
}

/** In a spec, an empty entrypoint selects the image's entrypoint. */
function commandOf(translation: Translation, name: string, { entrypoint, command }: ProjectService): Section {
  if (entrypoint?.length !== 0) return { entrypoint: entrypoint ?? undefined, command: command ?? undefined };
  if (!command?.length) {
    translation.refuse(
      ['services', name, 'entrypoint'],
      "an empty entrypoint needs a command: set command to the image's command",
    );
  }
  return { entrypoint: command ?? undefined, command: undefined };
}

/** Compose mounts the file itself, so a script stays executable. */
function withMode(translation: Translation, kind: 'configs' | 'secrets', use: FileReference): FileReference {
  const path = translation.project[kind]?.[use.source]?.file;
  return use.mode === undefined && path && translation.isExecutable(path) ? { ...use, mode: 0o555 } : use;
}

/** Compose splits a CDI name like a path: the target repeats the name, or has the part after a colon. */
function deviceOf(device: NonNullable<ProjectService['devices']>[number]): string {
  if (typeof device === 'string') return device;
  const { source, target, permissions } = device;
  return (cdiName.test(source) ? [...new Set([source, target])] : [source, target, permissions]).join(':');
}

function mountOf(translation: Translation, name: string, mount: ProjectMount, index: number): Section[] {
  const path = ['services', name, 'volumes', index];
  if (Object.hasOwn(refusedMountTypes, mount.type)) {
    translation.refuse([...path, 'type'], `${mount.type} ${unsupported(refusedMountTypes[mount.type]!)}`);
    return [];
  }
  if (!mount.target.startsWith('/')) {
    translation.refuse(
      path,
      `the target ${mount.target} is not an absolute path. If the volume's name has one letter, Compose reads it as a Windows drive: use a longer name`,
    );
    return [];
  }
  const source = isAnonymous(mount) ? anonymousVolume(translation.project, name, mount) : mount.source;
  // Compose prints a volume's `:z` option under `bind`. Drop it, because engines add SELinux labels to volumes anyway.
  const bind = mount.type === 'bind' && mount.bind ? { ...mount.bind, selinux: undefined } : undefined;
  return [{ ...mount, source, bind, volume: mount.volume && { ...mount.volume, labels: undefined } }];
}

/** Names an anonymous volume. Compose reuses such a volume for a replacement container, but tasks can reuse only named volumes. */
function anonymousVolume(project: Project, name: string, mount: ProjectMount): string {
  return `${anonymousVolumePrefix(project.name, name, mount)}{{.Task.Slot}}`;
}

/** The top-level volumes for the mounts without a source. As under Compose, the labels of other mounts have no effect. */
export function anonymousVolumesOf(project: Project): Section {
  const entries = Object.entries(project.services).flatMap(([service, { volumes = [] }]) =>
    volumes.filter(isAnonymous).map((mount) => {
      const name = anonymousVolume(project, service, mount);
      return [name, { name, labels: mount.volume?.labels }];
    }),
  );
  return Object.fromEntries(entries);
}

const execOption = /(?<=[:,])exec(,|$)/;

/** Adds to `spec` the settings of `service` for which stack files have no key. */
export function withProjectOnlySettings(spec: ServiceSpec, service: ProjectService): ServiceSpec {
  const { ContainerSpec: container, Resources: resources } = spec.TaskTemplate;
  const executable = (service.tmpfs ?? [])
    .filter((entry) => execOption.test(entry))
    .map((entry) => entry.split(':')[0]);
  const withExec = (mount: Mount): Mount =>
    mount.Type === 'tmpfs' && executable.includes(mount.Target)
      ? { ...mount, TmpfsOptions: { ...mount.TmpfsOptions, Options: [['exec']] } }
      : mount;
  const swap = swapOf(service, resources?.Limits?.MemoryBytes);
  const TaskTemplate = present<TaskSpec>({
    ...spec.TaskTemplate,
    Resources: Object.keys(swap).length > 0 ? { ...resources, ...swap } : resources,
    ContainerSpec: present<ContainerSpec>({
      ...container,
      Groups: service.group_add,
      DNSConfig: service.dns_opt ? { ...container.DNSConfig, Options: service.dns_opt } : container.DNSConfig,
      Mounts: container.Mounts?.map(withExec),
    }),
  });
  return { ...spec, TaskTemplate };
}

type Resources = NonNullable<TaskSpec['Resources']>;

/** Converts Compose's swap limit, which covers memory plus swap and has no effect without a memory limit. */
function swapOf(
  { memswap_limit: limit, mem_swappiness: swappiness }: ProjectService,
  memoryBytes = 0,
): Resources {
  const total = Number(limit ?? 0);
  const swapBytes = total < 0 ? -1 : Math.max(0, total - memoryBytes);
  return present<Resources>({
    SwapBytes: total !== 0 && memoryBytes > 0 ? swapBytes : undefined,
    MemorySwappiness: swappiness === undefined ? undefined : Number(swappiness),
  });
}
