/** Backs up the volumes that a stack writes to, before a deploy. The managers say which volumes those are. */
import type { DeployBackups } from '../../../proto/api/stacks.ts';
import { isUpgraded } from '../../../proto/rpc/upgraded.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import type { Context } from '../../client/command-context.ts';
import { print, printNote } from '../../output/output.ts';
import { progressLine } from '../../output/progress-line.ts';
import { waitForOutcome } from '../volume/operation-progress.ts';
import { backUpVolume } from '../volume/volume-backup.ts';
import { getVolume } from '../volume/volume-requests.ts';

/** Their names must fit into a URL. */
const mostVolumesTogether = 50;

interface Flags {
  readonly quiet?: boolean;
  readonly keepsStdoutFree?: boolean;
}

/** `body` is that of the deploy. Returns the names of the saved volumes. If some data can't be saved, it saves the rest, and throws. */
export async function backUpStack(
  context: Context,
  stack: string,
  body: object,
  flags: Flags,
): Promise<string[]> {
  const leave = (): void => {
    printNote('\nNothing was deployed. A backup that has begun continues in the background.');
    process.kill(process.pid, 'SIGINT');
  };
  process.once('SIGINT', leave);
  return backUpVolumes(context, stack, body, flags).finally(() => process.off('SIGINT', leave));
}

async function backUpVolumes(context: Context, stack: string, body: object, flags: Flags): Promise<string[]> {
  if (!isUpgraded(await context.client().requireShoal()))
    throw refusal(`--backup-first needs Shoal ${packageVersion()} on the managers`);
  const { Volumes, Unsaved } = await context
    .client()
    .post<DeployBackups>(`/stacks/${encodeURIComponent(stack)}/backup/prepare`, body)
    .catch((cause) => {
      throw refusal(messageOf(cause), cause);
    });
  const say = flags.keepsStdoutFree ? printNote : print;
  const faults = [...Unsaved];
  const tried: string[] = [];
  for (const name of Volumes) {
    if (tried.includes(name)) continue;
    try {
      await awaitOperation(context, name, flags);
      const backup = await backUpVolume(
        context,
        name,
        {
          quiet: flags.quiet === true,
          volumesOfDeploy: Volumes.filter((other) => !tried.includes(other)).slice(0, mostVolumesTogether),
        },
        say,
      );
      tried.push(...backup.Volumes);
      if (backup.error) faults.push(backup.error);
    } catch (error) {
      faults.push(`the backup of volume ${name} failed: ${messageOf(error)}`);
    }
  }
  if (faults.length > 0) throw refusal(['some data could not be backed up:', ...faults].join('\n- '));
  return tried;
}

/** A scheduled backup may be running. It began too early to stand in for this one. */
async function awaitOperation(context: Context, name: string, flags: Flags): Promise<void> {
  const { Operation } = await getVolume(context.client(), name);
  if (Operation) await waitForOutcome(context, name, Operation.ID, progressLine(context, flags));
}

function refusal(reason: string, cause?: unknown): ShoalError {
  const message = `nothing was deployed, because ${reason}\nCorrect that, or deploy with --no-backup-first.`;
  return new ShoalError('failed-precondition', message, { cause });
}
