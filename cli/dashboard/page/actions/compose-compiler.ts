/** Compiles a compose file in the browser with the CLI's compiler. The managers receive only the specs. */
import { Buffer } from 'buffer/index.js';
import type { CompiledStack, ObjectName } from '../../../../proto/api/stacks.ts';
import type { ServiceSpec } from '../../../../proto/objects/objects.ts';
import { sameValue } from '../../../../proto/objects/spec-normalization.ts';
import type { DeployOrigin, VariableUse } from '../../../../proto/objects/stack.ts';
import { shoal, shoalLine } from '../../../../proto/syntax/recommended-commands.ts';
import { compileCompose, omittedSecret, parseCompose } from '../../../compose/compose.ts';
import type { KeepsData } from '../../../compose/objects.ts';
import { usedVariables } from '../../../compose/project/dot-env.ts';
import type { ComposeService } from '../../../compose/schema.ts';
import { checkVariables, variableName } from './environment-edit.ts';

// The compiler uses Node's Buffer.
Object.assign(globalThis, { Buffer });

/** The subset of the response of GET /stacks/NAME that is used here. A stack that the docker CLI deployed has no source. */
export interface DeployedStack {
  readonly Source?: string;
  readonly Origin?: DeployOrigin;
  readonly Secrets: readonly { readonly Name: string }[];
  readonly Configs: readonly { readonly Name: string }[];
}

const baseName = (path: string) => path.split('/').at(-1)!;

/** What the user has entered in the dialog. */
export interface DeployForm {
  readonly name: string;
  readonly content: string;
  readonly variables: readonly string[];
  readonly files: readonly File[];
  /** The stored file, if `content` is an edit of it. */
  readonly original: string | undefined;
}

const inputOf = (content: string) => ({ files: [{ path: 'compose.yml', content }], environment: {} });

/** In the result, `kept` lists the deployed secrets and configs for which the user gave no new content. */
export async function compile(
  { name, content, variables, files, original }: DeployForm,
  deployed: DeployedStack | undefined,
  running: readonly ServiceSpec[],
): Promise<CompiledStack & { kept: ObjectName[]; variables: VariableUse }> {
  checkVariables(variables);
  const contents = new Map<string, Uint8Array>();
  for (const file of files) contents.set(file.name, new Uint8Array(await file.arrayBuffer()));
  // Match files by base name, because browsers don't reveal a selected file's directory.
  const paths = new Map<string, string>();
  const readFile = (path: string) => {
    const base = baseName(path);
    if ((paths.get(base) ?? path) !== path)
      throw new Error(`${paths.get(base)} has the same file name; rename one of the two files`);
    paths.set(base, path);
    if (!contents.has(base)) throw new Error('choose it under "Referenced files"');
    return contents.get(base);
  };
  const environment = Object.fromEntries(
    variables.map((line) => {
      if (!line.includes('=')) throw new Error(`The variable ${line} has no value: write NAME=VALUE.`);
      return [variableName(line), line.slice(line.indexOf('=') + 1)];
    }),
  );
  const stored = original === undefined ? undefined : parseCompose(inputOf(original)).file;
  const kept: ObjectName[] = [];
  const keeps: KeepsData = (kind, key, Name, object) => {
    // A whole file would move a service that was rolled back to the newest version, so it has to bring the content.
    if (deployed?.Source && !stored) return false;
    const exists = deployed?.[kind === 'secrets' ? 'Secrets' : 'Configs'].some((one) => one.Name === Name);
    const before = stored?.[kind]?.[key];
    const isSame = before
      ? sameValue(before, object)
      : object.file !== undefined || object.environment !== undefined;
    const isGiven =
      contents.has(baseName(object.file ?? '')) || Object.hasOwn(environment, object.environment ?? '');
    if (!exists || !isSame || isGiven) return false;
    kept.push({ Kind: kind.slice(0, -1), Name });
    return true;
  };
  const before = original === undefined ? undefined : compileOriginal(name, original);
  const input = { ...inputOf(content), environment, readFile, keeps };
  const keepsEnvFiles = (key: string) => {
    const paths = envFilesOf(stored?.services?.[key]);
    if (paths.length === 0) return false;
    if (sameValue(paths, envFilesOf(edited?.services?.[key])))
      return !paths.some((path) => contents.has(baseName(path)));
    throw new Error(
      `The cluster doesn't know which variables of ${key} came from its env_file, so an edit can't change that list. Deploy your own files with "${shoal} stack deploy".`,
    );
  };
  const edited = before && parseCompose(input).file;
  const compiled = compileCompose(before ? { ...input, edit: { keepsEnvFiles } } : input, name);
  if (compiled.refusals.length > 0) throw new Error(compiled.refusals.join('\n'));
  const omitted = compiled.secrets.find(({ Data }) => Data === btoa(omittedSecret));
  if (omitted)
    throw new Error(
      `The stored file does not have the content of secret ${omitted.Name}: write it in place of "${omittedSecret}".`,
    );
  const unused = Object.keys(environment)
    .filter((variable) => !content.includes(variable))
    .map((variable) => `The variable ${variable} has no effect, because the compose file does not use it.`);
  // An edit keeps the values of the variables that the stored file passes by name.
  const passed = usedVariables([original ?? '']);
  for (const key of Object.keys(edited?.services ?? {})) {
    if (envFilesOf(stored?.services?.[key]).length > 0 && !keepsEnvFiles(key))
      requireAllVariables(`${name}_${key}`, running, [...before!.Services, ...compiled.services], passed);
  }
  const used = usedVariables([content]).filter((one) => !passed.includes(one));
  const set = used.filter((one) => Object.hasOwn(environment, one));
  const warnings = [...unused, ...compiled.warnings];
  return { ...compiled, warnings, original: before, kept, variables: { used, set } };
}

/** A variable that new env files lack may have come from the earlier ones or from an update, so an edit can neither remove nor keep it. */
function requireAllVariables(
  service: string,
  running: readonly ServiceSpec[],
  ofFiles: readonly ServiceSpec[],
  passed: readonly string[],
): void {
  const namesIn = (specs: readonly ServiceSpec[]) =>
    specs
      .filter(({ Name }) => Name === service)
      .flatMap(({ TaskTemplate }) => TaskTemplate.ContainerSpec.Env?.map(variableName) ?? []);
  const known = new Set([...namesIn(ofFiles), ...passed]);
  const lacking = namesIn(running).filter((name) => !known.has(name));
  if (lacking.length === 0) return;
  const command = shoalLine(['service', 'update', ...lacking.flatMap((one) => ['--env-rm', one]), service]);
  throw new Error(
    `Service ${service} has variables that the selected env files lack: ${lacking.join(', ')}. The cluster doesn't know where they came from. Add them to a file, or first remove them with "${command}".`,
  );
}

function compileOriginal(name: string, Source: string): CompiledStack['original'] {
  const withoutFiles = { readFile: () => undefined, keeps: () => true, edit: { keepsEnvFiles: () => true } };
  return { Source, Services: compileCompose({ ...inputOf(Source), ...withoutFiles }, name).services };
}

function envFilesOf(service: ComposeService | undefined): string[] {
  return (service?.env_file ?? []).map((entry) => (typeof entry === 'string' ? entry : entry.path));
}
