/** The tables of the store as data: the kinds of objects, their indexes, and which names must be unique. */

import { isIngressPort, needsIngress, portKey } from '../../proto/networks/published-ports.ts';
import {
  type Cluster,
  type ClusterNode,
  type Config,
  type Network,
  type Secret,
  type Service,
  type ServiceMode,
  type ServiceRevision,
  type Stack,
  stackLabel,
  type Task,
} from '../../proto/objects/objects.ts';
import { dependencyNames } from '../../proto/options/service-options.ts';

export interface ObjectOf {
  cluster: Cluster;
  node: ClusterNode;
  service: Service;
  revision: ServiceRevision;
  task: Task;
  stack: Stack;
  network: Network;
  secret: Secret;
  config: Config;
}

export type Kind = keyof ObjectOf;
export type AnyObject = ObjectOf[Kind];
export type IdOf<K extends Kind> = ObjectOf[K]['ID'];

export const kinds: readonly Kind[] = [
  'cluster',
  'node',
  'service',
  'revision',
  'task',
  'stack',
  'network',
  'secret',
  'config',
];

/** The keys of an object in an index. */
type KeysOf<T> = (object: T) => readonly string[];

/** An index of a kind's objects. `reads` are the only fields that determine the keys. */
export interface TableIndex<T> {
  readonly reads: readonly (keyof T)[];
  readonly keysOf: KeysOf<T>;
  /** Keys are mostly unique and not chosen by users; see HashedIndex. */
  readonly isHashed: boolean;
}

interface Table<T> {
  /** Whether names are unique among objects of the kind. */
  readonly uniqueName: boolean;
  readonly indexes: Readonly<Record<string, TableIndex<T>>>;
}

/** Defines an index. The types ensure that `keysOf` uses only the fields in `reads`. */
function by<T, F extends keyof T>(
  reads: readonly F[],
  keysOf: KeysOf<Pick<T, F>>,
  { isHashed = false } = {},
): TableIndex<T> {
  return { reads, keysOf, isHashed };
}

const some = (value: string | undefined): readonly string[] =>
  value === undefined || value === '' ? [] : [value];
const stackOf = (labels: Record<string, string>): readonly string[] => some(labels[stackLabel]);

function uniqueStrings(values: Iterable<string>): readonly string[] {
  return [...new Set(values)];
}

