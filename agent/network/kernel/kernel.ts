/**
 * Runs the tools that configure the kernel's network. Only this file changes the host's nftables, interfaces, routes, settings
 * and iptables. In: commands. Out: the tools' output. It decides nothing and keeps no state. Failures throw 'unavailable' with
 * the tool's message and the first command.
 */

import type { ChildProcessByStdio } from 'node:child_process';
import type { Readable } from 'node:stream';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { spawn } from '../../../proto/runtime/spawn.ts';
import type { OpenRequest } from './coprocess.ts';
import { NftSession, withFailedCommand } from './nft-session.ts';
import { ShellPool } from './shell-pool.ts';

export type Tool =
  | 'nft'
  | 'ip'
  | 'bridge'
  | 'iptables'
  | 'ip6tables'
  | 'iptables-restore'
  | 'ip6tables-restore'
  | 'wg'
  | 'wireguard-go'
  | 'conntrack'
  | 'ss'
  | 'modprobe'
  | 'nsenter'
  | 'perl'
  | 'sh';

export interface KernelOptions {
  /** Prepended to every command, e.g. to enter another network namespace. */
  readonly prefix?: readonly string[];
}

const shownCharacters = 300;
/** The exit code with which shells and wrapper programs report a missing program. */
const notFoundCode = 127;

export class Kernel {
  readonly #prefix: readonly string[];
  readonly #shells = new ShellPool();
  readonly #nft: NftSession;
  readonly #changes = new Map<Tool, number>();

  constructor(options: KernelOptions = {}) {
    this.#prefix = options.prefix ?? [];
    this.#nft = new NftSession(this.#shells, this.#prefix);
  }

  /** How often each tool has been run with data on its standard input. All rule changes are made this way. */
  get changes(): ReadonlyMap<Tool, number> {
    return this.#changes;
  }

  /** The commands that have not ended yet. */
  get openRequests(): ReadonlySet<OpenRequest> {
    return this.#shells.openRequests;
  }

