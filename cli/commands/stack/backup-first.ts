/** Backs up a stack's volumes before a deploy. */
import { servicesFilter } from '../../../proto/api/stacks.ts';
import type { ListedVolume } from '../../../proto/api/volumes.ts';
import type { Service } from '../../../proto/objects/objects.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { Context, WaitFlags } from '../../client/command-context.ts';
import { printNote } from '../../output/output.ts';
import { backUpVolume } from '../volume/volume-backup.ts';

/** Returns the names of the saved volumes. Throws if any backup fails. */
export async function backUpStack(context: Context, stack: string, flags: WaitFlags): Promise<string[]> {
  const leave = (): void => {
    printNote('\nNothing was deployed. A backup that has begun continues in the background.');
    process.kill(process.pid, 'SIGINT');
  };
  process.once('SIGINT', leave);
  return backUpVolumes(context, stack, flags).finally(() => process.off('SIGINT', leave));
}

async function backUpVolumes(context: Context, stack: string, { quiet }: WaitFlags): Promise<string[]> {
  const client = context.client();
  const services = await client.get<Service[]>('/services', { filters: servicesFilter(stack) });
  const isOfStack = (id: string) => services.some(({ ID }) => ID === id);
  const volumes = (await client.get<ListedVolume[]>('/swarm/volumes')).filter(({ Users }) =>
    Users.some(({ ServiceID, IsWritable }) => IsWritable && isOfStack(ServiceID)),
  );
  const saved: string[] = [];
  for (const { ID, Name } of volumes) {
    if (ID === '') printNote(`Volume ${Name} is not backed up, because no single node has its data.`);
    if (ID === '' || saved.includes(Name)) continue;
    const together = await backUpVolume(context, Name, { ...(quiet && { quiet }) }).catch((cause) => {
      const remedy = 'Correct that, or deploy with --no-backup-first';
      throw new ShoalError(
        'failed-precondition',
        `nothing was deployed, because volume ${Name} could not be backed up: ${messageOf(cause)}\n${remedy}.`,
        { cause },
      );
    });
    saved.push(...together);
  }
  return saved;
}
