/** Computes the digest by which a move compares the copy with its source. It shares no code with rsync. */
import { fileURLToPath } from 'node:url';
import type { DirectoryDigest } from '../../../proto/volumes/transfer-requests.ts';
import { runProgram } from './programs.ts';

const program = fileURLToPath(new URL('./digest-program.js', import.meta.url));

export async function digestOf(directory: string, signal: AbortSignal): Promise<DirectoryDigest> {
  const text = await runProgram(process.execPath, [program, directory], signal, 'reading the files');
  return JSON.parse(text) as DirectoryDigest;
}
