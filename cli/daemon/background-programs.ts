/** The command lines of the programs that shoald starts and that keep running while it restarts. */
import { fileURLToPath } from 'node:url';

/** A small young generation suffices for them and leaves memory to tasks. Node does not start with an unknown option. */
const youngGenerationOption = '--max-semi-space-size';
const isSupported = process.allowedNodeEnvironmentFlags.has(youngGenerationOption);

function commandOf(program: string): readonly string[] {
  return [
    process.execPath,
    ...(isSupported ? [`${youngGenerationOption}=1`] : []),
    fileURLToPath(new URL(`../${program}.js`, import.meta.url)),
  ];
}

export const namesProgram = commandOf('shoal-names');
export const pauseProgram = commandOf('shoal-pause');
export const relayProgram = commandOf('shoal-relay');
