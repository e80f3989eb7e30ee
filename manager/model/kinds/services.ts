/** Declares how the store handles services, their revisions, tasks and failures. */

import { storedReferenceOf } from '../../../proto/images/cluster-images.ts';
import { hasPortAddresses } from '../../../proto/networks/port-addresses.ts';
import { isIngressPort, needsIngress, portKey } from '../../../proto/networks/published-ports.ts';
import type { Failure } from '../../../proto/objects/failure.ts';
import type { Service, ServiceMode, ServiceRevision, Task } from '../../../proto/objects/objects.ts';
import { errorPageNames, routeSecretNames } from '../../../proto/options/route-options.ts';
import { dependencyNames, isOneOff } from '../../../proto/options/service-options.ts';
import { volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { hasRoutes, routesOf } from '../../../proto/routes/route.ts';
import { writtenVolumesOf } from '../../../proto/volumes/sent-files.ts';
import { auditedDifferences, redactedRevision, redactedService } from '../services/redaction.ts';
import {
  type Attributes,
  by,
  changed,
  isSame,
  partOfStack,
  type StoredKind,
  some,
  stackByLabel,
  unique,
} from './kind.ts';

export const service: StoredKind<Service> = {
  since: 1,
  indexes: {
    ...partOfStack<Service>().indexes,
    network: by(['Spec'], ({ Spec }) =>
      unique((Spec.TaskTemplate.Networks ?? []).map(({ Target }) => Target)),
    ),
    secret: by(['Spec'], ({ Spec }) =>
      unique((Spec.TaskTemplate.ContainerSpec.Secrets ?? []).map(({ SecretID }) => SecretID)),
    ),
    config: by(['Spec'], ({ Spec }) =>
      unique((Spec.TaskTemplate.ContainerSpec.Configs ?? []).map(({ ConfigID }) => ConfigID)),
    ),
    /** Indexes services by the ports that they publish on their tasks' hosts; see portKey. */
    hostPort: by(['Spec'], ({ Spec }) =>
      unique(
        (Spec.EndpointSpec?.Ports ?? [])
          .filter((port) => !isIngressPort(port) && port.PublishedPort)
          .map(portKey),
      ),
    ),
    /**
     * The key is `true` for services that have routes, or publish ports in ingress mode or on a specific address. The last case is included because a
     * node installs the rule that protects 127.0.0.1 only while it is attached to a network.
     */
    ingress: by(['Spec'], ({ Spec }) => (needsIngress(Spec) || hasPortAddresses(Spec) ? ['true'] : [])),
    /** The key is `true` for services that have routes. */
    routes: by(['Spec'], ({ Spec }) => (hasRoutes(Spec) ? ['true'] : [])),
    /** The key is `true` for services that have a route with the option `auth`. */
    routeAuth: by(['Spec'], ({ Spec }) => (routesOf(Spec.Labels).some(({ auth }) => auth) ? ['true'] : [])),
    routeHost: by(['Spec'], ({ Spec }) => unique(routesOf(Spec.Labels).map(({ host }) => host))),
    /** Indexes services by the names of the secrets that may hold their routes' certificates or passwords. */
    routeSecret: by(['Spec'], ({ Spec }) => unique(routeSecretNames(Spec.Labels))),
    /** Indexes services by the names of the configs that may hold their routes' error page. */
    errorPage: by(['Spec'], ({ Spec }) => errorPageNames(Spec.Labels)),
    /** Indexes services by the names of their possible dependencies; see dependencies.ts. */
    dependency: by(['Spec'], ({ Spec }) => dependencyNames(Spec.Labels)),
    /** Indexes services by the names of the volumes that they mount and of their paths' pins, or by volumeKey if the name depends on the task. */
    volume: by(['ID', 'Spec'], ({ ID, Spec }) =>
      unique([
        ...volumeMountsOf(Spec, ID).flatMap(({ scope, nameIn, pin }) => [
          scope === 'service' ? nameIn(1) : volumeKey(nameIn(1)),
          ...(pin ? [pin] : []),
        ]),
        ...writtenVolumesOf(Spec),
      ]),
    ),
    mode: by(['Spec'], ({ Spec }) => [modeName(Spec.Mode)]),
  },
  uniqueName: true,
  access: {
    seenBy: 'view',
    stackOf: stackByLabel,
    redacted: (object, role) => (role === 'view' ? redactedService(object) : object),
  },
  events: serviceEvent,
  audit: (before, after) =>
    before && before.IsStopped !== after.IsStopped
      ? [after.IsStopped ? 'stopped' : 'started']
      : auditedDifferences(before?.Spec, after.Spec),
};

/** A change that affects only the autoscaler's state or a one-off container's lease produces no event. */
function serviceEvent(before: Service, after: Service): Attributes | undefined {
  const imageOf = ({ Spec }: Service) => Spec.TaskTemplate.ContainerSpec?.Image;
  const isInternal =
    !isSame(before.Private.Autoscale, after.Private.Autoscale) &&
    isSame(before.Spec, after.Spec) &&
    isSame(before.UpdateStatus, after.UpdateStatus);
  if (isInternal || isOneOff(after.Spec)) return undefined;
  return {
    ...changed('image', imageOf(before), imageOf(after)),
    ...changed('replicas', before.Spec.Mode.Replicated?.Replicas, after.Spec.Mode.Replicated?.Replicas),
    ...(after.UpdateStatus && changed('updatestate', before.UpdateStatus?.State, after.UpdateStatus.State)),
  };
}

export const revision: StoredKind<ServiceRevision> = {
  since: 1,
  indexes: {
    service: by(['ServiceID'], ({ ServiceID }) => [ServiceID]),
    /** This index covers only images that are stored in the cluster. */
    image: by(['Spec'], ({ Spec }) => some(storedReferenceOf(Spec.TaskTemplate.ContainerSpec?.Image ?? ''))),
  },
  uniqueName: false,
  access: {
    seenBy: 'view',
    stackOf: (object, services) => stackByLabel(services.get('service', object.ServiceID) ?? object),
    redacted(object, role, services) {
      if (role !== 'view') return object;
      const present = services.get('service', object.ServiceID) ?? object;
      return { ...object, Spec: redactedRevision(object.Spec, present.Spec) };
    },
  },
  events: false,
  audit: false,
};

export const task: StoredKind<Task> = {
  since: 1,
  indexes: {
    service: by(['ServiceID'], ({ ServiceID }) => [ServiceID]),
    revision: by(['RevisionID'], ({ RevisionID }) => [RevisionID]),
    node: by(['NodeID'], ({ NodeID }) => some(NodeID)),
    desiredState: by(['DesiredState'], ({ DesiredState }) => [DesiredState]),
    /** Indexes tasks by their observed state. */
    state: by(['Status'], ({ Status }) => [Status.State]),
    slot: by(['ServiceID', 'Slot', 'NodeID'], (object) => [slotKey(object)], { isHashed: true }),
    network: by(['NetworksAttachments'], ({ NetworksAttachments }) =>
      (NetworksAttachments ?? []).map(({ NetworkID }) => NetworkID),
    ),
  },
  uniqueName: false,
  access: {
    seenBy: 'view',
    stackOf({ ServiceID, RevisionID }, services) {
      // Uses the revision if the service is gone, because tasks remain briefly after their service is removed.
      const labelled = services.get('service', ServiceID) ?? services.get('revision', RevisionID);
      return labelled && stackByLabel(labelled);
    },
  },
  events: false,
  audit: false,
};

export const failure: StoredKind<Failure> = {
  since: 5,
  indexes: { service: by(['ServiceID'], ({ ServiceID }) => [ServiceID]) },
  uniqueName: false,
  access: {
    seenBy: 'view',
    stackOf({ ServiceID }, services) {
      const owner = services.get('service', ServiceID);
      return owner && stackByLabel(owner);
    },
  },
  events: false,
  audit: false,
};

/** The key of a task's slot: `serviceId/slot`, or `serviceId@nodeId` for a global service. */
export function slotKey({ ServiceID, Slot, NodeID }: Pick<Task, 'ServiceID' | 'Slot' | 'NodeID'>): string {
  return Slot === undefined ? `${ServiceID}@${NodeID ?? ''}` : `${ServiceID}/${Slot}`;
}

/** Returns a volume's key in the index of services: its name without digits, because digits may be slot numbers. */
export function volumeKey(name: string): string {
  return name.replace(/\d+/g, '#');
}

/** A service's mode; replicated when none is set, as in Docker. */
export function modeName(mode: ServiceMode): keyof ServiceMode {
  if (mode.Global) return 'Global';
  if (mode.GlobalJob) return 'GlobalJob';
  return mode.ReplicatedJob ? 'ReplicatedJob' : 'Replicated';
}
