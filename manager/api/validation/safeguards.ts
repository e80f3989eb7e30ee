/** Reads the parts of a deploy that ask for an automatic rollback, or name the backups that were made for it. */
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { View } from '../../model/view.ts';
import { volumeNamed } from '../../model/volumes/claims.ts';
import type { NewDeployment } from '../../stack/deployments.ts';
import type { StackRequest } from './cluster-schema.ts';

export function readSafeguards(
  view: View,
  { RollbackOnFailure, BackedUp }: StackRequest,
): Pick<NewDeployment, 'backups'> & { rollsBack: boolean } {
  const backups = (BackedUp ?? []).map((Volume) => {
    const { Snapshot, At } = volumeNamed(view, Volume)?.Backup?.LastSuccess ?? {};
    if (Snapshot && At) return { Volume, Snapshot, At };
    throw new ShoalError('invalid-argument', `BackedUp: volume ${Volume} has no backup`);
  });
  return { rollsBack: RollbackOnFailure === true, backups };
}
