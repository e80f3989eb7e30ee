/** Defines the flags --check and --repair of `volume backup` and `backup upload`, and prints the result of a check. */
import type { Command } from 'commander';
import type { ListedVolume } from '../../../proto/api/volumes.ts';
import type { BackupState, RequestedCheck } from '../../../proto/objects/volume.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { print, printNote } from '../../output/output.ts';

export interface CheckFlags {
  readonly check?: boolean;
  readonly repair?: boolean;
}

export function withCheckFlags(command: Command): Command {
  return command
    .option('--check', 'also read all data in the repository to find damage')
    .option(
      '--repair',
      'repair the repository: back up damaged data again, and remove snapshots whose data is lost',
    );
}

export function checkOf({ check, repair }: CheckFlags): RequestedCheck | undefined {
  if (repair) return 'repair';
  return check ? 'all' : undefined;
}

export function warnOfDamage({ Name, Backup }: Pick<ListedVolume, 'Name' | 'Backup'>): void {
  const damage = Backup?.Check?.Damage?.Message;
  if (damage)
    printNote(`Warning: the repository of volume ${Name} is damaged, so restores can fail: ${damage}`);
}

/** Throws when a requested check has failed or found damage. `owner` is a text such as "volume db", and `command` is the owner's backup command. */
export function reportCheck(
  { LastSuccess, Check }: BackupState,
  flags: CheckFlags,
  owner: string,
  command: string,
): void {
  const isRequested = checkOf(flags) !== undefined;
  const isNew = Check !== undefined && LastSuccess !== undefined && Check.At >= LastSuccess.At;
  const subject = `the repository of ${owner}`;
  if (isNew && Check.Removed?.length)
    print(`Removed the snapshots whose data is lost: ${Check.Removed.join(', ')}.`);
  let fault: string | undefined;
  if (isNew && Check.Error) fault = `${subject} could not be checked: ${Check.Error}`;
  else if (isRequested && !isNew) fault = `${subject} was not checked: try again`;
  else if (Check?.Damage) {
    const remedy = flags.repair ? `See "${shoal} doctor"` : `Repair it with "${command} --repair"`;
    fault = `${subject} is damaged, so restores can fail: ${Check.Damage.Message}. ${remedy}`;
  }
  if (fault && isRequested) throw new ShoalError('failed-precondition', fault);
  if (fault) printNote(fault);
  else if (isRequested) print(`The repository of ${owner} is intact.`);
}