/** The indexes of each kind, by name, as used with View.find(kind, index, key). */
export const tables: { readonly [K in Kind]: Table<ObjectOf[K]> } = {
  cluster: { uniqueName: false, indexes: { name: by(['Spec'], ({ Spec }) => [Spec.Name]) } },
  node: {
    uniqueName: false,
    indexes: {
      /** By hostname. */
      name: by(['Description'], ({ Description }) => some(Description.Hostname)),
      role: by(['Spec'], ({ Spec }) => [Spec.Role]),
      /** By the request of its present certificate. */
      request: by(['Private'], ({ Private }) => some(Private.Certificate?.Csr)),
      state: by(['Status'], ({ Status }) => [Status.State]),
      /** Networks on which the node has an address of its own. */
      network: by(['Attachments'], ({ Attachments }) =>
        (Attachments ?? []).map(({ NetworkID }) => NetworkID),
      ),
    },
  },
  service: {
    uniqueName: true,
    indexes: {
      name: by(['Spec'], ({ Spec }) => [Spec.Name]),
      stack: by(['Spec'], ({ Spec }) => stackOf(Spec.Labels)),
      network: by(['Spec'], ({ Spec }) =>
        uniqueStrings((Spec.TaskTemplate.Networks ?? []).map((network) => network.Target)),
      ),
      secret: by(['Spec'], ({ Spec }) =>
        uniqueStrings((Spec.TaskTemplate.ContainerSpec.Secrets ?? []).map((ref) => ref.SecretID)),
      ),
      config: by(['Spec'], ({ Spec }) =>
        uniqueStrings((Spec.TaskTemplate.ContainerSpec.Configs ?? []).map((ref) => ref.ConfigID)),
      ),
      /** Ports published on the hosts of its tasks; see portKey. */
      hostPort: by(['Spec'], ({ Spec }) =>
        uniqueStrings(
          (Spec.EndpointSpec?.Ports ?? [])
            .filter((port) => !isIngressPort(port) && port.PublishedPort)
            .map(portKey),
        ),
      ),
      /** `true` for those that publish ports in ingress mode. */
      ingress: by(['Spec'], ({ Spec }) => (needsIngress(Spec) ? ['true'] : [])),
      /** The names of services that it may depend on; see dependencies.ts. */
      dependency: by(['Spec'], ({ Spec }) => dependencyNames(Spec.Labels)),
      /** The field of Spec.Mode that is set; `Replicated` when none is, as in Docker. */
      mode: by(['Spec'], ({ Spec }) => [modeName(Spec.Mode)]),
    },
  },
  revision: {
    uniqueName: false,
    indexes: { service: by(['ServiceID'], ({ ServiceID }) => [ServiceID]) },
  },
  task: {
    uniqueName: false,
    indexes: {
      service: by(['ServiceID'], ({ ServiceID }) => [ServiceID]),
      revision: by(['RevisionID'], ({ RevisionID }) => [RevisionID]),
      node: by(['NodeID'], ({ NodeID }) => some(NodeID)),
      desiredState: by(['DesiredState'], ({ DesiredState }) => [DesiredState]),
      /** Observed state. */
      state: by(['Status'], ({ Status }) => [Status.State]),
      /** `serviceId/slot` for replicated tasks, `serviceId@nodeId` for global ones. */
      slot: by(['ServiceID', 'Slot', 'NodeID'], (task) => [slotKey(task)], { isHashed: true }),
      network: by(['NetworksAttachments'], ({ NetworksAttachments }) =>
        (NetworksAttachments ?? []).map((attachment) => attachment.NetworkID),
      ),
    },
  },
  stack: {
    uniqueName: true,
    indexes: {
      name: by(['Spec'], ({ Spec }) => [Spec.Name]),
      /** The revisions of services in its deployments. */
      revision: by(['Deployment', 'History'], ({ Deployment, History }) =>
        uniqueStrings([Deployment, ...History].flatMap((one) => one?.Revisions ?? [])),
      ),
    },
  },
  network: {
    uniqueName: true,
    indexes: {
      name: by(['Spec'], ({ Spec }) => [Spec.Name]),
      stack: by(['Spec'], ({ Spec }) => stackOf(Spec.Labels)),
      /** `true` for the ingress network. */
      ingress: by(['Spec'], ({ Spec }) => (Spec.Ingress ? ['true'] : [])),
    },
  },
  secret: {
    uniqueName: true,
    indexes: {
      name: by(['Spec'], ({ Spec }) => [Spec.Name]),
      stack: by(['Spec'], ({ Spec }) => stackOf(Spec.Labels)),
    },
  },
  config: {
    uniqueName: true,
    indexes: {
      name: by(['Spec'], ({ Spec }) => [Spec.Name]),
      stack: by(['Spec'], ({ Spec }) => stackOf(Spec.Labels)),
    },
  },
};

/** An index by name; undefined when the kind has none of that name. */
export function indexOf<K extends Kind>(kind: K, name: string): TableIndex<ObjectOf[K]> | undefined {
  return (tables[kind].indexes as Readonly<Record<string, TableIndex<ObjectOf[K]>>>)[name];
}

/** The key of a task's slot: its service and slot number, or its node for a global service. */
export function slotKey(task: Pick<Task, 'ServiceID' | 'Slot' | 'NodeID'>): string {
  return task.Slot === undefined
    ? `${task.ServiceID}@${task.NodeID ?? ''}`
    : `${task.ServiceID}/${task.Slot}`;
}

/** A service's mode; replicated when none is set, as in Docker. */
export function modeName(mode: ServiceMode): keyof ServiceMode {
  if (mode.Global) return 'Global';
  if (mode.GlobalJob) return 'GlobalJob';
  return mode.ReplicatedJob ? 'ReplicatedJob' : 'Replicated';
}

/** An object's name; undefined for kinds without names. */
export function nameOf<K extends Kind>(kind: K, object: ObjectOf[K]): string | undefined {
  return indexOf(kind, 'name')?.keysOf(object)[0];
}
