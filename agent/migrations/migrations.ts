/**
 * Converts what earlier releases have stored on a node. In: the data directory, before the node opens it. Out: files in the present form.
 *
 * The steps run at every start, because a worker may have gone back to the previous release in between. So a step must be safe to repeat, also after a
 * crash in its middle. A step that fails, for example on a full disk, must leave files with which the node still starts.
 *
 * If the node can't work with an unconverted file, its reader converts it in memory instead (saved-states.ts), which can't fail.
 */
import { messageOf } from '../../proto/runtime/errors.ts';
import type { ClockAndLog } from '../../proto/runtime/runtime.ts';
import { removeHostNames, reserveMirrorFile } from './mirror-files.ts';

type Step = (dataDir: string, options: ClockAndLog) => Promise<void>;

const steps: readonly Step[] = [reserveMirrorFile, removeHostNames];

/** Never rejects. To be called once it is known that no newer release has written the directory. */
export async function migrateDataDirectory(dataDir: string, options: ClockAndLog): Promise<void> {
  for (const step of steps) {
    try {
      await step(dataDir, options);
    } catch (error) {
      options.log.warn(
        { reason: messageOf(error) },
        'files of an earlier release could not be converted; the next start tries again',
      );
    }
  }
}
