/** Applies the rule of proto/objects/secret-values.ts to stored services, for the role `view` and the audit log. */

import type { Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import { markingDifferences, serviceWithoutSecrets } from '../../../proto/objects/secret-values.ts';
import type { ServiceChangeRecord } from '../../../proto/objects/service.ts';
import {
  changeLine,
  fieldChanges,
  lineWithoutSecrets,
  updateLine,
  updateWithoutSecrets,
} from '../../../proto/objects/spec-diff.ts';

export function redactedService(service: Service): Service {
  const { Spec, PreviousSpec, Private } = service;
  return {
    ...service,
    Spec: serviceWithoutSecrets(Spec, { keepsLabels: true }),
    ...(PreviousSpec && { PreviousSpec: serviceWithoutSecrets(PreviousSpec, { keepsLabels: true }) }),
    Private: { ...Private, History: (Private.History ?? []).map(redactedRecord) },
  };
}

/** Update progress is computed by comparing revisions, so values that differ from the `present` ones must not look equal. */
export function redactedRevision(spec: ServiceSpec, present: ServiceSpec): ServiceSpec {
  const hide = markingDifferences((hiding) => serviceWithoutSecrets(present, hiding), '(earlier value)');
  return serviceWithoutSecrets(spec, { hide, keepsLabels: true });
}

function redactedRecord(record: ServiceChangeRecord): ServiceChangeRecord {
  const Update = updateWithoutSecrets(record.Update);
  return { ...record, What: updateLine(Update, lineWithoutSecrets), Update };
}

/** Returns the spec differences for the audit log. A new service is compared with a service that has no settings. */
export function auditedDifferences(before: ServiceSpec | undefined, after: ServiceSpec): string[] {
  const empty = {
    Name: after.Name,
    Labels: {},
    Mode: {},
    TaskTemplate: { ContainerSpec: { Image: '(not set)' } },
  };
  const old = before ?? empty;
  const hide = markingDifferences((hiding) => serviceWithoutSecrets(old, hiding), '(new value)');
  return fieldChanges(serviceWithoutSecrets(old), serviceWithoutSecrets(after, { hide })).map(changeLine);
}
