/** Checks what a user's changes would do to the DNS hook. In: the changes of one entry. Out: an error if the hook couldn't run. */
import { isClusterImage } from '../../proto/images/cluster-images.ts';
import type { Labels } from '../../proto/objects/objects.ts';
import { dnsHookLabels, dnsHookOf } from '../../proto/routes/settings.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import type { Change } from '../model/change.ts';
import { isUsedByDnsHook } from '../model/dns-hook.ts';
import { imagesFor, referenceOf } from '../model/images/image-use.ts';
import type { View } from '../model/view.ts';

export function checkDnsHookChanges(view: View, changes: readonly Change[]): void {
  for (const change of changes) {
    if (change.kind === 'cluster' && change.op === 'update') checkSettings(view, change.object.Spec.Labels);
    if (change.op !== 'remove' || (change.kind !== 'secret' && change.kind !== 'image')) continue;
    const image = change.kind === 'image' ? view.get('image', change.id) : undefined;
    const name =
      change.kind === 'secret' ? view.get('secret', change.id)?.Spec.Name : image && referenceOf(image);
    if (name && isUsedByDnsHook(view, change.kind, name))
      throw new ShoalError(
        'in-use',
        `the DNS hook needs ${change.kind} ${name}: change or remove the hook with "${shoal} swarm update --acme-dns-${change.kind}", and wait until it has removed its TXT records`,
      );
  }
}

function checkSettings(view: View, labels: Labels): void {
  const before = view.cluster()?.Spec.Labels ?? {};
  const all = Object.values(dnsHookLabels);
  if (all.every((label) => labels[label] === before[label]) || !all.some((label) => label in labels)) return;
  const refuse = (message: string) => new ShoalError('invalid-argument', message);
  const hook = dnsHookOf(labels);
  if (!hook)
    throw refuse(
      "a DNS hook needs both --acme-dns-image and --acme-dns-secret; to remove the hook, pass --acme-dns-image ''",
    );
  const { image, secret: name } = hook;
  if (isClusterImage(image) && imagesFor(view, image).length === 0)
    throw refuse(`the cluster keeps no image ${image} for the DNS hook: push it with "${shoal} image push"`);
  const [secret] = view.find('secret', 'name', name);
  if (!secret)
    throw refuse(
      `the secret ${name} for the DNS hook does not exist: create it with "${shoal} secret create ${name} FILE"`,
    );
}
