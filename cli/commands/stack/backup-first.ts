/** Backs up the volumes that a stack writes to, before a deploy. The managers say which volumes those are. */
import type { VolumeToSave } from '../../../proto/api/stacks.ts';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { Context } from '../../client/command-context.ts';
import { print, printNote } from '../../output/output.ts';
import { backUpVolume } from '../volume/volume-backup.ts';
import { volumePath } from '../volume/volume-requests.ts';

interface Flags {
  readonly quiet?: boolean;
  readonly keepsStdoutFree?: boolean;
}

/** `body` is that of the deploy. Returns the names of the saved volumes. Throws unless all data is saved. */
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
  const client = context.client();
  const volumes = await client
    .post<VolumeToSave[]>(`/stacks/${encodeURIComponent(stack)}/backup/plan`, body)
    .catch((cause) => {
      const isOlder = isShoalError(cause, 'not-found');
      throw refusal(isOlder ? '--backup-first needs Shoal 0.7.0 on the managers' : messageOf(cause), cause);
    });
  const saved: string[] = [];
  for (const { Name, AssignTo } of volumes) {
    if (saved.includes(Name)) continue;
    try {
      if (AssignTo) await client.post(`${volumePath(Name)}/assign`, { Node: AssignTo });
      const say = flags.keepsStdoutFree ? printNote : print;
      saved.push(...(await backUpVolume(context, Name, { quiet: flags.quiet === true }, say)));
    } catch (cause) {
      throw refusal(`volume ${Name} could not be backed up: ${messageOf(cause)}`, cause);
    }
  }
  return saved;
}

function refusal(reason: string, cause: unknown): ShoalError {
  const message = `nothing was deployed, because ${reason}\nCorrect that, or deploy with --no-backup-first.`;
  return new ShoalError('failed-precondition', message, { cause });
}
