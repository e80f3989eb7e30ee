/** Records the command line of every program that starts on a host. Polling the list of processes would miss the short ones. */
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { DebianHost } from '../debian/debian-lab.ts';
import type { SetupLab } from './setup-lab.ts';

const log = '/var/log/command-lines';
const library = `
  #include <fcntl.h>
  #include <unistd.h>
  __attribute__((constructor)) static void record(void) {
    static char line[1 << 17];
    int from = open("/proc/self/cmdline", O_RDONLY), to = open("${log}", O_WRONLY | O_APPEND);
    ssize_t length = read(from, line, sizeof line);
    for (ssize_t at = 0; at < length; at++) if (!line[at]) line[at] = at == length - 1 ? '\\n' : ' ';
    if (length > 0) write(to, line, length);
    close(from);
    close(to);
  }`;

/** Starts to record on all hosts and on the workstation. */
export async function recordCommandLines(lab: SetupLab): Promise<void> {
  const output = join(lab.sharedDir, 'record.so');
  execFileSync('gcc', ['-shared', '-fPIC', '-x', 'c', '-o', output, '-'], { input: library });
  const script = `install -m 666 /dev/null ${log}; echo /mnt/record.so >/etc/ld.so.preload`;
  await Promise.all([...lab.hosts, lab.workstation.host].map((host) => host.shell(script)));
}

/** Reads the record without starting a program on the host. */
export function commandLines(lab: SetupLab, host: DebianHost): string {
  return readFileSync(join(lab.dataDir, host.name, 'changes', log), 'utf8');
}
