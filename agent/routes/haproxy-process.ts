/**
 * Manages HAProxy's processes, sockets and files. The master process runs as root and listens on no port. It starts an unprivileged worker for each
 * configuration. The master and the workers keep running when shoald exits.
 */
import { existsSync } from 'node:fs';
import { chmod, mkdir, readFile, rm } from 'node:fs/promises';
import type { Socket } from 'node:net';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import {
  connected,
  moveToOwnScope,
  pidInFile,
  sendSignal,
  startDetached,
} from '../../proto/runtime/detached-process.ts';
import { replaceFile } from '../../proto/runtime/durable-file.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { isBusy } from '../../proto/runtime/process-activity.ts';
import { runProgram } from '../../proto/runtime/run-program.ts';
import { type Clock, delay, within } from '../../proto/runtime/runtime.ts';
import { keepInMemory, removeFromMemory } from '../tasks/secret-files.ts';
import { type Command, parseProcesses } from './haproxy-commands.ts';
import { files } from './haproxy-files.ts';
import { checkVariable } from './haproxy-routes.ts';
import { CannotServe, otherNodes } from './host-checks.ts';
import { unsentBytes } from './memory-bound.ts';

const responseTimeoutMs = 4_000;
/** How long a process may take to respond while it works, or waits for a processor or the disk. */
const overloadTimeoutMs = 30_000;
const replacedTimeoutMs = 2_000;
const reloadTimeoutMs = 60_000;
const pollMs = 20;
/** HAProxy reads a command into one buffer of 16 kB. */
const maxCommandLength = 15_000;
/** A replaced worker runs until its last connection closes. Above this number of old workers, the oldest is stopped. */
const maxOldWorkers = 32;
/** These stay even if memory is short, so that the requests in progress survive a few changes in a row. */
const leastOldWorkers = 4;
const limitUnsentProgram = fileURLToPath(new URL('./limit-unsent.pl', import.meta.url));

export interface Worker {
  readonly pid: number;
  /** The fingerprint of the worker's configuration. See fingerprintOf. */
  readonly fingerprint: string;
}

export function haproxyFolder(runDir: string): string {
  return join(runDir, 'routes');
}

/** Stops HAProxy on a node whose agent does not manage it, because the node is locked or has lost its overlay networks. */
export async function endHaproxy(runDir: string, clock: Clock): Promise<void> {
  const folder = haproxyFolder(runDir);
  if (existsSync(folder)) await new HaproxyProcess(folder, clock).end(() => false);
}

export class HaproxyProcess {
  readonly #folder: string;
  readonly #clock: Clock;
  /** The pids of the replaced workers that have left a command unanswered since the last reload. */
  readonly #silent = new Set<number>();

  constructor(folder: string, clock: Clock) {
    this.#folder = folder;
    this.#clock = clock;
  }

  /** Returns the worker that accepts connections, or undefined when HAProxy is not running. */
  async worker(): Promise<Worker | undefined> {
    const info = await this.ask('show info');
    const [, pid] = /^Pid: (\d+)/m.exec(info) ?? [];
    return pid ? { pid: Number(pid), fingerprint: /^description: (\w+)/m.exec(info)?.[1] ?? '' } : undefined;
  }

  /**
   * Sends a command to the worker and returns its response, or '' when no worker is running. Throws CannotServe when the worker
   * does not respond.
   */
  ask(command: string): Promise<string> {
    return this.#exchange(files.workerSocket, command);
  }

