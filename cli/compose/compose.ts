/**
 * Compiles compose files to specs, as `docker stack deploy` does.
 *
 * In: the files' texts, the user's environment, a function that reads the files to which they refer. Out: specs of
 * services, networks, secrets and configs, warnings, and unsupported features, each with its line. It does not access
 * disks, registries or the cluster: plan.ts compares the specs with the cluster.
 */
import nodePath from 'node:path';
import { stringify } from 'yaml';
import { type CompiledStack, checkStackName } from '../../proto/api/stacks.ts';
import type { SecretSpec } from '../../proto/objects/objects.ts';
import { isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';

import { firstItems } from '../../proto/syntax/wording.ts';
import { readEnvFile, type VariableSources, withEnvironmentOfFiles } from './env-files.ts';
import { canonicalTree, mergeTrees } from './merge.ts';
import { buildDataSpecs, buildNetworkSpecs, type KeepsData } from './objects.ts';
import { withOptionsUnderDeploy } from './option-labels.ts';
import { mapValues } from './project/project.ts';
import { unknownProjectKey } from './project/refusals.ts';
import { clusterOf } from './project-cluster.ts';
import { safeguardsOf } from './safeguards.ts';
import { checkSchema } from './schema-check.ts';
import { type ParsedCompose, type ReadFile, Scope } from './scope.ts';
import { buildServiceSpec } from './service.ts';
import { Problems, readTree, type Tree, toPlain } from './yaml/yaml-tree.ts';

export interface ComposeInput {
  /** The compose files. Later files override earlier files. The paths are used in messages. */
  readonly files: readonly { readonly path: string; readonly content: string }[];
  /** The base directory for relative paths. Defaults to the first file's directory. */
  readonly folder?: string;
  /** The variables for `${NAME}` and for entries without a value. Its HOME replaces `~`. */
  readonly environment: Readonly<Record<string, string>>;
  readonly readFile: ReadFile;
  /** The path conventions (POSIX or Windows). Defaults to this machine's. */
  readonly paths?: typeof nodePath;
  /** Decides whether a secret or config stays unchanged in the cluster. Such an object is treated as external: it is not read and gets no spec. */
  readonly keeps?: KeepsData;
  /**
   * Set for an edit of a stack's stored file, whose directory is unknown. Relative bind mounts stay relative, and the `env_file` of some services is
   * not read, because the managers keep what the edit doesn't change.
   */
  readonly edit?: { readonly keepsEnvFiles: (service: string) => boolean };
}

type ParserInput = Pick<ComposeInput, 'files' | 'environment'> & Partial<ComposeInput>;

/** Parses, merges and checks compose files. Throws ShoalError 'invalid-argument' with one line for each error. */
export function parseCompose(input: ParserInput): ParsedCompose {
  if (input.files.length === 0) throw new ShoalError('invalid-argument', 'a stack needs a compose file');
  const problems = new Problems();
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

/** Returns the reader for `env_file` entries. If the input can't read files, the reader finds no variables. */
function variablesReader(input: ParserInput, problems: Problems): VariableSources['readFile'] {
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
      const message = isInvalid ? error.message : `file ${place} can't be read: ${messageOf(error)}`;
      problems.error(at, path, message);
      return undefined;
    }
  };
}

/** Compiles the specs of stack `stackName`. Throws ShoalError 'invalid-argument' as parseCompose does. */
export function compileCompose(input: ComposeInput, stackName: string): CompiledStack {
  checkStackName(stackName);
  return compileParsed(parseCompose(input), input, stackName);
}

/** Like compileCompose, for the stack file of a Compose project. Adds its errors and warnings to `problems`. */
export function compileTree(
  tree: Tree,
  input: Pick<ComposeInput, 'environment' | 'readFile'>,
  stackName: string,
  problems: Problems,
): CompiledStack {
  checkStackName(stackName);
  const file = checkSchema(tree, problems, unknownProjectKey);
  throwErrors(problems);
  return compileParsed({ file: file!, tree, problems }, { ...input, files: [], folder: '/' }, stackName);
}

function compileParsed(parsed: ParsedCompose, input: ComposeInput, stackName: string): CompiledStack {
  const file = {
    ...parsed.file,
    services: mapValues(parsed.file.services ?? {}, (service, key) =>
      withOptionsUnderDeploy(input.edit?.keepsEnvFiles(key) ? { ...service, env_file: [] } : service),
    ),
  };
  const scope = new Scope(
    stackName,
    { ...parsed, file },
    { ...input, isEdit: input.edit !== undefined, resolve: (name) => resolvePath(input, name) },
  );
  const entries = Object.entries(file.services);
  if (entries.length === 0) scope.error(['services'], 'no services: a stack needs at least one');
  if (parsed.file.name !== undefined && parsed.file.name !== stackName) {
    scope.warn(['name'], `ignored: the stack is deployed as ${stackName}`);
  }
  const services = entries.map(([key, service]) => buildServiceSpec(scope, key, service));
  const networks = buildNetworkSpecs(scope);
  const secrets = buildDataSpecs(scope, 'secrets', input.keeps).map(withoutEmptyData);
  const configs = buildDataSpecs(scope, 'configs', input.keeps);
  throwErrors(parsed.problems);
  return {
    services,
    networks,
    secrets,
    configs,
    warnings: [...parsed.problems.warnings],
    refusals: [...scope.refusals.errors],
    places: scope.places,
    source: sourceOf(parsed.tree),
    cluster: clusterOf(toPlain(parsed.tree) as object),
    safeguards: safeguardsOf(toPlain(parsed.tree) as object),
  };
}

/** Errors are capped, because the same mistake may occur in every line of a file. */
const maximumErrors = 50;

function throwErrors({ errors }: Problems): void {
  if (errors.size === 0) return;
  throw new ShoalError('invalid-argument', firstItems([...errors], maximumErrors, ' errors').join('\n'));
}

/** Resolves a path relative to the compose file's directory. `~` is the user's home directory. */
function resolvePath(input: ParserInput, name: string): string {
  const { paths = nodePath, folder = paths.dirname(input.files[0]!.path), environment } = input;
  const home = environment.HOME ?? environment.USERPROFILE;
  const joined = (rules: typeof nodePath, ...parts: string[]) =>
    rules.join(...parts).replace(/(?<=.)\/$/, '');
  if (home !== undefined && /^~([/\\]|$)/.test(name)) return joined(paths, home, name.slice(1));
  // A bind mount's source is a path on a node, so it keeps forward slashes even on a Windows client.
  if (name.startsWith('/')) return joined(nodePath.posix, name);
  return paths.isAbsolute(name) ? joined(paths, name) : joined(paths, folder, name);
}

/** A secret from a driver has no data of its own. */
function withoutEmptyData(spec: SecretSpec): SecretSpec {
  if (spec.Data !== '' || !spec.Driver) return spec;
  const { Data: _, ...rest } = spec;
  return rest;
}

/** The placeholder for a secret's content in the stack's stored source. */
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
