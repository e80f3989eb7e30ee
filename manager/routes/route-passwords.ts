/** Finds the passwords of a service's routes. In: its labels and the store's secrets. Out: each list, or why it can't be used. */
import { type Labels, type Secret, type Service, stackLabel } from '../../proto/objects/objects.ts';
import { parsePasswords, passwordsId } from '../../proto/routes/passwords.ts';
import { routesOf } from '../../proto/routes/route.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { routeSecrets } from '../model/routes/route-secrets.ts';
import type { View } from '../model/view.ts';

/** A secret's data never changes. */
const parsed = new WeakMap<Secret, ReturnType<typeof parsePasswords>>();

export function passwordsOf(
  view: Pick<View, 'find'>,
  labels: Labels,
): { id: string; users: string[]; fault?: string }[] {
  const names = new Set(routesOf(labels).flatMap(({ passwords }) => passwords ?? []));
  return routeSecrets(view, labels, [...names]).map(({ name, secret }) => {
    const id = passwordsId(labels[stackLabel], name);
    if (secret === undefined) {
      const fault = `secret ${name} not found: create it with "htpasswd -nB USER | ${shoal} secret create ${name} -"`;
      return { id, users: [], fault };
    }
    const users =
      parsed.get(secret) ?? parsePasswords(Buffer.from(secret.Spec.Data ?? '', 'base64').toString());
    parsed.set(secret, users);
    return 'fault' in users
      ? { id, users: [], fault: `in secret ${secret.Spec.Name}, ${users.fault}` }
      : { id, users };
  });
}

/** Returns each list that the routes of `services` use, once. */
export function passwordLists(view: Pick<View, 'find'>, services: readonly Service[]) {
  const lists = new Map(
    services.flatMap(({ Spec }) => passwordsOf(view, Spec.Labels).map(({ id, users }) => [id, users])),
  );
  return [...lists].map(([id, users]) => ({ id, users }));
}
