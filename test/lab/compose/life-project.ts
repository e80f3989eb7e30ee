/** One project under one product. Its methods run commands, and reduce the results to short texts that can be compared. */
import { execFile } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { get } from 'node:http';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { condaDockerFolder } from '../../cli/compose/plugin.ts';
import { writeFiles } from '../../cli/compose/project-folder.ts';
import { type CommandResult, runWarm } from '../../warm-client/warm-client.ts';
import { type LabHost, repositoryRoot, waitFor } from '../lab.ts';

export type Services = Readonly<Record<string, object>>;

/** An observation has a title, a function that makes it, and the result that Docker Compose gives. */
export type Observation = readonly [
  title: string,
  observe: (project: Project) => Promise<string>,
  withCompose: string,
];

/** The observations of a scenario build on each other, and follow the first `up -d`. */
export interface Scenario {
  readonly services: Services;
  readonly files?: Readonly<Record<string, string | object>>;
  readonly observations: readonly Observation[];
}

export interface Product {
  readonly name: 'compose' | 'shoal';
  readonly host: LabHost;
  /** The folder that contains the projects' folders. */
  readonly folder: string;
  readonly composeProgram: string;
  readonly env: NodeJS.ProcessEnv;
}

interface Call {
  /** The working directory, relative to the project's folder. */
  readonly cwd?: string;
  readonly env?: NodeJS.ProcessEnv;
  readonly input?: string;
}

const limitMs = 300_000;
const program = [
  'note() { echo "$$1 $$0" >>/data/journal; }',
  "trap 'note stop; exit 0' TERM; trap 'note interrupt; exit 0' INT; trap 'note reload' HUP",
  "trap 'exit 3' USR1; trap 'exit 0' USR2",
  'note start; echo "out of $$0"; echo "error of $$0" >&2',
  'sleep 1000000 & while :; do wait; done',
].join('\n');

/** Services that write their starts and signals to a journal in the volume `data`. USR1 makes them exit with 3, and USR2 with 0. */
function journaling(services: Services): Services {
  return Object.fromEntries(
    Object.entries(services).map(([name, keys]) => [
      name,
      { image: 'busybox:lab', command: ['sh', '-c', program, name], volumes: ['data:/data'], ...keys },
    ]),
  );
}

export const linesOf = (text: string) => text.split(/\r?\n/).filter(Boolean);

/** Joins lines with commas, after the exit code if that is not 0. */
function summary(status: number | null, lines: readonly string[]): string {
  return [...(status === 0 ? [] : [`exit ${status}`]), ...lines.map((line) => line.trim())].join(', ');
}

export class Project {
  readonly name: string;
  readonly folder: string;
  /** The commands and their whole output, for the message of a failed test. */
  readonly transcript: string[] = [];
  readonly #product: Product;
  #services: Services = {};
  #volumes = '';

  constructor(product: Product, name: string) {
    this.#product = product;
    this.name = name;
    this.folder = join(product.folder, name);
  }

  async begin({ services, files = {} }: Scenario): Promise<void> {
    this.#volumes = join((await this.#engine<{ DockerRootDir: string }>('/info')).DockerRootDir, 'volumes');
    this.write(files).change(services);
    const { status } = await this.call('up -d');
    if (status !== 0) throw new Error(`the first start failed: ${this.transcript.join('\n')}`);
    await this.#programsAreReady();
  }

  write(files: Readonly<Record<string, string | object>>): this {
    writeFiles(this.folder, files);
    return this;
  }

  read(file: string): string {
    return readFileSync(join(this.folder, file), 'utf8').trim();
  }

