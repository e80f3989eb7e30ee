/** Checks what a user's changes would do to the DNS hook. In: the changes of one entry. Out: an error if the hook couldn't run, or its secret weren't safe. */
import { isClusterImage } from '../../proto/images/cluster-images.ts';
import { type Labels, stackLabel } from '../../proto/objects/objects.ts';
import { dnsHookLabels, dnsHookOf } from '../../proto/routes/settings.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import type { Change } from '../model/change.ts';
import { isDnsHookJob, isUsedByDnsHook } from '../model/dns-hook.ts';
import { requireFeatureVersion } from '../model/feature-version.ts';
import { imagesFor, referenceOf } from '../model/images/image-use.ts';
import { withoutNumber } from '../model/services/config-secret-versions.ts';
import type { View } from '../model/view.ts';

export function checkDnsHookChanges(view: View, changes: readonly Change[]): void {
  for (const change of changes) {
    if (change.kind === 'cluster' && change.op === 'update') checkSettings(view, change.object.Spec.Labels);
    if (change.op === 'create' || change.op === 'update') checkSharing(view, change);
    if (change.op !== 'remove' || (change.kind !== 'secret' && change.kind !== 'image')) continue;
    const image = change.kind === 'image' ? view.get('image', change.id) : undefined;
    const name =
      change.kind === 'secret' ? view.get('secret', change.id)?.Spec.Name : image && referenceOf(image);
    if (name && isUsedByDnsHook(view, change.kind, name))
      throw new ShoalError(
        'in-use',
        `the DNS hook needs ${change.kind} ${name}: change or remove the hook with "shoal swarm update --acme-dns-${change.kind}", and wait until it has removed its TXT records`,
      );
  }
}

/** Whoever may run a command in a service that mounts the secret could read it. */
function checkSharing(view: View, change: Extract<Change, { op: 'create' | 'update' }>): void {
  const isOfHook = (name: string) => isUsedByDnsHook(view, 'secret', withoutNumber(name));
  const mounts = change.kind === 'service' && !isDnsHookJob(change.object.Spec);
  const mounted = mounts
    ? (change.object.Spec.TaskTemplate.ContainerSpec.Secrets ?? []).map(
        ({ SecretID }) => view.get('secret', SecretID)?.Spec.Name ?? '',
      )
    : [];
  const earlier = change.kind === 'user' ? (view.get('user', change.object.ID)?.Spec.Grants ?? []) : [];
  const granted =
    change.kind === 'user'
      ? change.object.Spec.Grants.flatMap((grant) =>
          earlier.includes(grant) ? [] : (/^secret:(.*)/.exec(grant)?.[1] ?? []),
        )
      : [];
  const name = [...mounted, ...granted].find(isOfHook);
  if (name)
    throw new ShoalError(
      'invalid-argument',
      `secret ${name} is only for the DNS hook, so no service or user can have it: create another secret`,
    );
}

function checkSettings(view: View, labels: Labels): void {
  const before = view.cluster()?.Spec.Labels ?? {};
  const all = Object.values(dnsHookLabels);
  if (all.every((label) => labels[label] === before[label]) || !all.some((label) => label in labels)) return;
  requireFeatureVersion(view, 4, 'a DNS hook');
  const refuse = (message: string) => new ShoalError('invalid-argument', message);
  const hook = dnsHookOf(labels);
  if (!hook)
    throw refuse(
      "a DNS hook needs both --acme-dns-image and --acme-dns-secret; to remove the hook, pass --acme-dns-image ''",
    );
  const { image, secret: name } = hook;
  if (isClusterImage(image) && imagesFor(view, image).length === 0)
    throw refuse(`the cluster keeps no image ${image} for the DNS hook: push it with "shoal image push"`);
  const [secret] = view.find('secret', 'name', name);
  if (!secret)
    throw refuse(
      `the secret ${name} for the DNS hook does not exist: create it with "shoal secret create ${name} FILE"`,
    );
  // A service that has the secret would also get its later versions.
  const user = view.find('service', 'secret', secret.ID).find(({ Spec }) => !isDnsHookJob(Spec));
  const stack = secret.Spec.Labels[stackLabel];
  if (user || stack)
    throw refuse(
      `the DNS hook needs a secret of its own, but ${name} belongs to ${user ? `service ${user.Spec.Name}` : `stack ${stack}`}: create another secret`,
    );
}