  /**
   * Returns '' when the worker has exited or does not respond. Such a worker is not asked again, because the master has only 10 connections, and each
   * unanswered command occupies one of them until the next reload.
   */
  async askReplaced(pid: number, command: string): Promise<string> {
    if (this.#silent.has(pid)) return '';
    const relayed = command.replace(/^|;/g, `$&@!${pid} `);
    const response = await this.#exchange(files.masterSocket, relayed, replacedTimeoutMs).catch(() => '');
    if (response !== '' && !response.startsWith("Can't connect")) return response;
    this.#silent.add(pid);
    return '';
  }

  async workerPids(): Promise<number[]> {
    return (await this.#processes())?.workers ?? [];
  }

  /** Sends the worker a command whose response doesn't end. After a reload, the worker does not exit before that connection closes. */
  async askEndless(command: string): Promise<Socket | undefined> {
    const socket = await connected(this.#path(files.workerSocket));
    socket?.write(`set timeout cli 1000000;${command}\n`);
    return socket;
  }

  /** Runs the commands until one fails. Returns whether all of them succeeded. */
  async run(commands: readonly Command[]): Promise<boolean> {
    for (const { text, success = /^\s*$/ } of commands) {
      if (text.length > maxCommandLength || !success.test(await this.ask(text))) return false;
    }
    return true;
  }

  /** Writes the files and has HAProxy validate them. Resolves with the errors, or with undefined when the files are valid. */
  async check(program: string, contents: ReadonlyMap<string, string>): Promise<string | undefined> {
    await keepInMemory(this.#folder);
    for (const name of [files.transient, files.chroot]) await mkdir(this.#path(name), { recursive: true });
    // Set the mode explicitly, because old workers must be able to reach their successor's socket regardless of the umask.
    await chmod(this.#path(files.chroot), 0o711);
    for (const [path, text] of contents) await replaceFile(path, text, { flush: false });
    const command = [program, '-c', '-f', this.#path(files.config)];
    const { status, stderr } = await runProgram(command, {
      clock: this.#clock,
      environment: { [checkVariable]: '1' },
    });
    if (status === 0) return undefined;
    return stderr.replace(/^\[(NOTICE|WARNING)\].*\n?/gm, '') || `it exited with code ${status}`;
  }

  removeTransientFiles(): Promise<void> {
    return rm(this.#path(files.transient), { recursive: true, force: true });
  }

  async start(program: string): Promise<void> {
    // If the current worker has just died, its master and older workers may still be running.
    await this.#signalMaster('SIGTERM');
    const master = `${this.#path(files.masterSocket)},mode,600`;
    // HAProxy doesn't inherit the daemon's environment, which may contain secrets.
    const command = [
      ...['env', '-i', program, '-W'],
      '-f',
      this.#path(files.config),
      '-p',
      this.#path(files.pid),
      '-S',
      master,
    ];
    const findWorker = async () => (await this.#processes()) && this.worker();
    const { pid, connection: worker } = await startDetached(
      command,
      this.#clock,
      findWorker,
      (reason) => new Error(reason),
    ).catch(async (error) => {
      const reason = (await this.#whyNotStarted(program)) || `it ${messageOf(error)}`;
      throw new CannotServe(`HAProxy does not start: ${reason}`, `remove the cause, ${otherNodes}`, {
        cause: 'start-failed',
      });
    });
    await moveToOwnScope('shoal-routes', "HAProxy for Shoal's routes", [pid!, worker.pid]);
  }

  /** Repeats a failed start in the foreground to get the error message, because a detached process has no output. */
  async #whyNotStarted(program: string): Promise<string | undefined> {
    const command = [program, '-db', '-f', this.#path(files.config)];
    const abort = new AbortController();
    const timer = this.#clock.after(responseTimeoutMs, () => abort.abort());
    const result = await runProgram(command, { clock: this.#clock, signal: abort.signal }).catch(
      () => undefined,
    );
    timer.cancel();
    return /^\[ALERT\].*? : (.*)/m.exec(result?.stderr ?? '')?.[1];
  }

  /** Resolves with the reason if it fails. Slow visitors then cost more memory, but the bound still holds. */
  async limitUnsentData({ pid }: Worker): Promise<string | undefined> {
    const command = ['perl', limitUnsentProgram, String(pid), String(unsentBytes)];
    return runProgram(command, { clock: this.#clock }).then(
      ({ status, stderr }) => (status === 0 ? undefined : stderr.trim()),
      messageOf,
    );
  }

  /**
   * Reloads HAProxy. Resolves once the new worker has the sockets and the `old` worker forwards requests to the new worker.
   * Each old worker has a copy of the configuration, and these copies may use `oldWorkersBytes`.
   */
  async reload(old: Worker, oldWorkersBytes: number): Promise<void> {
    const before = await this.#processes();
    await this.#exchange(files.masterSocket, 'reload', reloadTimeoutMs);
    const untilMs = this.#clock.monotonicMs() + reloadTimeoutMs;
    while (before !== undefined && this.#clock.monotonicMs() < untilMs && (await isRunning(before.master))) {
      const now = await this.#processes(reloadTimeoutMs);
      if (now !== undefined && now.reloads > before.reloads) {
        if (now.workers[0] === old.pid) break;
        if (!/^Stopping: 0/m.test(await this.#exchange(files.masterSocket, `@!${old.pid} show info`))) {
          this.#silent.clear();
          const fitting = Math.floor(oldWorkersBytes / (await residentBytesOf(now.workers[0]!)));
          const kept = Math.min(Math.max(fitting, leastOldWorkers), maxOldWorkers);
          for (const pid of now.workers.slice(1 + kept)) sendSignal(pid, 'SIGTERM');
          return;
        }
      }
      await delay(this.#clock, pollMs);
    }
    throw await this.#stuck('HAProxy did not load its new configuration');
  }

  /** Closes the ports, lets requests finish as long as `mayWait` returns true, and removes all files. */
  async end(mayWait: () => boolean): Promise<void> {
    await this.ask(`add map ${this.#path(files.ending)} ending 1`).catch(() => {});
    await this.#signalMaster('SIGUSR1', mayWait);
    await this.#signalMaster('SIGTERM');
    await removeFromMemory(this.#folder);
  }

  /** Kills all processes if the worker or the master is silent and computes nothing. Resolves with whether they were killed. */
  async killIfHung(): Promise<boolean> {
    const master = await this.#masterPid();
    if (master === undefined) return false;
    const isSilent = (question: Promise<unknown>) =>
      question.then(
        () => false,
        () => true,
      );
    const isWorkerSilent = await isSilent(this.worker());
    if (!isWorkerSilent && !(await isSilent(this.#processes()))) return false;
    const suspect = await this.#pidBehind(isWorkerSilent ? files.workerSocket : files.masterSocket);
    if (!suspect || (await isBusy(suspect, this.#clock))) return false;
    sendSignal(-master, 'SIGKILL');
    return true;
  }

  /** Signals the master and waits for it to exit. Without `mayWait`, it kills all processes that take too long. */
  async #signalMaster(name: NodeJS.Signals, mayWait?: () => boolean): Promise<void> {
    const pid = await this.#masterPid();
    if (pid === undefined) return;
    sendSignal(pid, name);
    const untilMs = this.#clock.monotonicMs() + responseTimeoutMs;
    while (mayWait?.() ?? this.#clock.monotonicMs() < untilMs) {
      if (!(await isRunning(pid))) return;
      await delay(this.#clock, pollMs);
    }
    if (mayWait === undefined) sendSignal(-pid, 'SIGKILL');
  }

  #masterPid(): Promise<number | undefined> {
    return pidInFile(this.#path(files.pid), this.#path(files.masterSocket));
  }

  /** Finds the process that answers on a socket, without asking HAProxy. */
  async #pidBehind(name: string): Promise<number | undefined> {
    const master = await this.#masterPid();
    if (name === files.masterSocket) return master;
    const children = await readFile(`/proc/${master}/task/${master}/children`, 'utf8').catch(() => '');
    return Number(children.trim().split(' ').at(-1)) || undefined;
  }

  async #processes(timeoutMs?: number) {
    return parseProcesses(await this.#exchange(files.masterSocket, 'show proc', timeoutMs));
  }

  /** Without `timeoutMs`, this waits longer for a process that is only late, as on a node that is short of memory. */
  async #exchange(name: string, command: string, timeoutMs?: number): Promise<string> {
    const socket = await connected(this.#path(name));
    if (socket === undefined) return '';
    let response = '';
    socket.setEncoding('utf8').on('data', (text: string) => (response += text));
    const closed = new Promise<true>((resolve) => socket.once('close', () => resolve(true)));
    socket.end(`${command}\n`);
    const untilMs = this.#clock.monotonicMs() + overloadTimeoutMs;
    if (await within(this.#clock, timeoutMs ?? responseTimeoutMs, closed)) return response;
    const pid = timeoutMs === undefined ? await this.#pidBehind(name) : undefined;
    let isLate = pid !== undefined;
    while (isLate && !socket.closed && this.#clock.monotonicMs() < untilMs)
      isLate = await isBusy(pid!, this.#clock);
    if (socket.closed) return response;
    socket.destroy();
    if (!isLate) throw await this.#stuck('HAProxy does not respond');
    throw new CannotServe(
      `the node is so overloaded that HAProxy has not responded for ${overloadTimeoutMs / 1000} s`,
      'find what uses up its memory, processors or disk',
    );
  }

  async #stuck(message: string): Promise<CannotServe> {
    const group = (await this.#masterPid()) ?? 'PID';
    return new CannotServe(
      message,
      `kill HAProxy on the node so that shoald restarts it: kill -KILL -- -${group}`,
    );
  }

  #path(name: string): string {
    return join(this.#folder, name);
  }
}

/** The memory of a process without its mapped files, or 0 if it has exited. */
export async function residentBytesOf(pid: number): Promise<number> {
  const status = await readFile(`/proc/${pid}/status`, 'utf8').catch(() => '');
  return 1024 * Number(/^RssAnon:\s+(\d+)/m.exec(status)?.[1] ?? 0);
}

async function isRunning(pid: number): Promise<boolean> {
  return /^State:\s+[^ZX\s]/m.test(await readFile(`/proc/${pid}/status`, 'utf8').catch(() => ''));
}
