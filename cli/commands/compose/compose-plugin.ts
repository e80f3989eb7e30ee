/** The only module that has Docker Compose read a project's files or build its images. Only a build needs an engine. */

import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { delimiter, dirname, join, resolve } from 'node:path';
import type { VariableUse } from '../../../proto/objects/stack.ts';
import { routeSecretsOf } from '../../../proto/options/route-options.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import { ignoring, isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import type { Context } from '../../client/command-context.ts';
import { isPipe } from '../../client/text-files.ts';
import { lendingTerminal } from '../../client/waiting-line.ts';
import { withOptionsUnderDeploy } from '../../compose/option-labels.ts';
import { usedVariables } from '../../compose/project/dot-env.ts';
import {
  mapValues,
  type Project,
  type ProjectMount,
  type ProjectService,
  withoutEscapes,
} from '../../compose/project/project.ts';
import { clusterOf } from '../../compose/project-cluster.ts';
import { printNote } from '../../output/output.ts';
import { runCompose } from './compose-runs.ts';
import { findCompose, findReader } from './find-compose.ts';
import { inputOf } from './piped-files.ts';
import { failsOnSshKey, withPrintableSshKeys } from './ssh-keys.ts';

/** The flags that precede the subcommand of `shoal compose`. */
export interface ProjectFlags {
  readonly file?: string[];
  readonly projectName?: string;
  readonly envFile?: string[];
  readonly profile?: string[];
  readonly projectDirectory?: string;
}

interface Config {
  readonly project: Project;
  readonly warnings: readonly string[];
}

const defaultFiles = ['compose.yaml', 'compose.yml', 'docker-compose.yml', 'docker-compose.yaml'];

export class ComposePlugin {
  readonly #context: Context;
  readonly #flags: ProjectFlags;
  #reader: Promise<readonly string[]> | undefined;
  /** The runs of Compose by their arguments, so that none is repeated. They last for one command. */
  readonly #configs = new Map<string, Promise<Config>>();
  /** The text of a compose file that came from a pipe. It is kept because each run of Compose needs it again. */
  readonly #input: string;
  readonly #env: NodeJS.ProcessEnv;

  constructor(context: Context, flags: ProjectFlags) {
    this.#context = context;
    const input = inputOf(flags);
    this.#flags = { ...flags, ...input.flags };
    this.#input = input.stdin;
    this.#env = input.env;
  }

  /**
   * Returns the project with `services` and their dependencies, or by default with all active services. Prints Compose's warnings,
   * and restricts the command to the project's cluster.
   */
  async project(services: readonly string[] = []): Promise<Project> {
    this.#connect();
    const { project, warnings } = await this.#config(this.#projectFlags(), ['--', ...services]);
    for (const warning of warnings) printNote(warning);
    this.#context.client().restrictTo(clusterOf(project));
    return project;
  }

