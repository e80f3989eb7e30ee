/** The stored kinds of services: the service, its revisions and its tasks. */

import { storedReferenceOf } from '../../../proto/images/cluster-images.ts';
import { hasPortAddresses } from '../../../proto/networks/port-addresses.ts';
import { isIngressPort, needsIngress, portKey } from '../../../proto/networks/published-ports.ts';
import type { Service, ServiceMode, ServiceRevision, Task } from '../../../proto/objects/objects.ts';
import { certificateSecretNames, dependencyNames } from '../../../proto/options/service-options.ts';
import { volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { hasRoutes, routesOf } from '../../../proto/routes/route.ts';
import {
  auditedDifferences,
  markingDifferences,
  redactedService,
  redactedSpec,
} from '../services/redaction.ts';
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
    /** Ports published on the hosts of its tasks; see portKey. */
    hostPort: by(['Spec'], ({ Spec }) =>
      unique(
        (Spec.EndpointSpec?.Ports ?? [])
          .filter((port) => !isIngressPort(port) && port.PublishedPort)
          .map(portKey),
      ),
    ),
    /**
     * `true` for those that have routes, or publish ports in ingress mode or on an address. A node has the rule that guards
     * 127.0.0.1 only while it has a network.
     */
    ingress: by(['Spec'], ({ Spec }) => (needsIngress(Spec) || hasPortAddresses(Spec) ? ['true'] : [])),
    /** `true` for those that have routes. */
    routes: by(['Spec'], ({ Spec }) => (hasRoutes(Spec) ? ['true'] : [])),
    routeHost: by(['Spec'], ({ Spec }) => unique(routesOf(Spec.Labels).map(({ host }) => host))),
    /** The names of secrets that it may take certificates from. */
    certificateSecret: by(['Spec'], ({ Spec }) => unique(certificateSecretNames(Spec.Labels))),
    /** The names of services that it may depend on; see dependencies.ts. */
    dependency: by(['Spec'], ({ Spec }) => dependencyNames(Spec.Labels)),
    /** The volumes that it mounts; see volumeKey. */
    volume: by(['ID', 'Spec'], ({ ID, Spec }) =>
      unique(volumeMountsOf(Spec, ID).map(({ nameIn }) => volumeKey(nameIn(1)))),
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
  audit: (before, after) => auditedDifferences(before?.Spec, after.Spec),
};

/** A change of the autoscaler's own data is no event. */
function serviceEvent(before: Service, after: Service): Attributes | undefined {
  const imageOf = ({ Spec }: Service) => Spec.TaskTemplate.ContainerSpec?.Image;
  const isInternal =
    !isSame(before.Private.Autoscale, after.Private.Autoscale) &&
    isSame(before.Spec, after.Spec) &&
    isSame(before.UpdateStatus, after.UpdateStatus);
  if (isInternal) return undefined;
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
    /** Only images that the cluster keeps. */
    image: by(['Spec'], ({ Spec }) => some(storedReferenceOf(Spec.TaskTemplate.ContainerSpec?.Image ?? ''))),
  },
  uniqueName: false,
  access: {
    seenBy: 'view',
    stackOf: (object, services) => stackByLabel(services.get('service', object.ServiceID) ?? object),
    redacted(object, role, services) {
      if (role !== 'view') return object;
      // The progress of an update is found by comparing revisions, so values that differ must still differ.
      const present = services.get('service', object.ServiceID) ?? object;
      return {
        ...object,
        Spec: redactedSpec(object.Spec, markingDifferences(present.Spec, '(earlier value)')),
      };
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
    /** Observed state. */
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
      // Tasks outlive their service for a moment.
      const labelled = services.get('service', ServiceID) ?? services.get('revision', RevisionID);
      return labelled && stackByLabel(labelled);
    },
  },
  events: false,
  audit: false,
};

/** The key of a task's slot: `serviceId/slot`, or `serviceId@nodeId` for a global service. */
export function slotKey({ ServiceID, Slot, NodeID }: Pick<Task, 'ServiceID' | 'Slot' | 'NodeID'>): string {
  return Slot === undefined ? `${ServiceID}@${NodeID ?? ''}` : `${ServiceID}/${Slot}`;
}

/** The key of a volume in the index of services: its name without numbers, which may be those of slots. */
export function volumeKey(name: string): string {
  return name.replace(/\d+/g, '#');
}

/** A service's mode; replicated when none is set, as in Docker. */
export function modeName(mode: ServiceMode): keyof ServiceMode {
  if (mode.Global) return 'Global';
  if (mode.GlobalJob) return 'GlobalJob';
  return mode.ReplicatedJob ? 'ReplicatedJob' : 'Replicated';
}
