/** Checks that a service's options fit its mode and each other. */
import type { Labels } from '../objects/objects.ts';
import { ShoalError } from '../runtime/errors.ts';
import { optionLabel, optionPrefix, type ServiceOptions, serviceOption } from './service-options.ts';

/** Throws 'invalid-argument' when labels are not valid for the service's mode. */
export function checkOptionsForMode(labels: Labels, isJob: boolean): void {
  const about = Object.keys(labels).find((label) => label.startsWith(`${optionPrefix}cron`));
  if (about === undefined) return;
  const wrong = isJob
    ? labels[optionLabel('cron')] === undefined && 'has no effect without a schedule (shoal.cron)'
    : 'is for jobs: only a service of mode replicated-job or global-job can have a schedule';
  if (wrong) throw new ShoalError('invalid-argument', `ServiceSpec.Labels: ${about} ${wrong}`);
}

/** Throws 'invalid-argument' when labels for backups contradict each other. */
export function checkBackupOptions(labels: Labels): void {
  const has = (option: keyof ServiceOptions) => optionLabel(option) in labels;
  const refuse = (option: keyof ServiceOptions, why: string): never => {
    throw new ShoalError(
      'invalid-argument',
      `ServiceSpec.Labels: ${optionLabel(option)} has no effect ${why}`,
    );
  };
  const pauses = serviceOption(labels, 'backup.mode') === 'pause';
  // Otherwise the database's files would be read while they change.
  if (!pauses && has('backup.dump') && !has('backup.dumpOf'))
    refuse('backup.mode', 'with a dump command, unless shoal.backup.dump-of names the mount of the database');
  if (has('backup.dumpOf') && !has('backup.dump') && !has('backup.load'))
    refuse('backup.dumpOf', 'without a dump command (shoal.backup.dump)');
  if (has('backup.maxPause') && !pauses) refuse('backup.maxPause', 'on backups that don’t pause the tasks');
  if (has('backup.timezone') && !has('backup'))
    refuse('backup.timezone', 'without a schedule (shoal.backup)');
}