  /** A login over ssh takes longer than reading the project. A fault of the connection is left to the first request. */
  #connect(): void {
    this.#context
      .client()
      .release()
      .catch(() => {});
  }

  /** Like `project`, with the details that only a deploy needs. */
  async projectToDeploy(services: readonly string[] = []): Promise<Project> {
    return this.#withRouteFiles(await this.#withCreateHostPath(await this.project(services)));
  }

  /** Adds the secrets and configs that routes refer to, because Compose omits those that no container mounts. */
  async #withRouteFiles(project: Project): Promise<Project> {
    const labels = Object.values(project.services).map(({ deploy }) => deploy?.labels ?? {});
    const secrets = labels.flatMap(routeSecretsOf);
    const configs = labels.flatMap((one) => serviceOption(one, 'route.errorPage') ?? []);
    if (secrets.length + configs.length === 0) return project;
    const { project: all } = await this.#config([...this.#projectFlags(), '--all-resources'], []);
    const named = (section: Project['secrets'], names: readonly string[]) =>
      Object.fromEntries(
        Object.entries(section ?? {}).filter(
          ([key, { name }]) => names.includes(key) || names.includes(name ?? key),
        ),
      );
    return {
      ...project,
      secrets: { ...project.secrets, ...named(all.secrets, secrets) },
      configs: { ...project.configs, ...named(all.configs, configs) },
    };
  }

  /** Compose 2 omits `create_host_path` when it is false. Later versions omit it when it is true. */
  async #withCreateHostPath(project: Project): Promise<Project> {
    const isOpen = ({ bind }: ProjectMount) => bind !== undefined && bind.create_host_path === undefined;
    if (!Object.values(project.services).some(({ volumes }) => volumes?.some(isOpen))) return project;
    // A mount in the short syntax always creates its path, so this probe shows how Compose prints the value true.
    const probe = JSON.stringify({ services: { probe: { image: 'probe', volumes: ['/probe:/probe'] } } });
    const { services } = (await this.#config(['--file=-', '--project-name=probe'], [], probe)).project;
    const create_host_path = services.probe?.volumes?.some(isOpen) === true;
    const completed = (mount: ProjectMount) =>
      isOpen(mount) ? { ...mount, bind: { ...mount.bind, create_host_path } } : mount;
    return {
      ...project,
      services: mapValues(project.services, (service) =>
        service.volumes ? { ...service, volumes: service.volumes.map(completed) } : service,
      ),
    };
  }

  /** Like `project`, but leaves paths unresolved, which shows which paths are relative. */
  async withPathsAsWritten(services: readonly string[]): Promise<Project> {
    const more = ['--no-path-resolution', '--', ...services];
    try {
      return (await this.#config(this.#projectFlags(), more)).project;
    } catch (error) {
      if (!isShoalError(error, 'invalid-argument')) throw error;
    }
    // With this flag, Compose looks for an env_file in its working directory instead of the project's directory.
    const projectDirectory = await this.directory();
    const absolute = (paths: readonly string[] = []) =>
      paths.map((one) => (one === '-' ? one : resolve(one)));
    const file = absolute(await this.#files());
    const envFile = absolute(this.#envFiles());
    const flags = this.#projectFlags({ ...this.#flags, file, envFile, projectDirectory });
    return (await this.#config(flags, more, this.#input, projectDirectory)).project;
  }

  /** Returns the project with the services of all profiles, or undefined when a profile needs a missing file or variable. */
  async withAllProfiles(): Promise<Project | undefined> {
    const config = this.#config([...this.#projectFlags(), '--profile=*'], ['--no-consistency']);
    return (await config.catch(ignoring('invalid-argument')))?.project;
  }

  /** Like `withAllProfiles`. For a project without profiles, the runs of `project()` and `variableUse()` are enough. */
  async wholeProject(): Promise<Project | undefined> {
    const written = await this.#asWritten();
    if (!written || Object.values(written.services).some(({ profiles }) => profiles))
      return this.withAllProfiles();
    return (await this.#config(this.#projectFlags(), ['--'])).project;
  }

  /** Returns the project, without substituting variables if some are missing. */
  async asFarAsReadable(): Promise<Project> {
    return (
      (await this.withAllProfiles()) ??
      (await this.#config(this.#projectFlags(), ['--no-interpolate'])).project
    );
  }

  get hasGivenName(): boolean {
    return Boolean(this.#flags.projectName || process.env.COMPOSE_PROJECT_NAME);
  }

  /** Returns the names of the variables that the files use, and of those among them that are set. */
  async variableUse(): Promise<VariableUse> {
    const [texts, directory] = await Promise.all([this.#textsAsWritten(), this.directory()]);
    const used = usedVariables(texts);
    return { used, set: Object.keys(await this.variables(directory, used)) };
  }

  /** Returns the services of all profiles, with their variables. Returns undefined if the path of an included file has a variable. */
  async #asWritten(): Promise<Project | undefined> {
    const flags = [...this.#projectFlags(), '--profile=*'];
    const config = this.#config(flags, ['--no-interpolate', '--no-consistency']);
    return (await config.catch(ignoring('invalid-argument')))?.project;
  }

  /** Returns the project's text with its variables, including the files that it includes. */
  async #textsAsWritten(): Promise<string[]> {
    const written = await this.#asWritten();
    if (written) return [JSON.stringify(written)];
    // Then only the project's own files can be read.
    const usual = defaultFiles.flatMap((name) => [name, name.replace('.', '.override.')]);
    const directory = await this.directory();
    const paths = (await this.#files()) ?? usual.map((name) => join(directory, name));
    return [this.#input, ...paths.filter(existsSync).map((path) => readFileSync(path, 'utf8'))];
  }

  /** Builds the images of `services` for `platform`, with Compose's output on standard error. Returns false when the build fails. */
  async build(
    services: readonly string[],
    platform: string,
    project: Project,
    words: readonly string[],
  ): Promise<boolean> {
    const narrowed = withSinglePlatform(project, platform);
    const flags = narrowed ? this.#inputFlags(project.name, await this.directory()) : this.#projectFlags();
    const [program, ...args] = [...(await findCompose()), ...flags, 'build', ...words, '--', ...services];
    const env = {
      // Disable attestations, which the cluster never receives. Docker then reports the configuration's digest without a `docker save`.
      BUILDX_NO_DEFAULT_ATTESTATIONS: '1',
      ...this.#env,
      DOCKER_DEFAULT_PLATFORM: platform,
      // Compatibility mode would change the names of the images.
      COMPOSE_COMPATIBILITY: 'false',
    };
    const input = narrowed ? JSON.stringify(narrowed) : this.#input;
    return lendingTerminal(
      '',
      () => spawnSync(program!, args, { input, env, stdio: ['pipe', 2, 2] }).status === 0,
    );
  }

  /** Runs `docker compose config` with this process's output, and returns its exit status. */
  async printConfig(words: readonly string[]): Promise<number> {
    const [program, ...args] = [
      ...(await this.#readerCommand()),
      ...this.#projectFlags(),
      'config',
      ...words,
    ];
    return lendingTerminal(
      '',
      () =>
        spawnSync(program!, args, { input: this.#input, env: this.#env, stdio: ['pipe', 1, 2] }).status ?? 1,
    );
  }

  /** Returns the absolute project directory. Compose does not print it, so this method repeats Compose's rules. */
  async directory(): Promise<string> {
    if (this.#flags.projectDirectory) return resolve(this.#flags.projectDirectory);
    const files = await this.#files();
    if (files) return resolve(dirname(files.find((file) => file !== '-') ?? '-'));
    return nearestProject(process.cwd()) ?? process.cwd();
  }

  /** Returns the compose files that the flags or COMPOSE_FILE name. */
  async #files(): Promise<string[] | undefined> {
    if (this.#flags.file) return this.#flags.file;
    const { COMPOSE_FILE: files, COMPOSE_PATH_SEPARATOR: separator } = await this.#variablesIn(
      process.cwd(),
      ['COMPOSE_FILE', 'COMPOSE_PATH_SEPARATOR'],
    );
    return files ? files.split(separator || delimiter) : undefined;
  }

  #envFiles(): string[] | undefined {
    return this.#flags.envFile ?? process.env.COMPOSE_ENV_FILES?.split(',').filter(Boolean);
  }

  /** Returns the variables in `names` that the shell, `.env` or `--env-file` sets. `directory` is the project directory. */
  async variables(directory: string, names: readonly string[]): Promise<Record<string, string>> {
    if (names.length === 0) return {};
    // When Compose has to search for the compose files, it reads the `.env` of the working directory first.
    const hasSearched = !this.#flags.file && !this.#flags.projectDirectory && directory !== process.cwd();
    return {
      ...(await this.#variablesIn(directory, names)),
      ...(hasSearched && (await this.#variablesIn(process.cwd(), names))),
    };
  }

  /**
   * Reads variables by having Compose substitute them in a generated file. The output of `config --environment` is ambiguous for
   * values with line breaks.
   */
  async #variablesIn(directory: string, names: readonly string[]): Promise<Record<string, string>> {
    const isInShell = (name: string) => name in this.#env || name === 'COMPOSE_PROJECT_NAME';
    const envFiles = this.#envFiles() ?? [join(directory, '.env')];
    if (!names.some(isInShell) && !envFiles.some((path) => maySet(path, names))) return {};
    const probes = names
      .filter((name) => /^[A-Za-z_]\w*$/.test(name))
      .map((name) => [name, `\${${name}+set}`, `\${${name}-}`]);
    const flags = this.#inputFlags('variables', directory);
    const { project } = await this.#config(flags, [], JSON.stringify({ services: {}, 'x-values': probes }));
    const values = withoutEscapes((project as Project & { 'x-values'?: string[][] })['x-values'] ?? []);
    return Object.fromEntries(values.filter(([, isSet]) => isSet).map(([name, , value]) => [name, value]));
  }

  /** The flags for a generated project on standard input. */
  #inputFlags(name: string, directory: string): string[] {
    return [
      '--file=-',
      `--project-name=${name}`,
      `--project-directory=${directory}`,
      ...this.#envFileFlags(),
    ];
  }

  #envFileFlags({ envFile = [] } = this.#flags): string[] {
    return envFile.map((path) => `--env-file=${path}`);
  }

  #projectFlags(flags = this.#flags): string[] {
    const { file = [], profile = [], projectName, projectDirectory } = flags;
    return [
      ...file.map((path) => `--file=${path}`),
      ...profile.map((name) => `--profile=${name}`),
      ...(projectName ? [`--project-name=${projectName}`] : []),
      ...(projectDirectory ? [`--project-directory=${projectDirectory}`] : []),
      ...this.#envFileFlags(flags),
    ];
  }

  #readerCommand(): Promise<readonly string[]> {
    this.#reader ??= findReader();
    return this.#reader;
  }

  #config(
    flags: readonly string[],
    more: readonly string[],
    input = this.#input,
    cwd?: string,
  ): Promise<Config> {
    const key = JSON.stringify([flags, more, input, cwd]);
    return this.#configs.getOrInsertComputed(key, () => this.#runConfig(flags, more, input, cwd));
  }

  async #runConfig(
    flags: readonly string[],
    more: readonly string[],
    input: string,
    cwd?: string,
  ): Promise<Config> {
    const command = await this.#readerCommand();
    const config = (before: readonly string[], after: readonly string[], text = input) =>
      runCompose([...command, ...before, 'config', ...after, ...more], {
        input: text,
        cwd,
        env: this.#env,
      });
    let result = await config(flags, ['--format=json']);
    if (failsOnSshKey(result.stderr)) {
      const yaml = withPrintableSshKeys((await config(flags, ['--format=yaml'])).stdout);
      const onInput = {
        ...this.#flags,
        file: ['-'],
        profile: ['*'],
        projectDirectory: await this.directory(),
      };
      // The first run has checked the user's files, and has the warnings about them.
      const warnings = result.stderr.replace(/^.*MarshalJSON.*$/m, '');
      result = await config(this.#projectFlags(onInput), ['--format=json', '--no-consistency'], yaml);
      result = { ...result, stderr: `${warnings}${result.stderr}` };
    }
    const { stdout, stderr, error } = result;
    const lines = messagesOf(stderr);
    if (error) {
      throw new ShoalError(
        'invalid-argument',
        `docker compose can't read the project: ${lines.join('\n') || error.message}`,
      );
    }
    const project = JSON.parse(stdout) as Project;
    return {
      project: {
        ...project,
        services: mapValues(project.services ?? {}, (service) => withOptionsUnderDeploy(service)),
      },
      warnings: lines,
    };
  }
}

/**
 * Reduces `build.platforms` to `platform`. `docker compose build` always builds all listed platforms, but the classic image store holds only one
 * platform. Returns undefined when no service lists several platforms.
 */
function withSinglePlatform(project: Project, platform: string): Project | undefined {
  const hasSeveral = ({ build }: ProjectService) =>
    build?.platforms?.includes(platform) && build.platforms.length > 1;
  if (!Object.values(project.services).some(hasSeveral)) return undefined;
  const services = mapValues(project.services, (service) =>
    hasSeveral(service) ? { ...service, build: { ...service.build, platforms: [platform] } } : service,
  );
  return { ...project, services };
}

/** Whether Compose may get one of the variables from this env file. A setting of Compose in the file can lead to further files. */
function maySet(envFile: string, names: readonly string[]): boolean {
  if (isPipe(envFile)) return true;
  try {
    const text = readFileSync(envFile, 'utf8');
    return [...names, 'COMPOSE_'].some((name) => text.includes(name));
  } catch {
    // Reading the project reports a file that is needed.
    return false;
  }
}

/** Extracts Compose's messages, without duplicates. Without a terminal, Compose writes warnings as `time="…" level=warning msg="…"`. */
function messagesOf(stderr: string): string[] {
  // Compose's errors about an env file end with an excerpt of the file, which may contain a password.
  const lines = stderr
    .replace(/(unterminated quoted value|in variable name) .*/s, '$1')
    .split('\n')
    .filter(Boolean);
  const messageOf = (line: string) =>
    /^time=\S+ level=\w+ msg="(.*)"$/.exec(line)?.[1]?.replace(/\\(["\\])/g, '$1');
  return [...new Set(lines.map((line) => messageOf(line) ?? line))];
}

export async function stackNameOf(context: Context, flags: ProjectFlags): Promise<string> {
  return (await givenName(context, flags)) ?? (await new ComposePlugin(context, flags).project()).name;
}

/** As with Compose, a name that is given explicitly needs no files. But if there are files, their cluster applies. */
export async function givenName(context: Context, flags: ProjectFlags): Promise<string | undefined> {
  const name = flags.file ? undefined : flags.projectName || process.env.COMPOSE_PROJECT_NAME || undefined;
  const mayHaveFiles = () =>
    process.env.COMPOSE_FILE || existsSync('.env') || nearestProject(resolve(flags.projectDirectory ?? '.'));
  if (name !== undefined && mayHaveFiles()) context.client().restrictTo(await clusterOfFiles(context, flags));
  return name;
}

/** Returns undefined if Compose is missing or can't read the files. */
async function clusterOfFiles(context: Context, flags: ProjectFlags): Promise<string | undefined> {
  let project: Project | undefined;
  try {
    project = await new ComposePlugin(context, flags).asFarAsReadable();
  } catch (error) {
    if (!isShoalError(error)) throw error;
  }
  return project && clusterOf(project);
}

/** Returns `directory` or the nearest directory above it that has a compose file. */
function nearestProject(directory: string): string | undefined {
  if (defaultFiles.some((name) => existsSync(join(directory, name)))) return directory;
  return dirname(directory) === directory ? undefined : nearestProject(dirname(directory));
}
