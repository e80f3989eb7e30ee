/**
 * Decides whether a caller may make changes. It checks the changes that would go into the log, not the request, so the same rules
 * hold for every handler. Functions return the reason for a refusal, or undefined.
 */

import { isClusterImage } from '../../../proto/images/cluster-images.ts';
import { registryOf } from '../../../proto/images/references.ts';
import type { Caller } from '../../../proto/objects/access.ts';
import {
  type Network,
  type Service,
  type ServiceSpec,
  stackLabel,
  type Task,
} from '../../../proto/objects/objects.ts';
import { exampleStack } from '../../../proto/objects/stack-patterns.ts';
import { hostAccessOfNetwork, type Need } from '../../../proto/options/host-access.ts';
import { plainShoal, shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { Change } from '../change.ts';
import { imagesFor, revisionsWith } from '../images/image-use.ts';
import { networkOfTarget } from '../networks/network-attachment.ts';
import { isRetry } from '../routes/certificate-retry.ts';
import { withoutNumber } from '../services/config-secret-versions.ts';
import { referencesOf } from '../services/object-references.ts';
import { type AnyObject, type Kind, nameOf, tables } from '../tables.ts';
import type { View } from '../view.ts';
import { mountedClusterSecret } from './cluster-secrets.ts';
import { hostAccessOfService } from './grants.ts';
import { grantFor, hasStack, outsideOfStacks, stackOf, stackOfName } from './ownership.ts';
import {
  refusalOfAuthTakeover,
  refusalOfProtection,
  refusalOfSharedHost,
  routeNeeds,
  routesWithPasswords,
  servicesSwitchingTo,
} from './route-grants.ts';
import { refusalOfNames } from './service-names.ts';
import { volumeNeeds } from './volume-rights.ts';

/** The object before and after a change; undefined where it does not exist. */
export function beforeAndAfter(
  view: View,
  change: Change,
): Record<'before' | 'after', AnyObject | undefined> {
  const before = view.get<Kind>(change.kind, 'object' in change ? change.object.ID : change.id);
  if (change.op === 'merge')
    return { before, after: before && ({ ...before, ...change.fields } as AnyObject) };
  return { before, after: change.op === 'remove' ? undefined : change.object };
}

export function refusalOfChanges(view: View, caller: Caller, changes: readonly Change[]): string | undefined {
  if (caller.Role === 'admin') return undefined;
  // Revisions are checked last. Each revision comes with a service change, and refusing the service change gives a clearer message.
  const inOrder = changes.toSorted((a, b) => Number(a.kind === 'revision') - Number(b.kind === 'revision'));
  for (const change of inOrder) {
    const refusal = refusalOfChange(view, caller, change, changes);
    if (refusal !== undefined) return refusal;
  }
  return undefined;
}

/** A command that runs in a task can access everything that the task can, so it needs the same rights as creating the task. */
export function refusalOfExec(
  view: View,
  caller: Caller,
  task: Task | undefined,
  isPrivileged: boolean,
): string | undefined {
  if (caller.Role === 'admin') return undefined;
  const spec = view.get('revision', task?.RevisionID)?.Spec;
  if (caller.Role === 'view') return needsRole(caller, 'running a command in a task', 'deploy');
  if (!task || !spec) return needsRole(caller, 'running a command in a removed task', 'admin');
  const stack = stackOf(view, 'task', task);
  if (!hasStack(caller, stack)) return outsideOfStacks(caller, `service ${spec.Name}`, stack);
  return (
    missingGrant(caller, 'the command', isPrivileged ? [['privileges', 'is privileged']] : []) ??
    refusalOfSpec(view, caller, spec)
  );
}

export function needsRole({ Name, Role }: Caller, what: string, role: string): string {
  return `user ${Name} has the role ${Role}, and ${what} needs the role ${role}. Ask an admin of the cluster`;
}

export function missingGrant(
  { Name, Grants }: Caller,
  what: string,
  needs: readonly Need[],
): string | undefined {
  const missing = needs.filter(([grant]) => !Grants.includes(grant));
  if (missing.length === 0) return undefined;
  const flags = [...new Set(missing.map(([grant]) => `--grant-add ${grant}`))].join(' ');
  const reasons = missing.map(([, because]) => because).join(' and ');
  return `${what} ${reasons}; user ${Name} has no grant for that. An admin can allow it: ${plainShoal} user update ${Name} ${flags}`;
}

function refusalOfChange(
  view: View,
  caller: Caller,
  change: Change,
  all: readonly Change[],
): string | undefined {
  const { kind } = change;
  if (caller.Role === 'view') return needsRole(caller, `changing a ${kind}`, 'deploy');
  if (isRetry(change)) {
    const refusals = view
      .find('service', 'routeHost', change.id)
      .map((object) => refusalOfChange(view, caller, { op: 'update', kind: 'service', object }, all));
    if (refusals.length > 0) return refusals.includes(undefined) ? undefined : refusals[0];
  }
  if (!tables[kind].access.stackOf) return needsRole(caller, `changing a ${kind}`, 'admin');
  const { before, after } = beforeAndAfter(view, change);
  // The object is checked before and after the change, so that a label can't move it into or out of the caller's stacks.
  for (const object of [before, after]) {
    if (!object) continue;
    if (kind === 'network' && (object as Network).Spec.Ingress)
      return needsRole(caller, 'changing the ingress network', 'admin');
    const stack = stackOf(view, kind, object);
    if (!hasStack(caller, stack))
      return outsideOfStacks(caller, `${kind} ${nameOf(kind, object as never) ?? object.ID}`, stack);
  }
  if (!after || !tables[kind].uniqueName || kind === 'stack') return undefined;
  const name = withoutNumber(nameOf(kind, after as never) ?? '');
  const refusal = refusalOfName(view, caller, kind, name);
  if (refusal !== undefined) return refusal;
  if (kind === 'service') {
    const { Spec } = after as Service;
    const present = (before as Service | undefined)?.Spec;
    return (
      refusalOfService(view, caller, Spec, all) ??
      // Also checks the old spec, so that a user can't take over an admin's service and its traffic by removing the restricted
      // settings.
      (present && refusalOfSpec(view, caller, present)) ??
      refusalOfNames(view, caller, { present, spec: Spec, changes: all }) ??
      refusalOfSharedHost(view, caller, present, Spec) ??
      refusalOfAuthTakeover(view, caller, Spec) ??
      refusalOfImage(view, caller, Spec) ??
      refusalOfCredentials(before as Service | undefined, Spec)
    );
  }
  if (kind === 'network')
    return missingGrant(caller, `network ${name}`, hostAccessOfNetwork((after as Network).Spec));
  // A secret that replaces a route's passwords or certificate changes that service.
  for (const object of kind === 'secret' ? servicesSwitchingTo(view, name) : []) {
    const refusal =
      refusalOfChange(view, caller, { op: 'update', kind: 'service', object }, all) ??
      refusalOfProtection(view, caller, routesWithPasswords(object, name));
    if (refusal) return `a route would use secret ${name} in place of its present secret, and ${refusal}`;
  }
  return undefined;
}

/** Names are unique in the cluster. An object with another stack's name prefix could block that stack's deploy, or be used by that stack. */
function refusalOfName(view: View, caller: Caller, kind: Kind, name: string): string | undefined {
  const [holder] = view.find(kind, 'name', name);
  // A pin is named after its service.
  const stack = holder ? stackOf(view, kind, holder) : stackOfName(view, name.replace(/^slot:/, ''));
  if (hasStack(caller, stack)) return undefined;
  if (holder || stack !== undefined) return outsideOfStacks(caller, `the name of ${kind} ${name}`, stack);
  return `user ${caller.Name} may only create objects whose names begin with the name of their stack: rename ${kind} ${name} to ${exampleStack(caller.Stacks[0]!)}_${name}`;
}

function refusalOfService(
  view: View,
  caller: Caller,
  spec: ServiceSpec,
  all: readonly Change[],
): string | undefined {
  const { ContainerSpec } = spec.TaskTemplate;
  const labelled = ContainerSpec.Labels?.[stackLabel];
  if (labelled && !hasStack(caller, labelled))
    return outsideOfStacks(caller, `the containers of service ${spec.Name}`, labelled);
  return refusalOfSpec(view, caller, spec, all);
}

/** No grant gives access to a secret that the cluster itself uses. */
function refusalOfSpec(
  view: View,
  caller: Caller,
  spec: ServiceSpec,
  all: readonly Change[] = [],
): string | undefined {
  const secret = mountedClusterSecret(view, spec);
  if (secret) return needsRole(caller, `service ${spec.Name} with the cluster's secret ${secret}`, 'admin');
  return missingGrant(caller, `service ${spec.Name}`, needsOf(view, caller, spec, all));
}

/** The caller may use an image stored in the cluster if one of the caller's stacks pushed the image or was granted access. */
function refusalOfImage(view: View, caller: Caller, spec: ServiceSpec): string | undefined {
  const images = imagesFor(view, spec.TaskTemplate.ContainerSpec.Image);
  const [image] = images;
  if (!image || images.some((one) => hasStack(caller, stackOf(view, 'image', one)))) return undefined;
  if (revisionsWith(view, image).some((one) => hasStack(caller, stackOf(view, 'revision', one))))
    return undefined;
  return `image ${image.Spec.Name} is not in a stack of user ${caller.Name}: push it with \`${shoal} image push --stack ${exampleStack(caller.Stacks[0]!)}\``;
}

/** `{}` in base64, which the docker CLI sends when it has no credentials. */
const noCredentials = 'e30=';

/**
 * An update keeps the stored registry credentials, which may be an admin's. If the image moves to another registry, nodes would send the credentials
 * there.
 */
function refusalOfCredentials(before: Service | undefined, spec: ServiceSpec): string | undefined {
  const { Image, PullOptions } = spec.TaskTemplate.ContainerSpec;
  if (!PullOptions || PullOptions.RegistryAuth === noCredentials || isClusterImage(Image)) return undefined;
  const registries = [before?.Spec, before?.PreviousSpec]
    .flatMap((stored) => stored?.TaskTemplate.ContainerSpec ?? [])
    .filter((stored) => stored.PullOptions?.RegistryAuth === PullOptions.RegistryAuth)
    .map((stored) => registryOf(stored.Image));
  if (registries.length === 0 || registries.includes(registryOf(Image))) return undefined;
  return `service ${spec.Name} has credentials for ${registries[0]}, and image ${Image} is in another registry: log in there and use --with-registry-auth, or remove the service first`;
}

/** Returns the grants that a service needs for access to hosts and for other users' objects. */
function needsOf(view: View, caller: Caller, spec: ServiceSpec, all: readonly Change[]): Need[] {
  const objects = referencesOf(spec).flatMap(({ kind, target }): Need[] => {
    const object = kind === 'network' ? networkOfTarget(view, target) : view.get(kind, target as never);
    // An object that does not exist yet is created in the same entry, and is checked as part of that entry.
    if (!object || hasStack(caller, stackOf(view, kind, object))) return [];
    return [[grantFor(kind, object.Spec.Name), `uses ${kind} ${object.Spec.Name} from outside of its stack`]];
  });
  if (caller.Stacks.length > 0 && spec.TaskTemplate.Networks?.some(({ Target }) => Target === 'bridge'))
    objects.push([grantFor('network', 'bridge'), 'uses the engines’ network bridge']);
  return [
    ...hostAccessOfService(view, spec),
    ...objects,
    ...volumeNeeds(view, caller, spec),
    ...routeNeeds(view, caller, spec, all),
  ];
}