  /** Merges keys into the services of the compose file. A service that is undefined is removed. */
  change(changes: Readonly<Record<string, object | undefined>>): this {
    const merged = Object.entries({ ...this.#services, ...changes }).flatMap(([name, keys]) =>
      keys ? [[name, { ...this.#services[name], ...keys }]] : [],
    );
    this.#services = Object.fromEntries(merged);
    return this.write({ 'compose.yaml': { services: journaling(this.#services), volumes: { data: {} } } });
  }

  /** Runs a command line, in which single quotes group words. Words in brackets are passed only to Shoal. */
  async call(line: string, { cwd = '.', env, input }: Call = {}): Promise<CommandResult> {
    const { name, host, composeProgram } = this.#product;
    const words = line.match(/'[^']*'|\S+/g)!.flatMap((word) => {
      if (word.startsWith('[')) return name === 'shoal' ? [word.slice(1, -1)] : [];
      // The images are in no registry.
      if (name === 'shoal' && /^(up|run)$/.test(word)) return [word, '--no-resolve-image'];
      return [word.replace(/^'(.*)'$/s, '$1')];
    });
    // Only `cp` gets the docker CLI, because reading a project through it starts three times as many processes.
    const path = words[0] === 'cp' && { PATH: condaDockerFolder };
    const options = { cwd: join(this.folder, cwd), env: { ...this.#product.env, ...path, ...env } };
    const start = (file: string, args: readonly string[]) =>
      new Promise<CommandResult>((resolve) => {
        const child = execFile(file, args, { ...options, timeout: limitMs }, (_, stdout, stderr) =>
          resolve({ status: child.exitCode, stdout, stderr }),
        );
        child.stdin?.on('error', () => {}).end(input);
      });
    const args = ['-H', `unix://${host.shoalSocket}`, 'compose', ...words];
    const result = await (name === 'compose'
      ? start(composeProgram, words)
      : input === undefined
        ? runWarm({ args, ...options }, limitMs)
        : start(process.execPath, [join(repositoryRoot, 'dist/cli/shoal.js'), ...args]));
    const entry = `${name}$ ${line}\n${result.stdout}${result.stderr}(exit ${result.status})`;
    if (this.transcript.at(-1) !== entry) this.transcript.push(entry);
    return result;
  }

  /** Returns the lines of standard output. */
  async output(line: string, call?: Call): Promise<string> {
    const { status, stdout } = await this.call(line, call);
    return summary(status, linesOf(stdout));
  }

  /** Like `output`, for lines whose order has no meaning. With `pattern`, only its matches count. */
  async sorted(line: string, pattern = /.+/g, call?: Call): Promise<string> {
    const { status, stdout } = await this.call(line, call);
    return summary(status, [...(stdout.match(pattern) ?? [])].sort());
  }

  /** Returns the exit code, and what `pattern` matches in standard error. The products word their messages differently. */
  async message(line: string, pattern?: RegExp, call?: Call): Promise<string> {
    const { status, stderr } = await this.call(line, call);
    return summary(status, pattern ? [pattern.exec(stderr)?.[0] ?? 'no such message'] : []) || 'ok';
  }

  /** Runs a shell script in a service's container. */
  inside(service: string, script: string): Promise<string> {
    return this.output(`-p ${this.name} exec -T ${service} sh -c '${script}'`);
  }

  /** Returns each container's service and state, followed by its health or its exit code. */
  states(services = ''): Promise<string> {
    const format = '{{.Service}} {{.State}} {{if eq .State "exited"}}{{.ExitCode}}{{else}}{{.Health}}{{end}}';
    return this.sorted(`-p ${this.name} ps -a --format '${format}' ${services}`);
  }

  /** Waits until the states of `services` match `pattern`, and returns them. */
  reaches(services: string, pattern: RegExp): Promise<string> {
    return waitFor(`${services} to match ${pattern}`, limitMs, async () => {
      const states = await this.states(services);
      return pattern.test(states) && states;
    });
  }

  hasVolume(): boolean {
    return existsSync(join(this.#volumes, `${this.name}_data`));
  }

  /** Creates a file in the volume `data`, also while no container runs. */
  touch(file: string): this {
    writeFiles(join(this.#volumes, `${this.name}_data/_data`), { [file]: '' });
    return this;
  }

  journal(): string[] {
    const path = join(this.#volumes, `${this.name}_data/_data/journal`);
    return existsSync(path) ? linesOf(readFileSync(path, 'utf8')) : [];
  }

  count(entry: string): number {
    return this.journal().filter((one) => one === entry).length;
  }

  async hasNoted(entry: string, count = 1): Promise<void> {
    await waitFor(`"${entry}" ${count} times in the journal`, limitMs, () => this.count(entry) >= count);
    await this.#programsAreReady();
  }

  /** Returns what a command adds to the journal, sorted unless `isOrdered`. */
  async effects(line: string, { isOrdered, ...call }: Call & { isOrdered?: true } = {}): Promise<string> {
    await this.#programsAreReady();
    const before = this.journal().length;
    const { status } = await this.call(line, call);
    await this.#programsAreReady();
    const added = this.journal().slice(before);
    return summary(status, isOrdered ? added : added.sort()) || 'nothing';
  }

  /** A command can return before the programs that it started have written to the journal. They have when they sleep. */
  async #programsAreReady(): Promise<void> {
    await waitFor('the programs to be ready', limitMs, async () => {
      const filters = encodeURIComponent(JSON.stringify({ name: [`^/?${this.name}[-_]`] }));
      const all = await this.#engine<{ Id: string; Command: string }[]>(
        `/containers/json?filters=${filters}`,
      );
      for (const { Id } of all.filter(({ Command }) => Command.includes('note start'))) {
        const { Processes } = await this.#engine<{ Processes: string[][] }>(`/containers/${Id}/top`);
        if (!Processes.some((row) => row.at(-1) === 'sleep 1000000')) return false;
      }
      return true;
    });
  }

  #engine<T>(path: string): Promise<T> {
    return new Promise((resolve, reject) => {
      get({ socketPath: this.#product.host.dockerSocket, path, agent: false }, (response) =>
        resolve(json(response) as Promise<T>),
      ).on('error', reject);
    });
  }
}
