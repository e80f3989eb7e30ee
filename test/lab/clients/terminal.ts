/** Runs a program in a terminal of 31 lines and 101 columns, created with Python's pty module. */
import { spawn } from 'node:child_process';
import { waitFor } from '../lab.ts';

export class Terminal {
  readonly ended: Promise<number | null>;
  readonly #child;
  #shown = '';

  constructor(command: readonly string[], env: NodeJS.ProcessEnv) {
    const program = [
      'import fcntl, os, pty, struct, sys, termios',
      'pid, fd = pty.fork()',
      'if pid == 0:',
      '    fcntl.ioctl(0, termios.TIOCSWINSZ, struct.pack("HHHH", 31, 101, 0, 0))',
      '    os.execvp(sys.argv[1], sys.argv[1:])',
      'import threading',
      'def keys():',
      '    while True:',
      '        read = os.read(0, 1024)',
      '        if not read: return',
      '        os.write(fd, read)',
      'threading.Thread(target=keys, daemon=True).start()',
      'try:',
      '    while True:',
      '        read = os.read(fd, 1024)',
      '        if not read: break',
      '        os.write(1, read)',
      'except OSError: pass',
      'os._exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))',
    ].join('\n');
    this.#child = spawn('python3', ['-c', program, ...command], { env });
    this.#child.stdout.on('data', (chunk: Buffer) => {
      this.#shown += chunk;
    });
    this.ended = new Promise((resolve) => this.#child.once('exit', resolve));
  }

  get shown(): string {
    return this.#shown;
  }

  type(keys: string): void {
    this.#child.stdin.write(keys);
  }

  async until(pattern: RegExp, boundMs = 20_000): Promise<void> {
    await waitFor(`${pattern} on the terminal`, boundMs, () => {
      if (pattern.test(this.#shown)) return true;
      throw new Error(JSON.stringify(this.#shown));
    });
  }
}
