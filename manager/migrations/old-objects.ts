/**
 * Gives objects that earlier releases stored their present form. In: an object from a snapshot or a log entry. Out: the object that the store keeps.
 * This needs no log entry, so it also works while a manager of the previous release leads. Pure.
 */
import { isIP } from 'node:net';
import type { Service, ServiceSpec, Stack } from '../../proto/objects/objects.ts';
import type { ServiceChangeRecord } from '../../proto/objects/service.ts';
import { isRemovedStack } from '../model/images/project-images.ts';
import type { AnyObject, Kind, ObjectOf } from '../model/tables.ts';

/** Returns `object` itself if it has the present form. */
export function presentForm(kind: Kind, object: AnyObject): AnyObject {
  switch (kind) {
    case 'service':
      return presentService(object as Service);
    case 'revision':
      return withValidNameservers(object as ObjectOf['revision']);
    case 'stack':
      return presentStack(object as Stack);
    default:
      return object;
  }
}

function presentService(stored: Service): Service {
  let service = withValidNameservers(stored);
  const { PreviousSpec, Private } = service;
  if (PreviousSpec && hasInvalidNameserver(PreviousSpec))
    service = { ...service, PreviousSpec: withValidNameservers({ Spec: PreviousSpec }).Spec };
  if (!Private.History?.some(({ Update }) => !Update)) return service;
  return { ...service, Private: { ...Private, History: Private.History.map(presentRecord) } };
}

function hasInvalidNameserver(spec: ServiceSpec): boolean {
  return spec.TaskTemplate.ContainerSpec?.DNSConfig?.Nameservers?.some((server) => !isIP(server)) ?? false;
}

/** Releases up to 0.2.0 accepted any text as a nameserver. The docker CLI 29 can't parse a list that contains such a service. */
function withValidNameservers<T extends { Spec: ServiceSpec }>(object: T): T {
  if (!hasInvalidNameserver(object.Spec)) return object;
  const Spec = structuredClone(object.Spec);
  const config = Spec.TaskTemplate.ContainerSpec.DNSConfig!;
  config.Nameservers = config.Nameservers!.filter((server) => isIP(server));
  return { ...object, Spec };
}

/** The first field that can contain a password, and all that follows it, because the end of a value can't be found in the text. */
const secretFields =
  /\b(Env|LogDriver|Mounts|Networks|Command|Args|Healthcheck|Labels(?!\.shoal\.|\.com\.docker\.))\b.*/s;

/** Releases up to 0.3.0 stored a change only as a sentence. It stays in `What`, which is shown only to those who may see the values and ask for them. */
function presentRecord(record: ServiceChangeRecord): ServiceChangeRecord {
  if (record.Update) return record;
  return { ...record, Update: { Summary: record.What.replace(secretFields, '$1: (hidden)'), Changes: [] } };
}

/** Release 0.1.0 stored only the earlier deployments of a stack. */
function presentStack(stack: Stack): Stack {
  if (stack.Deployment || isRemovedStack(stack)) return stack;
  return { ...stack, Deployment: { Number: stack.History.length + 1, DeployedAt: stack.UpdatedAt } };
}
