/**
 * Compiles compose files to specs, as `docker stack deploy` does.
 *
 * In: the files' texts, the user's environment, a function that reads the files to which they refer. Out: specs of
 * services, networks, secrets and configs, warnings, and unsupported features, each with its line. It does not access
 * disks, registries or the cluster: plan.ts compares the specs with the cluster.
 */
import nodePath, { type PlatformPath } from 'node:path';
import { stringify } from 'yaml';
import type { ConfigSpec, NetworkSpec, SecretSpec, ServiceSpec } from '../objects/objects.ts';
import { isShoalError, messageOf, ShoalError } from '../runtime/errors.ts';
import { readEnvFile, type VariableSources, withEnvironmentOfFiles } from './env-files.ts';
import { canonicalTree, mergeTrees } from './merge.ts';
import { dataSpecsOf, type KeepsData, networkSpecsOf } from './objects.ts';
import type { ComposeFile } from './schema.ts';
import { checkSchema } from './schema-check.ts';
import { ProblemList, type ReadFile, Scope } from './scope.ts';
import { serviceSpecOf } from './service.ts';
import { readTree, type Tree, toPlain } from './yaml-tree.ts';

export interface ComposeInput {
  /** In order; later files override earlier ones. The paths are for messages. */
  readonly files: readonly { readonly path: string; readonly content: string }[];
  /** The base directory of relative paths; by default that of the first file. */
  readonly folder?: string;
  /** Used for `${NAME}`, variables without a value, and HOME for `~`. */
  readonly environment: Readonly<Record<string, string>>;
  readonly readFile: ReadFile;
  /** The rules for paths; by default those of this machine. */
  readonly paths?: PlatformPath;
  /** Whether a secret or config stays as the cluster has it. Like an external one, it is not read and gets no spec. */
  readonly keeps?: KeepsData;
}

/** A compose file that matches the schema. */
export interface ParsedCompose {
  readonly file: ComposeFile;
  readonly tree: Tree;
  readonly problems: ProblemList;
}

/** A stack's objects. They refer to networks, secrets and configs by name. */
export interface CompiledStack {
  readonly services: ServiceSpec[];
  readonly networks: NetworkSpec[];
  readonly secrets: SecretSpec[];
  readonly configs: ConfigSpec[];
  /** `file:line: path: message` each. */
  readonly warnings: readonly string[];
  /** Unsupported features, in the form of the warnings. A stack with any of them can't be deployed. */
  readonly refusals: readonly string[];
  /** `kind name` (as in `network app_default`) → `file:line: path`. */
  readonly places: ReadonlyMap<string, string>;
  /** The merged files with substituted variables and without the contents of secrets, as a compose file. */
  readonly source: string;
}

/** Parses, merges and checks compose files. Throws ShoalError 'invalid-argument' with one line for each error. */
export function parseCompose(
  input: Pick<ComposeInput, 'files' | 'environment'> & Partial<ComposeInput>,
): ParsedCompose {
  if (input.files.length === 0) throw new ShoalError('invalid-argument', 'a stack needs a compose file');
  const problems = new ProblemList();
  const trees = input.files.map(({ path, content }) => {
    const tree = readTree(path, content, input.environment, problems);
    if (tree && tree.kind !== 'map')
      problems.error(tree.at, [], 'a compose file must be a map that contains services');
    return tree && canonicalTree(tree);
  });
  throwErrors(problems);
  const read = trees.filter((one) => one !== undefined);
  const sources = { readFile: variablesReader(input, problems), environment: input.environment };
  const layers = read.length > 1 ? withEnvironmentOfFiles(read, sources) : read;
  throwErrors(problems);
  const tree = layers.reduce((base, over) => mergeTrees(base, over));
  const file = checkSchema(tree, problems);
  throwErrors(problems);
  return { file: file!, tree, problems };
}

/** Reads what `env_file` names. Without a way to read files there are no variables. */
function variablesReader(
  input: Parameters<typeof parseCompose>[0],
  problems: ProblemList,
): VariableSources['readFile'] {
  const { readFile } = input;
  return (at, path, name) => {
    const place = resolvePath(input, name);
    try {
      const content = readFile?.(place);
      if (content === undefined) {
        if (readFile) problems.error(at, path, `file ${name} not found (looked for ${place})`);
        return undefined;
      }
      const bytes = typeof content === 'string' ? Buffer.from(content) : content;
      return readEnvFile(name, bytes, (message) => problems.warn(at, path, message));
    } catch (error) {
      const isInvalid = isShoalError(error, 'invalid-argument');
      problems.error(
        at,
        path,
        isInvalid ? error.message : `file ${place} can't be read: ${messageOf(error)}`,
      );
      return undefined;
    }
  };
}

