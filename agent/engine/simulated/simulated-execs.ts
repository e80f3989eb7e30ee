/**
 * Runs commands in simulated containers. `echo WORDS` prints its arguments, `cat` copies its input until EOF, and `exit N` exits
 * with N. Any other command is not found (exit code 127). Nothing is written to disk.
 */
import { Duplex } from 'node:stream';
import type { ExecCommand } from '../../../proto/engine/exec-command.ts';
import { frame, streamNumbers } from '../../../proto/engine/stream-frames.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { EngineExecs } from '../engine.ts';

interface Exec {
  readonly containerId: string;
  readonly request: ExecCommand;
  isRunning: boolean;
  exitCode: number;
}

export class SimulatedExecs implements EngineExecs {
  /** Terminal sizes that were set, oldest first. */
  readonly sizes: { readonly height: number; readonly width: number }[] = [];
  readonly #isRunning: (containerId: string) => Promise<boolean>;
  readonly #execs = new Map<string, Exec>();
  /** The number of commands created. */
  count = 0;

  /** `isRunning` must throw for a container that does not exist. */
  constructor(isRunning: (containerId: string) => Promise<boolean>) {
    this.#isRunning = isRunning;
  }

  /** Deletes the commands of a removed container, as a real engine does. */
  forget(containerId: string): void {
    for (const [id, exec] of this.#execs) if (exec.containerId === containerId) this.#execs.delete(id);
  }

  async create(containerId: string, request: ExecCommand): Promise<string> {
    if (!(await this.#isRunning(containerId)))
      throw new ShoalError('already-exists', `Container ${containerId} is not running`);
    const id = `exec-${++this.count}`;
    this.#execs.set(id, { containerId, request, isRunning: false, exitCode: 0 });
    return id;
  }

  async start(execId: string): Promise<Duplex> {
    const exec = this.#exec(execId);
    exec.isRunning = true;
    return new Command(exec.request, (exitCode) => {
      exec.isRunning = false;
      exec.exitCode = exitCode;
    });
  }

  async startDetached(execId: string): Promise<void> {
    (await this.start(execId)).resume();
  }

  async resize(execId: string, height: number, width: number): Promise<void> {
    if (!this.#exec(execId).isRunning) throw new ShoalError('invalid-argument', `${execId} does not run`);
    this.sizes.push({ height, width });
  }

  async inspect(execId: string): Promise<{ isRunning: boolean; exitCode: number }> {
    const { isRunning, exitCode } = this.#exec(execId);
    return { isRunning, exitCode };
  }

  #exec(id: string): Exec {
    const exec = this.#execs.get(id);
    if (exec === undefined) throw new ShoalError('not-found', `No such exec instance: ${id}`);
    return exec;
  }
}

/** A command's input and output. Without a terminal, the output uses Docker's multiplexed stream format. */
class Command extends Duplex {
  readonly #request: ExecCommand;
  readonly #onEnd: (exitCode: number) => void;

  constructor(request: ExecCommand, onEnd: (exitCode: number) => void) {
    super({ allowHalfOpen: true });
    this.#request = request;
    this.#onEnd = onEnd;
    const [program = '', ...words] = request.command;
    if (program === 'cat' && request.stdin) return;
    if (program === 'echo') this.#print(`${words.join(' ')}\n`);
    const statuses: Record<string, number> = { echo: 0, cat: 0, exit: Number(words[0] ?? 0) };
    this.#finish(statuses[program] ?? 127);
  }

  override _read(): void {}

  override _write(chunk: Buffer, _encoding: BufferEncoding, done: () => void): void {
    if (this.#request.command[0] === 'cat') this.#print(chunk);
    done();
  }

  override _final(done: () => void): void {
    if (this.#request.command[0] === 'cat' && this.#request.stdin) this.#finish(0);
    done();
  }

  #print(data: string | Buffer): void {
    const bytes = Buffer.from(data);
    this.push(this.#request.tty ? bytes : frame(streamNumbers.stdout, bytes));
  }

  #finish(exitCode: number): void {
    this.#onEnd(exitCode);
    this.push(null);
  }
}
