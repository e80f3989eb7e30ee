/** Finds the credentials for the backup target in the store, and checks changes of them. Pure. */
import { leastKeyLength } from '../../../proto/backup/backup-file.ts';
import {
  type BackupCredentials,
  clusterKeyVariable,
  readBackupCredentials,
} from '../../../proto/backup/backup-secret.ts';
import { type SecretSpec, stackLabel } from '../../../proto/objects/objects.ts';
import { type BackupSettings, backupSettingsOf } from '../../../proto/options/backup-options.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { View } from '../view.ts';

/** Throws 'failed-precondition' while the cluster has no target. */
export function backupSettings(view: View): BackupSettings {
  const settings = backupSettingsOf(view.cluster()?.Spec.Labels);
  if (settings) return settings;
  throw new ShoalError(
    'failed-precondition',
    `the cluster has no backup target: an admin sets one with "${shoal} swarm update --backup-target TARGET --backup-secret SECRET"`,
  );
}

/** `view` must show all secrets. Throws when the secret is missing or not valid for the settings. */
export function backupCredentials(view: View, settings = backupSettings(view)): BackupCredentials {
  const [secret] = view.find('secret', 'name', settings.secret);
  if (secret) return credentialsOf(secret.Spec, settings);
  throw new ShoalError(
    'failed-precondition',
    `the secret ${settings.secret} for backups does not exist: create it with "${shoal} secret create ${settings.secret} FILE"`,
  );
}

/** Like `backupCredentials`, but returns undefined in place of an error, which the next backup reports. */
export function validCredentials(view: View): BackupCredentials | undefined {
  try {
    return backupCredentials(view);
  } catch {
    return undefined;
  }
}

export function hasShortClusterKey(view: View): boolean {
  return (validCredentials(view)?.clusterKey?.length ?? Infinity) < leastKeyLength;
}

/** If `spec` is that of the secret for backups, returns the credentials in it. Throws if they are invalid. */
export function checkBackupSecret(view: View, spec: SecretSpec): BackupCredentials | undefined {
  const settings = backupSettingsOf(view.cluster()?.Spec.Labels);
  return settings?.secret === spec.Name ? credentialsOf(spec, settings) : undefined;
}

export function refuseBackupSecretRemoval(view: View, name: string): void {
  if (backupSettingsOf(view.cluster()?.Spec.Labels)?.secret !== name) return;
  throw new ShoalError(
    'in-use',
    `secret '${name}' has the credentials for backups: first choose another secret with "${shoal} swarm update --backup-secret SECRET"`,
  );
}

function credentialsOf({ Name, Labels, Data = '' }: SecretSpec, settings: BackupSettings): BackupCredentials {
  const refuse = (fault: string) => new ShoalError('invalid-argument', `secret ${Name} ${fault}`);
  // The secret must not belong to a stack, whose users could read it and thereby access the backups of all stacks.
  if (Labels[stackLabel]) throw refuse('has the credentials for backups, so it must not belong to a stack');
  if (Name.includes('@')) throw refuse('is an earlier version: use the name without @');
  const credentials = readBackupCredentials(`secret ${Name}`, Buffer.from(Data, 'base64'), settings.target);
  if (settings.schedule) requireClusterKey(credentials, Name);
  return credentials;
}

export function requireClusterKey({ clusterKey }: BackupCredentials, secret: string): string {
  if (clusterKey !== undefined) return clusterKey;
  throw new ShoalError(
    'invalid-argument',
    `secret ${secret} lacks ${clusterKeyVariable}, the key for the cluster's own backups: add it with "${shoal} secret update ${secret} FILE"`,
  );
}
