/** Reads the keys of a compose file that stand for the flags --rollback-on-failure and --backup-first. */
import type { Safeguards } from '../../proto/api/stacks.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';

const keys = {
  rollbackOnFailure: 'x-shoal-rollback-on-failure',
  backupFirst: 'x-shoal-backup-first',
} as const;

/** `project` is the top level of the merged files. A misspelled key is refused, because the user would rely on it. */
export function safeguardsOf(project: object): Safeguards {
  const entries = new Map(Object.entries(project));
  for (const key of entries.keys()) {
    const meant = /^x[-_]shoal[-_]?roll/i.test(key)
      ? keys.rollbackOnFailure
      : /^x[-_]shoal[-_]?back[-_]?up[-_]?f/i.test(key) && keys.backupFirst;
    if (meant && meant !== key) throw new ShoalError('invalid-argument', `${key}: write ${meant}`);
  }
  const read = (key: string) => {
    if (entries.get(key) == null) return undefined;
    // A value from a variable is a string.
    const value = String(entries.get(key));
    if (value !== 'true' && value !== 'false')
      throw new ShoalError('invalid-argument', `${key} must be true or false`);
    return value === 'true';
  };
  return { rollbackOnFailure: read(keys.rollbackOnFailure), backupFirst: read(keys.backupFirst) };
}
