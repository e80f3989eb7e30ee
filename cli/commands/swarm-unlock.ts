/** The commands of `shoal swarm` for the key that unlocks managers. */
import type { Command } from 'commander';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import type { Context } from '../client/command-context.ts';
import { askSecret } from '../client/secret-prompt.ts';
import { print } from '../output/output.ts';
import { updateSwarm } from './swarm-spec.ts';

export const formerKeysNote = `The managers’ keys were unencrypted until now, and can still be read from older copies of their disks, or from freed blocks. To replace those keys, run "${shoal} swarm ca --rotate" and then "${shoal} swarm unlock-key --rotate".`;

export async function printUnlockKey(context: Context): Promise<void> {
  const { UnlockKey } = await context.client().get<{ UnlockKey: string }>('/swarm/unlockkey');
  if (UnlockKey === '') {
    throw new ShoalError(
      'failed-precondition',
      `this swarm has no unlock key: autolock is off (${shoal} swarm update --autolock true)`,
    );
  }
  print(
    `To unlock a swarm manager after it restarts, run the \`shoal swarm unlock\` command and provide the following key:\n\n    ${UnlockKey}\n\nRemember to store this key in a password manager, since without it you\nwill not be able to restart the manager.`,
  );
}

export function addUnlock(swarm: Command, context: Context): void {
  swarm
    .command('unlock-key')
    .description('print or rotate the key that unlocks managers')
    .option('--rotate', 'rotate the unlock key')
    .option('-q, --quiet', 'only display the key')
    .action(async (flags: { rotate?: boolean; quiet?: boolean }) => {
      if (flags.rotate) {
        await updateSwarm(context, (spec) => spec, { rotateManagerUnlockKey: 'true' });
        if (!flags.quiet) print('Successfully rotated manager unlock key.\n');
      }
      if (!flags.quiet) return printUnlockKey(context);
      print((await context.client().get<{ UnlockKey: string }>('/swarm/unlockkey')).UnlockKey);
    });
  swarm
    .command('unlock')
    .description('unlock this manager after a restart; the key is read from standard input')
    .action(async () => {
      const key = await askSecret('Please enter unlock key: ', 'no unlock key was given');
      await context.client().post('/swarm/unlock', { UnlockKey: key });
    });
}