  /**
   * Calls `onLine` with each line that `tool` prints, and `onEnd` once with the reason when it exits. Returns a function that
   * stops the tool, after which no callback is called. If this process is killed, the tool exits when it writes its next line.
   */
  follow(
    tool: Tool,
    parameters: readonly string[],
    onLine: (line: string) => void,
    onEnd: (reason: string) => void,
  ): () => void {
    const [program = '', ...rest] = [...this.#prefix, tool, ...parameters];
    let hasEnded = false;
    let errors = '';
    let partialLine = '';
    const onEnded = (reason: string): void => {
      if (hasEnded) return;
      hasEnded = true;
      onEnd(`${tool}: ${reason}`);
    };
    let child: ChildProcessByStdio<null, Readable, Readable>;
    try {
      child = spawn(program, rest, {
        stdio: ['ignore', 'pipe', 'pipe'],
        env: { ...process.env, LC_ALL: 'C' },
      });
    } catch (error) {
      queueMicrotask(() => onEnded(messageOf(error)));
      return () => {
        hasEnded = true;
      };
    }
    child.stdout.setEncoding('utf8').on('data', (chunk: string) => {
      const lines = `${partialLine}${chunk}`.split('\n');
      partialLine = lines.pop() ?? '';
      if (!hasEnded) for (const line of lines) onLine(line);
    });
    child.stderr.setEncoding('utf8').on('data', (chunk: string) => {
      errors = `${errors}${chunk}`.slice(0, shownCharacters);
    });
    child.on('error', (error: NodeJS.ErrnoException) =>
      onEnded(error.code === 'ENOENT' ? 'the program is not installed' : messageOf(error)),
    );
    child.on('close', (code) => onEnded(`${errors.trim()} (exit ${code})`));
    return () => {
      hasEnded = true;
      child.kill();
    };
  }

  /** Runs `tool` with `input` as its standard input, and resolves with its output. */
  async run(tool: Tool, parameters: readonly string[], input = ''): Promise<string> {
    // Count the run before it starts, because the kernel reports our changes while the tool is still running.
    if (input !== '') this.#changes.set(tool, (this.#changes.get(tool) ?? 0) + 1);
    return await this.#run(tool, parameters, input);
  }

  async #run(tool: Tool, parameters: readonly string[], input: string): Promise<string> {
    const ended = await this.#shells.run([...this.#prefix, tool, ...parameters], input).catch((error) => {
      throw toolError(tool, messageOf(error));
    });
    const { code, output, errors } = ended;
    if (code === 0) return output;
    if (code === notFoundCode && tool !== 'sh')
      throw toolError(tool, 'the program is not installed', { missing: tool });
    throw toolError(tool, `${errors.trim()} (exit ${code})`);
  }

  /** Runs `commands` as one transaction of nftables. */
  async nft(commands: readonly string[]): Promise<void> {
    if (commands.length === 0) return;
    const script = scriptOf('nft', commands);
    this.#changes.set('nft', (this.#changes.get('nft') ?? 0) + 1);
    const errors = await this.#nft.run(commands).catch((error) => {
      throw toolError('nft', messageOf(error));
    });
    if (errors === undefined) await this.#run('nft', ['-f', '-'], script);
    if (errors) throw toolError('nft', withFailedCommand(errors, commands));
  }

  /** Runs the `ip` commands in order. A failure does not stop the remaining commands, and is thrown at the end. */
  async ip(commands: readonly string[]): Promise<void> {
    if (commands.length > 0) await this.run('ip', ['-force', '-batch', '-'], scriptOf('ip', commands));
  }

  /** Runs `bridge` commands in order, and handles failures as the `ip` method does. */
  async bridge(commands: readonly string[]): Promise<void> {
    if (commands.length > 0)
      await this.run('bridge', ['-force', '-batch', '-'], scriptOf('bridge', commands));
  }

  async loadModule(name: string): Promise<void> {
    await this.run('modprobe', [name]);
  }

  /** Reads kernel settings by their path under /proc/sys. Settings that don't exist are left out. */
  async settings(paths: readonly string[]): Promise<Map<string, string>> {
    if (paths.length === 0) return new Map();
    const texts = await this.#readFiles('/proc/sys', paths);
    return new Map([...texts].map(([path, text]) => [path, text.trimEnd()]));
  }

  /** Reads files in /proc/PID/net by name. Resolves with undefined when the process does not exist or is not visible. */
  async processFiles(pid: number, names: readonly string[]): Promise<Map<string, string> | undefined> {
    const texts = await this.#readFiles(`/proc/${Math.trunc(pid)}/net`, names);
    return texts.size > 0 ? texts : undefined;
  }

  /** Leaves out files that are missing or empty. One process reads them all, because each start of a container has the settings read. */
  async #readFiles(folder: string, names: readonly string[]): Promise<Map<string, string>> {
    const script = `cd ${folder} 2>/dev/null && grep -Hs '' "$@"; true`;
    const output = await this.run('sh', ['-c', script, 'sh', ...names]);
    const texts = new Map<string, string>();
    for (const [, name = '', line] of output.matchAll(/^([^:\n]+):(.*)$/gm))
      texts.set(name, `${texts.get(name) ?? ''}${line}\n`);
    return texts;
  }

  async set(settings: ReadonlyMap<string, string>): Promise<void> {
    if (settings.size === 0) return;
    const script = [...settings].map(([path, value]) => `echo ${value} > /proc/sys/${path}`);
    await this.run('sh', ['-e', '-s'], `${script.join('\n')}\n`);
  }
}

export function isNotInstalled(error: unknown): boolean {
  return isShoalError(error) && error.details.missing !== undefined;
}

/** Returns one line for each command. A line break in a value would begin another command, so nothing runs then. */
function scriptOf(tool: Tool, commands: readonly string[]): string {
  const malformed = commands.find((command) => /\p{Cc}/u.test(command));
  if (malformed === undefined) return `${commands.join('\n')}\n`;
  throw toolError(
    tool,
    `nothing was changed, because a command has a control character; report this as a bug: ${JSON.stringify(malformed)}`,
  );
}

function toolError(tool: Tool, reason: string, details = {}): ShoalError {
  return new ShoalError('unavailable', `${tool}: ${reason.slice(0, shownCharacters)}`, { details });
}
