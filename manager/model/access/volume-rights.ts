/** The grants that a caller needs for the named volumes of a service. */

import type { Caller } from '../../../proto/objects/access.ts';
import type { Service, ServiceSpec, VolumeCopy } from '../../../proto/objects/objects.ts';
import type { Need } from '../../../proto/options/host-access.ts';
import { volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { isDirectoryName } from '../../../proto/syntax/host-directory.ts';
import { withoutOldCopySuffix } from '../../../proto/volumes/copy-names.ts';
import { writtenVolumesOf } from '../../../proto/volumes/sent-files.ts';
import { volumeKey } from '../tables.ts';
import type { View } from '../view.ts';
import { copyOn } from '../volumes/copies.ts';
import { usersOf } from '../volumes/users.ts';
import { grantFor, hasStack, stackOf, stackOfName } from './ownership.ts';

export function volumeNeeds(view: View, caller: Caller, spec: ServiceSpec): Need[] {
  return sourcesOf(spec).flatMap((source): Need[] => {
    const grant = grantFor('volume', source);
    if (caller.Grants.includes(grant)) return [];
    const names = namesOfSource(spec, source);
    if (!isOwnVolume(view, caller, spec, source, names))
      return [[grant, `uses volume ${source} from outside of its stack`]];
    // An engine keeps an existing volume's options, so mounting the volume by name gives access to its directory or device.
    return hasDriver(view, names)
      ? [['bind-mounts', `uses volume ${source}, which has a driver or its options`]]
      : [];
  });
}

/** Checks the volume's name instead of its record, because a directory's snapshots remain after the record is removed. */
export function directoryNeeds(name: string): Need[] {
  return isDirectoryName(name) ? [['bind-mounts', 'is a host directory']] : [];
}

function sourcesOf(spec: ServiceSpec): string[] {
  const mounted = (spec.TaskTemplate.ContainerSpec.Mounts ?? []).flatMap(({ Type, Source }) =>
    Type === 'volume' && Source ? [Source] : [],
  );
  return [...mounted, ...writtenVolumesOf(spec)];
}

/** The volume name of a mount's source, or a pattern if the name differs between tasks. */
type Names = string | RegExp;

function namesOfSource(spec: ServiceSpec, source: string): Names {
  const named = source.replace(/\{\{\s*\.Service\.Name\s*\}\}/g, spec.Name);
  if (!named.includes('{{')) return named;
  const parts = named.split(/(\{\{.*?\}\})/s).map((part) => {
    if (!part.startsWith('{{')) return RegExp.escape(part);
    if (part.includes('.Task.Slot')) return '\\d+';
    return /^\{\{\s*\.(Task\.ID|Node\.(ID|Hostname))\s*\}\}$/.test(part) ? '[^_]+' : '.*';
  });
  // Each further repetition multiplies the time of a match, so more than three templates count as one that yields anything.
  return new RegExp(`^${(parts.length > 7 ? [parts[0], '.*', parts.at(-1)] : parts).join('')}$`);
}

function copiesOf(view: View, names: Names): VolumeCopy[] {
  if (typeof names === 'string')
    return view.find('node', 'volume', names).flatMap((node) => copyOn(node, names) ?? []);
  return view.list('node').flatMap(({ Volumes = [] }) => Volumes.filter(({ Name }) => names.test(Name)));
}

/** Also checks service specs, because nodes report a volume only after a task has created it. */
function hasDriver(view: View, names: Names): boolean {
  if (typeof names === 'string' && isDirectoryName(names)) return true;
  if (copiesOf(view, names).some(({ IsExternal, Path }) => IsExternal || Path)) return true;
  const services =
    typeof names === 'string' ? usersOf(view, names).map(({ service }) => service) : view.list('service');
  return services.some(({ ID, Spec }) =>
    volumeMountsOf(Spec, ID).some(
      ({ isLocal, nameIn }) =>
        !isLocal &&
        (typeof names === 'string' ? volumeKey(nameIn(1)) === volumeKey(names) : names.test(nameIn(1))),
    ),
  );
}

/** A volume is the caller's if its name belongs to the caller's stacks and no record, node or service ties it to another stack. */
function isOwnVolume(view: View, caller: Caller, spec: ServiceSpec, source: string, names: Names): boolean {
  if (caller.Stacks.length === 0) return true;
  const name = source
    .replace(/\{\{\s*\.Service\.Name\s*\}\}/g, spec.Name)
    .replace(/\{\{\s*\.(Task\.(Slot|ID)|Node\.(ID|Hostname))\s*\}\}(?!.*_)/g, '');
  // A name with any other template could expand to anything.
  if (name.includes('{{') || !hasStack(caller, stackOfName(view, name))) return false;
  const isOwn = (service: Service) => hasStack(caller, stackOf(view, 'service', service));
  const users = view.list('service').filter(({ Spec }) => sourcesOf(Spec).includes(name));
  if (users.length > 0 && !users.some(isOwn)) return false;
  const records =
    typeof names === 'string'
      ? [names, withoutOldCopySuffix(names)].flatMap((one) => view.find('volume', 'name', one))
      : view.list('volume').filter(({ Spec }) => names.test(Spec.Name));
  // A stack's volume records and data remain after its services are removed. Volumes of global services have no record.
  const owners = [
    ...records.map((volume) => [volume.Spec.Name, stackOf(view, 'volume', volume)] as const),
    ...copiesOf(view, names).flatMap(({ Name, Stack }) => (Stack ? [[Name, Stack] as const] : [])),
  ];
  // The caller may keep using a volume that an admin added to one of the caller's services.
  return owners.every(
    ([one, stack]) => hasStack(caller, stack) || usersOf(view, one).some(({ service }) => isOwn(service)),
  );
}
