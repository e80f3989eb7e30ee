/** A network namespace for tests. It exists as long as its first process, which exits with the test process. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';

export class NetworkNamespace {
  /** The prefix that runs a command in the namespace. */
  readonly enter: readonly string[];
  readonly #process: ChildProcess;

  private constructor(process: ChildProcess) {
    this.#process = process;
    this.enter = ['nsenter', `--net=/proc/${process.pid}/ns/net`];
  }

  static async start(): Promise<NetworkNamespace> {
    const process = spawn('unshare', ['--net', 'sh', '-c', 'echo ready; read -r _'], {
      stdio: ['pipe', 'pipe', 'ignore'],
    });
    await once(process.stdout, 'data');
    return new NetworkNamespace(process);
  }

  get pid(): number {
    return this.#process.pid ?? 0;
  }

  async end(): Promise<void> {
    this.#process.stdin?.end();
    if (this.#process.exitCode === null) await once(this.#process, 'exit');
  }
}