/** Compiles the specs of stack `stackName`. Throws ShoalError 'invalid-argument' as parseCompose does. */
export function compileCompose(input: ComposeInput, stackName: string): CompiledStack {
  checkStackName(stackName);
  return compileParsed(parseCompose(input), input, stackName);
}

/** As compileCompose, for a stack file in canonical form whose paths are absolute. It adds to `problems`. */
export function compileTree(
  tree: Tree,
  input: Pick<ComposeInput, 'environment' | 'readFile'>,
  stackName: string,
  problems: ProblemList,
): CompiledStack {
  checkStackName(stackName);
  const file = checkSchema(tree, problems);
  throwErrors(problems);
  return compileParsed({ file: file!, tree, problems }, { ...input, files: [], folder: '/' }, stackName);
}

function compileParsed(parsed: ParsedCompose, input: ComposeInput, stackName: string): CompiledStack {
  const scope = new Scope({ ...input, stackName, resolve: (name) => resolvePath(input, name) }, parsed);
  const entries = Object.entries(parsed.file.services ?? {});
  if (entries.length === 0) scope.error(['services'], 'no services: a stack needs at least one');
  if (parsed.file.name !== undefined && parsed.file.name !== stackName) {
    scope.warn(['name'], `ignored: the stack is deployed as ${stackName}`);
  }
  const services = entries.map(([key, service]) => serviceSpecOf(scope, key, service));
  const networks = networkSpecsOf(scope);
  const secrets = dataSpecsOf(scope, 'secrets', input.keeps).map(withoutEmptyData);
  const configs = dataSpecsOf(scope, 'configs', input.keeps);
  throwErrors(scope.problems);
  return {
    services,
    networks,
    secrets,
    configs,
    warnings: scope.problems.warnings,
    refusals: scope.refusals.errors,
    places: scope.places,
    source: sourceOf(parsed.tree),
  };
}

/** The same mistake may occur in every line of a file. */
const maximumErrors = 50;

function throwErrors({ errors }: ProblemList): void {
  if (errors.length === 0) return;
  const remaining = errors.length > maximumErrors ? [`and ${errors.length - maximumErrors} more errors`] : [];
  throw new ShoalError('invalid-argument', [...errors.slice(0, maximumErrors), ...remaining].join('\n'));
}

/** Checks a stack's name by Docker's rule. Throws ShoalError 'invalid-argument'. */
export function checkStackName(name: string): void {
  if (/^[a-zA-Z0-9](?:[a-zA-Z0-9_-]*[a-zA-Z0-9])?$/.test(name)) return;
  throw new ShoalError(
    'invalid-argument',
    `invalid stack name ${JSON.stringify(name)}: letters, digits, - and _ only, starting and ending with a letter or digit`,
  );
}

/** A path as seen from the compose file's directory; `~` is the user's home directory. */
function resolvePath(input: Parameters<typeof parseCompose>[0], name: string): string {
  const { paths = nodePath, folder = paths.dirname(input.files[0]!.path), environment } = input;
  const home = environment.HOME ?? environment.USERPROFILE;
  const joined = (rules: PlatformPath, ...parts: string[]) => rules.join(...parts).replace(/(?<=.)\/$/, '');
  if (home !== undefined && /^~([/\\]|$)/.test(name)) return joined(paths, home, name.slice(1));
  // The source of a bind mount is a path on a node, and keeps its slashes on every client.
  if (name.startsWith('/')) return joined(nodePath.posix, name);
  return paths.isAbsolute(name) ? joined(paths, name) : joined(paths, folder, name);
}

/** A secret from a driver has no data of its own. */
function withoutEmptyData(spec: SecretSpec): SecretSpec {
  if (spec.Data !== '' || !spec.Driver) return spec;
  const { Data: _, ...rest } = spec;
  return rest;
}

/** What the source has in place of a secret's content. */
export const omittedSecret = '(not kept)';

function sourceOf(tree: Tree): string {
  const plain = toPlain(tree) as Record<string, unknown>;
  const secrets = plain.secrets as Record<string, Record<string, unknown> | null> | undefined;
  for (const secret of Object.values(secrets ?? {})) {
    if (secret && 'content' in secret) secret.content = omittedSecret;
  }
  return stringify(withEscapedDollars(plain), { lineWidth: 0 });
}

/** Escapes `$`, so that compiling the source again gives the same values. */
function withEscapedDollars(value: unknown): unknown {
  if (typeof value === 'string') return value.replaceAll('$', '$$$$');
  if (Array.isArray(value)) return value.map(withEscapedDollars);
  if (typeof value !== 'object' || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, withEscapedDollars(field)]));
}
