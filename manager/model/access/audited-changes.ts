/** Describes changes for the audit log: which objects changed, and how. Everything that may be secret is omitted. */
import type { AuditedChange } from '../../../proto/objects/access.ts';
import { firstItems } from '../../../proto/syntax/wording.ts';
import type { Change } from '../change.ts';
import { type Kind, nameOf, type ObjectOf, tables } from '../tables.ts';
import type { View } from '../view.ts';
import { beforeAndAfter } from './change-rights.ts';

const maxDifferences = 20;
const maxDifferenceLength = 400;

/** `view` is the state before the changes. */
export function auditedChanges(view: View, changes: readonly Change[]): AuditedChange[] {
  return changes.flatMap((change) => {
    const { before, after } = beforeAndAfter(view, change);
    return audited(change.kind, before, after);
  });
}

function audited<K extends Kind>(kind: K, before?: ObjectOf[K], after?: ObjectOf[K]): AuditedChange[] {
  const { audit } = tables[kind];
  const object = before ?? after;
  if (!audit || !object) return [];
  const Action = before ? (after ? 'update' : 'remove') : 'create';
  const Difference = after ? shortened(audit(before, after)) : [];
  return [{ Action, Kind: kind, Name: nameOf(kind, object) ?? object.ID, Difference }];
}

function shortened(lines: readonly string[]): string[] {
  return firstItems(lines, maxDifferences).map((line) => line.slice(0, maxDifferenceLength));
}
