/** shoal volume update: converts a volume between one copy and two. */

import { type Command, Option } from 'commander';
import { type InspectedVolume, mirrorText, mirrorWarnings } from '../../../proto/api/volumes.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { poll } from '../../../proto/runtime/runtime.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { nounWithNames, plural } from '../../../proto/syntax/wording.ts';
import type { StartedOperation } from '../../../proto/volumes/operations.ts';
import { type Context, type WaitFlags, waitOptions } from '../../client/command-context.ts';
import { print, printNote } from '../../output/output.ts';
import { progressLine } from '../../output/progress-line.ts';
import { followOperation } from './operation-progress.ts';
import { RestartedServices } from './restarted-services.ts';
import { getVolume, volumePath } from './volume-requests.ts';

const pollMs = 300;
/** The command fails when the second copy has not been catching up for this long. */
const patienceMs = 60_000;

export function addUpdate(volume: Command, context: Context): void {
  waitOptions(volume.command('update'), 'the copies')
    .description(
      'keep a volume on two nodes, so that its services survive the loss of either; or on one again',
    )
    .argument('<volume>')
    .addOption(new Option('--copies <number>', 'number of copies').choices(['1', '2']).makeOptionMandatory())
    .action(async (name: string, flags: WaitFlags & { copies: string }) => {
      const Copies = Number(flags.copies);
      const services = await RestartedServices.of(context, name);
      const { ID, Volumes, Node } = await context
        .client()
        .post<StartedOperation>(`${volumePath(name)}/update`, { Copies });
      const subject = (one: string, many: string) =>
        `${nounWithNames('Volume', Volumes)} ${plural(Volumes.length, one, many)}`;
      if (flags.detach)
        return print(
          ID ? `${subject('is', 'are')} being converted.` : `${subject('needs', 'need')} no conversion.`,
        );
      if (ID) await followOperation(context, Volumes[0]!, ID, progressLine(context, flags));
      if (ID) await services.requireRunning(Volumes, flags);
      const copied: InspectedVolume[] = [];
      if (Copies === 2) {
        for (const one of Volumes) await waitForSecondCopy(context, one, flags);
        // Volumes that are mounted together are protected only when the last of them is current.
        for (const one of Volumes) copied.push(await getVolume(context.client(), one));
      }
      const nodes = copied[0]?.Mirrors?.map((mirror) => mirror.Node).join(' and ') ?? Node;
      print(`${subject('has', 'have')} ${Copies === 2 ? 'two copies' : 'one copy'}, on ${nodes}.`);
      for (const warning of copied.flatMap(warningsOf)) printNote(`Warning: ${warning}`);
      if (ID && !flags.quiet)
        printNote('The data from before the conversion is kept as an old copy for a week.');
    });
}

function warningsOf(volume: InspectedVolume): string[] {
  const { Name, Unprotected } = volume;
  return [
    ...(Unprotected
      ? [`volume ${Name} is not protected: ${Unprotected}. "${shoal} doctor" shows what to do`]
      : []),
    ...mirrorWarnings(volume).map((warning) => `volume ${Name}: ${warning}`),
  ];
}

async function waitForSecondCopy(context: Context, name: string, flags: WaitFlags): Promise<void> {
  const { clock } = context;
  const line = progressLine(context, flags);
  let movedMs = clock.monotonicMs();
  const isCopied = async () => {
    const { Mirrors = [], Unprotected } = await getVolume(context.client(), name);
    const [, second] = Mirrors;
    if (second?.State === 'current') return true;
    if (second?.State === 'catching-up') movedMs = clock.monotonicMs();
    const Text = second ? mirrorText(second) : 'choosing the second node';
    if (second?.Error || clock.monotonicMs() - movedMs > patienceMs)
      throw new ShoalError(
        'failed-precondition',
        `volume ${name} has only one copy so far (${second ? Text : (Unprotected ?? Text)}). The cluster keeps trying, and "${shoal} doctor" shows what to do`,
      );
    line.show({ Text });
    return false;
  };
  try {
    await poll({ clock, everyMs: pollMs }, isCopied);
  } finally {
    line.clear();
  }
}
