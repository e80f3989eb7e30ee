/** Sets the process name that top, ss, pgrep and the kernel's log show. */
import { writeFileSync } from 'node:fs';

/** Sets the name, of at most 15 characters. Node's `process.title` would also erase the command line that `ps` shows. */
export function setProcessName(name: string): void {
  try {
    writeFileSync('/proc/self/comm', name);
  } catch {
    // Only Linux has this file. On other systems the process keeps the name `node`.
  }
}
