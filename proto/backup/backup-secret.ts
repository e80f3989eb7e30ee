/** Reads the credentials for backups from the content of a secret or a file. Errors never repeat that content. */
import { isS3Target } from '../options/backup-options.ts';
import { ShoalError } from '../runtime/errors.ts';
import { parseEnvFile } from '../syntax/env-file.ts';

/** Only these variables are allowed, because restic's other variables could run commands on the nodes or read their files. */
const resticVariables = [
  'RESTIC_PASSWORD',
  'AWS_ACCESS_KEY_ID',
  'AWS_SECRET_ACCESS_KEY',
  'AWS_SESSION_TOKEN',
  'AWS_DEFAULT_REGION',
];
export const clusterKeyVariable = 'SHOAL_BACKUP_KEY';

/** The location of the repositories, and the environment variables with which restic accesses them. */
export interface RepositoryAccess {
  readonly target: string;
  readonly environment: Readonly<Record<string, string>>;
}

export interface BackupCredentials {
  readonly access: RepositoryAccess;
  /**
   * The key that encrypts the cluster's own backup a second time. Workers get the restic password but must not be able to read the cluster's CA key and
   * secrets, so this key never leaves the managers.
   */
  readonly clusterKey: string | undefined;
}

/** Parses backup credentials. Throws 'invalid-argument' with a message that starts with `source`, such as "secret backup". */
export function readBackupCredentials(
  source: string,
  content: Uint8Array,
  target: string,
): BackupCredentials {
  const { [clusterKeyVariable]: clusterKey, ...environment } = readBackupVariables(source, content);
  // Without S3 keys, restic would look for credentials on the node and at the cloud's metadata service.
  const needed = resticVariables.slice(0, isS3Target(target) ? 3 : 1);
  const missing = needed.filter((name) => !(name in environment));
  if (missing.length > 0) throw invalid(source, `lacks ${missing.join(' and ')}: add a line NAME=value`);
  if (clusterKey !== undefined && Object.values(environment).includes(clusterKey))
    throw invalid(source, `must give ${clusterKeyVariable} a value that no other variable has`);
  return { access: { target, environment }, clusterKey };
}

function readBackupVariables(source: string, content: Uint8Array): Record<string, string> {
  const known = [...resticVariables, clusterKeyVariable];
  const form = `Each line must be NAME=value, with one of these names: ${known.join(', ')}`;
  let variables: ReturnType<typeof parseEnvFile>;
  try {
    variables = parseEnvFile(source, content);
  } catch {
    throw invalid(source, `is not a file of variables. ${form}`);
  }
  const values: Record<string, string> = {};
  for (const [name, value] of variables) {
    if (!known.includes(name)) {
      // Don't quote an unrecognized line, because it may be a bare password.
      const which = value && /^(RESTIC|AWS|SHOAL)_[A-Z_]+$/.test(name) ? `the variable ${name}` : 'a line';
      throw invalid(source, `has ${which}, which is not supported. ${form}`);
    }
    if (!value) throw invalid(source, `has no value for ${name}`);
    if (name in values) throw invalid(source, `has ${name} twice`);
    // A shell that sources the same file would read a different value, so plain restic could not open the backups.
    if (/[\s'"`$\\;&|<>()\p{Cc}]|(^|:)~/u.test(value))
      throw invalid(source, `has spaces, quotes or other special shell characters in ${name}: remove them`);
    values[name] = value;
  }
  return values;
}

function invalid(source: string, fault: string): ShoalError {
  return new ShoalError('invalid-argument', `${source} ${fault}`);
}
