/** The only module that runs Docker Compose, which reads a project's files and builds its images. Only a build needs an engine. */

import { type SpawnSyncOptions, spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { delimiter, dirname, join, resolve } from 'node:path';
import { routeSecretsOf } from '../../../proto/options/service-options.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import { plainShoal } from '../../../proto/syntax/recommended-commands.ts';
import type { Context } from '../../client/command-context.ts';
import { withOptionsUnderDeploy } from '../../compose/option-labels.ts';
import {
  mapValues,
  type Project,
  type ProjectMount,
  type ProjectService,
  withoutEscapes,
} from '../../compose/project/project.ts';
import { clusterOf } from '../../compose/project-cluster.ts';
import { printNote } from '../../output/output.ts';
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

const defaultFiles = ['compose.yaml', 'compose.yml', 'docker-compose.yml', 'docker-compose.yaml'];

export class ComposePlugin {
  readonly #context: Context;
  readonly #flags: ProjectFlags;
  readonly #command = findCompose();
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
  project(services: readonly string[] = []): Project {
    const { project, warnings } = this.#config(this.#projectFlags(), ['--', ...services]);
    for (const warning of warnings) printNote(warning);
    this.#context.client().restrictTo(clusterOf(project));
    return this.#withRouteSecrets(this.#withCreateHostPath(project));
  }

  /** Adds the secrets that routes refer to, because Compose omits secrets that no container mounts. */
  #withRouteSecrets(project: Project): Project {
    const names = Object.values(project.services).flatMap(({ deploy }) =>
      routeSecretsOf(deploy?.labels ?? {}),
    );
    if (names.length === 0) return project;
    const { secrets = {} } = this.#config([...this.#projectFlags(), '--all-resources'], []).project;
    const named = Object.entries(secrets).filter(
      ([key, { name }]) => names.includes(key) || names.includes(name ?? key),
    );
    return { ...project, secrets: { ...project.secrets, ...Object.fromEntries(named) } };
  }

  /** Compose 2 omits `create_host_path` when it is false. Later versions omit it when it is true. */
  #withCreateHostPath(project: Project): Project {
    const isOpen = ({ bind }: ProjectMount) => bind !== undefined && bind.create_host_path === undefined;
    if (!Object.values(project.services).some(({ volumes }) => volumes?.some(isOpen))) return project;
    // A mount in the short syntax always creates its path, so this probe shows how Compose prints the value true.
    const probe = JSON.stringify({ services: { probe: { image: 'probe', volumes: ['/probe:/probe'] } } });
    const { services } = this.#config(['--file=-', '--project-name=probe'], [], probe).project;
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
  withPathsAsWritten(services: readonly string[]): Project {
    const more = ['--no-path-resolution', '--', ...services];
    try {
      return this.#config(this.#projectFlags(), more).project;
    } catch (error) {
      if (!isShoalError(error, 'invalid-argument')) throw error;
    }
    // With this flag, Compose looks for an env_file in its working directory instead of the project's directory.
    const projectDirectory = this.directory();
    const absolute = (paths: readonly string[] = []) =>
      paths.map((one) => (one === '-' ? one : resolve(one)));
    const file = absolute(this.#flags.file ?? this.#filesOfEnvironment());
    const envFile = absolute(
      this.#flags.envFile ?? process.env.COMPOSE_ENV_FILES?.split(',').filter(Boolean),
    );
    const flags = this.#projectFlags({ ...this.#flags, file, envFile, projectDirectory });
    return this.#config(flags, more, this.#input, projectDirectory).project;
  }

  /** Returns the project with the services of all profiles, or undefined when a profile needs a missing file or variable. */
  withAllProfiles(): Project | undefined {
    try {
      return this.#config([...this.#projectFlags(), '--profile=*'], ['--no-consistency']).project;
    } catch (error) {
      if (isShoalError(error, 'invalid-argument')) return undefined;
      throw error;
    }
  }

  /** Returns the project, without substituting variables if some are missing. */
  asFarAsReadable(): Project {
    return this.withAllProfiles() ?? this.#config(this.#projectFlags(), ['--no-interpolate']).project;
  }

  get hasGivenName(): boolean {
    return Boolean(this.#flags.projectName || process.env.COMPOSE_PROJECT_NAME);
  }

  /** Returns the project's text with its variables, including the files that it includes. */
  textsAsWritten(): string[] {
    try {
      return [
        JSON.stringify(this.#config(this.#projectFlags(), ['--no-interpolate', '--no-consistency']).project),
      ];
    } catch (error) {
      if (!isShoalError(error, 'invalid-argument')) throw error;
    }
    // Compose fails if the path of an included file has a variable. Then only the project's own files can be read.
    const usual = defaultFiles.flatMap((name) => [name, name.replace('.', '.override.')]);
    const paths =
      this.#flags.file ?? this.#filesOfEnvironment() ?? usual.map((name) => join(this.directory(), name));
    return [this.#input, ...paths.filter(existsSync).map((path) => readFileSync(path, 'utf8'))];
  }

  /** Builds the images of `services` for `platform`, with Compose's output on standard error. Returns false when the build fails. */
  build(services: readonly string[], platform: string, project: Project, words: readonly string[]): boolean {
    const narrowed = withSinglePlatform(project, platform);
    const flags = narrowed ? this.#inputFlags(project.name, this.directory()) : this.#projectFlags();
    const [program, ...args] = [...this.#command, ...flags, 'build', ...words, '--', ...services];
    const env = {
      // Disable attestations, which the cluster never receives. Docker then reports the configuration's digest without a `docker save`.
      BUILDX_NO_DEFAULT_ATTESTATIONS: '1',
      ...this.#env,
      DOCKER_DEFAULT_PLATFORM: platform,
      // Compatibility mode would change the names of the images.
      COMPOSE_COMPATIBILITY: 'false',
    };
    const input = narrowed ? JSON.stringify(narrowed) : this.#input;
    return spawnSync(program!, args, { input, env, stdio: ['pipe', 2, 2] }).status === 0;
  }

  /** Runs `docker compose config` with this process's output, and returns its exit status. */
  printConfig(words: readonly string[]): number {
    const [program, ...args] = [...this.#command, ...this.#projectFlags(), 'config', ...words];
    return (
      spawnSync(program!, args, { input: this.#input, env: this.#env, stdio: ['pipe', 1, 2] }).status ?? 1
    );
  }

  /** Returns the absolute project directory. Compose does not print it, so this method repeats Compose's rules. */
  directory(): string {
    if (this.#flags.projectDirectory) return resolve(this.#flags.projectDirectory);
    const files = this.#flags.file ?? this.#filesOfEnvironment();
    if (files) return resolve(dirname(files.find((file) => file !== '-') ?? '-'));
    return nearestProject(process.cwd()) ?? process.cwd();
  }

  #filesOfEnvironment(): string[] | undefined {
    const { COMPOSE_FILE: files, COMPOSE_PATH_SEPARATOR: separator } = this.#variablesIn(process.cwd(), [
      'COMPOSE_FILE',
      'COMPOSE_PATH_SEPARATOR',
    ]);
    return files ? files.split(separator || delimiter) : undefined;
  }

  /** Returns the variables in `names` that the shell, `.env` or `--env-file` sets. `directory` is the project directory. */
  variables(directory: string, names: readonly string[]): Record<string, string> {
    if (names.length === 0) return {};
    // When Compose has to search for the compose files, it reads the `.env` of the working directory first.
    const hasSearched = !this.#flags.file && !this.#flags.projectDirectory && directory !== process.cwd();
    return {
      ...this.#variablesIn(directory, names),
      ...(hasSearched && this.#variablesIn(process.cwd(), names)),
    };
  }

  /**
   * Reads variables by having Compose substitute them in a generated file. The output of `config --environment` is ambiguous for
   * values with line breaks.
   */
  #variablesIn(directory: string, names: readonly string[]): Record<string, string> {
    const probes = names
      .filter((name) => /^[A-Za-z_]\w*$/.test(name))
      .map((name) => [name, `\${${name}+set}`, `\${${name}-}`]);
    const flags = this.#inputFlags('variables', directory);
    const { project } = this.#config(flags, [], JSON.stringify({ services: {}, 'x-values': probes }));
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

  #config(flags: readonly string[], more: readonly string[], input = this.#input, cwd?: string) {
    const config = (before: readonly string[], after: readonly string[], text = input) =>
      run([...this.#command, ...before, 'config', ...after, ...more], { input: text, cwd, env: this.#env });
    let result = config(flags, ['--format=json']);
    if (failsOnSshKey(result.stderr ?? '')) {
      const yaml = withPrintableSshKeys(config(flags, ['--format=yaml']).stdout);
      const onInput = { ...this.#flags, file: ['-'], profile: ['*'], projectDirectory: this.directory() };
      // The first run has checked the user's files, and has the warnings about them.
      const warnings = result.stderr.replace(/^.*MarshalJSON.*$/m, '');
      result = config(this.#projectFlags(onInput), ['--format=json', '--no-consistency'], yaml);
      result.stderr = `${warnings}${result.stderr}`;
    }
    const { status, stdout, stderr, error } = result;
    const lines = messagesOf(stderr ?? '');
    if (status !== 0) {
      throw new ShoalError(
        'invalid-argument',
        `docker compose can't read the project: ${lines.join('\n') || error?.message}`,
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

function run([program, ...args]: readonly string[], options: SpawnSyncOptions = {}) {
  return spawnSync(program!, args, { input: '', ...options, encoding: 'utf8', maxBuffer: 256 * 2 ** 20 });
}

/** Finds Compose as a plugin of the docker CLI or as a program on the PATH. Version 1 is unusable, because it prints no JSON. */
function findCompose(): readonly string[] {
  const found = [['docker', 'compose'], ['docker-compose']].find((command) => {
    const { status, stdout } = run([...command, 'version', '--short']);
    return status === 0 && !/^v?1\./.test(stdout);
  });
  if (found) return found;
  throw new ShoalError(
    'failed-precondition',
    `${plainShoal} compose needs Docker Compose 2 or newer on this machine to read the project. Install the package docker-compose-plugin from Docker's repository, docker-compose on Debian 13, or docker-compose-v2 on Ubuntu; see https://docs.docker.com/compose/install/`,
  );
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

export function stackNameOf(context: Context, flags: ProjectFlags): string {
  return givenName(context, flags) ?? new ComposePlugin(context, flags).project().name;
}

/** As with Compose, a name that is given explicitly needs no files. But if there are files, their cluster applies. */
export function givenName(context: Context, flags: ProjectFlags): string | undefined {
  const name = flags.file ? undefined : flags.projectName || process.env.COMPOSE_PROJECT_NAME || undefined;
  const mayHaveFiles = () =>
    process.env.COMPOSE_FILE || existsSync('.env') || nearestProject(resolve(flags.projectDirectory ?? '.'));
  if (name !== undefined && mayHaveFiles()) context.client().restrictTo(clusterOfFiles(context, flags));
  return name;
}

/** Returns undefined if Compose is missing or can't read the files. */
function clusterOfFiles(context: Context, flags: ProjectFlags): string | undefined {
  let project: Project | undefined;
  try {
    project = new ComposePlugin(context, flags).asFarAsReadable();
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
