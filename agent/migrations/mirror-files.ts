/** Converts the files of replicated volumes that 0.4.0 and 0.5.0 wrote. */
import { join } from 'node:path';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { runProgram } from '../../proto/runtime/run-program.ts';
import { type ClockAndLog, withTimeout } from '../../proto/runtime/runtime.ts';
import { readMirrorFile, writeMirrorFile } from '../volumes/mirrors/mirror-file.ts';

/** A mirror's disk may hang, and the node must start in order to report that. */
const editTimeoutMs = 3_000;
/** The addresses stay, because they identify the connection. `sed -i` replaces the file in one step. */
const replaceHostName = `[ ! -e "$1" ] || grep -q _this_host "$1" || sed -i '0,/^  on "[^"]*"/s//  on "_this_host"/' "$1"`;

/** 0.4.0 wrote no format numbers into mirrors.json, and 0.5.0 reserved no space for the next change. Writing the list again adds both. */
export async function reserveMirrorFile(dataDir: string): Promise<void> {
  const entries = readMirrorFile(dataDir);
  if (entries.length > 0) await writeMirrorFile(dataDir, entries);
}

/** 0.4.0 wrote the host's name into DRBD's configuration, which `drbdadm` refuses once the host is renamed. The file stays until the mirror reconnects. */
export async function removeHostNames(dataDir: string, { clock }: ClockAndLog): Promise<void> {
  const edit = async (path: string) => {
    const { status, stderr } = await withTimeout(
      { clock },
      editTimeoutMs,
      `${path} can't be read`,
      (signal) => runProgram(['sh', '-c', replaceHostName, 'sh', path], { clock, signal }),
    );
    if (status !== 0) throw new ShoalError('failed-precondition', stderr);
  };
  const edits = readMirrorFile(dataDir).map(({ folder }) => edit(join(folder, 'config')));
  // One disk's failure must not start the node while another file is still being replaced.
  await Promise.allSettled(edits);
  await Promise.all(edits);
}
