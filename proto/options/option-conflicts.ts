/** Checks that a service's options fit its mode and each other. */
import type { Labels, ServiceSpec } from '../objects/objects.ts';
import { ShoalError } from '../runtime/errors.ts';
import { optionLabel, type ServiceOptions, serviceOption } from './service-options.ts';

/** Throws 'invalid-argument' when labels are not valid for the service's mode. */
export function checkOptionsForMode(spec: ServiceSpec): void {
  const fault = jobOptionFault(spec);
  if (fault) throw new ShoalError('invalid-argument', `ServiceSpec.Labels: ${fault}`);
}

/** Says which option for jobs doesn't fit the service, if there is one. */
export function jobOptionFault({ Labels, Mode }: ServiceSpec): string | undefined {
  const ofSchedule = Object.keys(Labels).find((label) => label.startsWith(optionLabel('cron')));
  if (Mode.ReplicatedJob ?? Mode.GlobalJob)
    return ofSchedule && !(optionLabel('cron') in Labels)
      ? `${ofSchedule} has no effect without a schedule (shoal.cron)`
      : undefined;
  const label = ofSchedule ?? Object.keys(Labels).find((label) => label === optionLabel('job.timeout'));
  return label && `${label} is for jobs: set deploy.mode (or --mode) to replicated-job or global-job`;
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
