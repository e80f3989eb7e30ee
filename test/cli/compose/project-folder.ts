/** Creates a project directory, and runs `shoal` there as a user would. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { runWarm } from '../../warm-client/warm-client.ts';
import { composeFolder } from './plugin.ts';

/** Runs `shoal compose` in `cwd` against the daemon at `socket`. It gets the variables in `env`, and inherits none from this process. */
export function shoalCompose(
  socket: string,
  cwd: string,
  args: readonly string[],
  env: NodeJS.ProcessEnv = {},
) {
  const words = ['-H', `unix://${socket}`, 'compose', ...args];
  return runWarm({ args: words, cwd, env: { PATH: composeFolder, NO_COLOR: '1', ...env } }, 120_000);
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
    for (const [file, content] of Object.entries(files)) this.write(file, content);
  }

  write(file: string, content: string | object): void {
    writeFiles(this.path, { [file]: content });
  }

  remove(): void {
    rmSync(this.#root, { recursive: true, force: true });
  }
}

/**
 * A project for simulated containers, whose services get a health check that passes at once. Without one, a deploy waits 5 s for each changed service.
 * Services with a check of their own, and images that end or fail, stay as they are.
 */
export class HealthyProject extends ProjectFolder {
  override write(file: string, content: string | object): void {
    super.write(file, typeof content === 'string' ? content : withHealthChecks(content));
  }
}

function withHealthChecks(file: { services?: Record<string, { image?: string }> }): object {
  if (!file.services) return file;
  const services = Object.entries(file.services).map(([name, service]) => {
    const keepsRunning = service.image && !/^(job|fail|missing|refused|broken):/.test(service.image);
    return [name, keepsRunning ? { healthcheck: { test: 'true' }, ...service } : service];
  });
  return { ...file, services: Object.fromEntries(services) };
}
