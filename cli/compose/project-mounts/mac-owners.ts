/**
 * Chooses owners for a Mac's files. Docker Desktop shows a mounted file as owned by the container's user. On the disk, it belongs to 501:20,
 * which means nothing on a node.
 */

import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { Source } from './sources.ts';
import { quoted, type Survey, serviceOf } from './survey.ts';

export const ownerForm = /^\d{1,9}(:\d{1,9})?$/;

/** Returns the services' `user`, if they agree on ids. Root can use any file, and so doesn't count. */
export function numericUser(survey: Survey, { uses }: Source): string | undefined {
  const users = uses.flatMap(({ service }) => serviceOf(survey, service).user ?? []);
  const [user = '', other] = new Set(users.filter((one) => !/^(root|0)(:|$)/.test(one)));
  return other === undefined && ownerForm.test(user) ? user : undefined;
}

export function macOwner(survey: Survey, source: Source): string | undefined {
  return survey.isMac ? numericUser(survey, source) : undefined;
}

export function ownerAdvice(volume: string, path: string, first = ''): string {
  return `If a service that doesn’t run as root can’t write there, replace the data with \`${first}${shoal} volume import --force --owner UID:GID ${volume} ${quoted(path)}\``;
}
