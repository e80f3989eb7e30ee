/** A project directory, and `shoal` as a user runs it there. */
import { execFile } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { programs, type Result } from '../clusters/daemon.ts';
import { composeFolder } from './plugin.ts';

/** Runs `shoal compose` in `cwd` with the daemon at `socket`. Of this machine's environment it gets only what `env` has. */
export function shoalCompose(
  socket: string,
  cwd: string,
  args: readonly string[],
  env: NodeJS.ProcessEnv = {},
) {
  const options = { cwd, env: { PATH: composeFolder, NO_COLOR: '1', ...env }, timeout: 120_000 };
  const words = [join(programs, 'shoal.js'), '-H', `unix://${socket}`, 'compose', ...args];
  return new Promise<Result>((resolve) => {
    const child = execFile(process.execPath, words, options, (_, stdout, stderr) =>
      resolve({ status: child.exitCode, stdout, stderr }),
    );
    child.stdin?.end();
  });
}

type Files = Readonly<Record<string, string | object>>;

/** Objects are written as JSON, which is YAML too. */
export function writeFiles(folder: string, files: Files): void {
  for (const [file, content] of Object.entries(files)) {
    mkdirSync(dirname(join(folder, file)), { recursive: true });
    writeFileSync(join(folder, file), typeof content === 'string' ? content : JSON.stringify(content));
  }
}

export class ProjectFolder {
  readonly #root = mkdtempSync(join(tmpdir(), 'shoal-project-'));
  readonly path: string;

  constructor(name: string, files: Files) {
    this.path = join(this.#root, name);
    writeFiles(this.path, files);
  }

  write(file: string, content: string | object): void {
    writeFiles(this.path, { [file]: content });
  }

  remove(): void {
    rmSync(this.#root, { recursive: true, force: true });
  }
}
