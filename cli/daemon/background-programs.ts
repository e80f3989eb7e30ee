/** Builds the command lines of the helper programs that shoald starts, which keep running while shoald restarts. */
import { fileURLToPath } from 'node:url';

/** A small V8 young generation is enough for these programs and leaves memory for tasks. */
const youngGenerationOption = '--max-semi-space-size=1';

function commandOf(program: string): readonly string[] {
  return [
    process.execPath,
    youngGenerationOption,
    fileURLToPath(new URL(`../${program}.js`, import.meta.url)),
  ];
}

export const holdProgram = commandOf('shoal-hold');
export const namesProgram = commandOf('shoal-names');
export const pauseProgram = commandOf('shoal-pause');
export const relayProgram = commandOf('shoal-relay');
