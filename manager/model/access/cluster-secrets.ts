/**
 * Keeps the secrets that the cluster itself uses away from services and users. Pure. In: a secret's name, or the changes of one entry. Out: what
 * the cluster uses the secret for, or an error if the changes would share it.
 */
import { type Labels, type Service, type ServiceSpec, stackLabel } from '../../../proto/objects/objects.ts';
import { backupSettingLabels } from '../../../proto/options/backup-options.ts';
import { dnsHookOf } from '../../../proto/routes/settings.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { Change } from '../change.ts';
import { dnsHookStack, isDnsHookJob, isUsedByDnsHook } from '../dns-hook.ts';
import { withoutNumber } from '../services/config-secret-versions.ts';
import type { View } from '../view.ts';

interface ClusterUse {
  readonly purpose: string;
  /** The secret counts as part of this stack, which only admins have. No user's stack has a dot in its name. */
  readonly stack: string;
  /** Returns the name of the secret that the cluster's labels choose. */
  readonly secretIn: (labels: Labels) => string | undefined;
  /** Whether the secret is needed although the labels may no longer choose it. */
  readonly stillNeeds?: (view: View, name: string) => boolean;
}

const uses: readonly ClusterUse[] = [
  {
    purpose: 'the backup target',
    stack: 'shoal.backups',
    secretIn: (labels) => labels[backupSettingLabels.secret] || undefined,
  },
  {
    purpose: 'the DNS hook',
    stack: dnsHookStack,
    secretIn: (labels) => dnsHookOf(labels)?.secret,
    stillNeeds: (view, name) => isUsedByDnsHook(view, 'secret', name),
  },
];

export function clusterUseOfStack(stack: string | undefined): ClusterUse | undefined {
  return uses.find((use) => use.stack === stack);
}

/** A use covers all versions of its secret. */
export function clusterUseOfSecret(view: View, version: string): ClusterUse | undefined {
  const name = withoutNumber(version);
  const labels = view.cluster()?.Spec.Labels ?? {};
  return uses.find((use) => use.secretIn(labels) === name || use.stillNeeds?.(view, name));
}

/** New mounts of such a secret are refused, but a stored service may have one. */
export function mountedClusterSecret(view: View, spec: ServiceSpec): string | undefined {
  return secretIdsOf(spec)
    .flatMap((id) => view.get('secret', id)?.Spec.Name ?? [])
    .find((name) => clusterUseOfSecret(view, name));
}

/** These checks hold for admins too. */
export function checkClusterSecrets(view: View, changes: readonly Change[]): void {
  const created = new Map(
    changes.flatMap((change) =>
      change.op === 'create' && change.kind === 'secret' ? [[change.object.ID, change.object.Spec.Name]] : [],
    ),
  );
  for (const change of changes) {
    if (change.op !== 'create' && change.op !== 'update') continue;
    if (change.kind === 'cluster') checkChoices(view, change.object.Spec.Labels);
    if (change.kind === 'service') checkMounts(view, change.object, created);
    if (change.kind === 'user')
      checkGrants(view, view.get('user', change.object.ID)?.Spec.Grants ?? [], change.object.Spec.Grants);
  }
}

function checkChoices(view: View, labels: Labels): void {
  for (const use of uses) {
    const name = use.secretIn(labels);
    if (name === undefined || name === use.secretIn(view.cluster()?.Spec.Labels ?? {})) continue;
    const owner =
      uses.find((other) => other !== use && other.secretIn(labels) === name)?.purpose ?? ownerOf(view, name);
    if (owner)
      throw new ShoalError(
        'invalid-argument',
        `${use.purpose} needs a secret of its own, but ${name} belongs to ${owner}: create another secret`,
      );
  }
}

function ownerOf(view: View, name: string): string | undefined {
  const [secret] = view.find('secret', 'name', name);
  if (!secret) return undefined;
  const service = view.find('service', 'secret', secret.ID).find(({ Spec }) => !isDnsHookJob(Spec));
  const stack = secret.Spec.Labels[stackLabel];
  return service ? `service ${service.Spec.Name}` : stack && `stack ${stack}`;
}

/** A service may keep the version that it has, so that an upgrade stops nothing. `created` has the names of the entry's new secrets, by id. */
function checkMounts(view: View, { ID, Spec }: Service, created: ReadonlyMap<string, string>): void {
  if (isDnsHookJob(Spec)) return;
  const present = view.get('service', ID)?.Spec;
  const kept = new Set(secretIdsOf(present));
  const mounted = present && mountedClusterSecret(view, present);
  const remedy = mounted
    ? `first run "${shoal} service update --secret-rm ${withoutNumber(mounted)} ${Spec.Name}"`
    : 'create another secret';
  for (const id of secretIdsOf(Spec).filter((id) => !kept.has(id))) {
    const name = withoutNumber(view.get('secret', id)?.Spec.Name ?? created.get(id) ?? '');
    refuseSharing(view, name, remedy);
  }
}

function checkGrants(view: View, earlier: readonly string[], grants: readonly string[]): void {
  for (const grant of grants) {
    const name = /^secret:(.*)/.exec(grant)?.[1];
    if (name && !earlier.includes(grant)) refuseSharing(view, name, 'create another secret');
  }
}

function refuseSharing(view: View, name: string, remedy: string): void {
  const use = clusterUseOfSecret(view, name);
  if (use)
    throw new ShoalError(
      'invalid-argument',
      `secret ${name} is only for ${use.purpose}, so no service or user can have it: ${remedy}`,
    );
}

function secretIdsOf(spec: ServiceSpec | undefined) {
  return (spec?.TaskTemplate.ContainerSpec.Secrets ?? []).map(({ SecretID }) => SecretID);
}
