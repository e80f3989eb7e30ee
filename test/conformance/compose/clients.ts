/**
 * Deploys generated compose files with the docker CLI 28 and with our compiler. For each client, the result is the objects that the managers would
 * store, or the reason why the files are refused.
 *
 * The managers' code reads, checks and normalises both clients' specs. So specs that differ here also differ in a cluster, which would replace the tasks
 * when the other client deploys the same files.
 */
import { execFile } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { readTextFile } from '../../../cli/client/text-files.ts';
import { compileCompose } from '../../../cli/compose/compose.ts';
import {
  readConfigSpec,
  readNetworkSpec,
  readSecretSpec,
} from '../../../manager/api/validation/cluster-schema.ts';
import { checkNetwork } from '../../../manager/api/validation/network-validation.ts';
import { readServiceSpec } from '../../../manager/api/validation/service-schema.ts';
import {
  checkConfig,
  checkSecret,
  checkServiceShape,
} from '../../../manager/api/validation/spec-validation.ts';
import type { CompiledStack } from '../../../proto/api/stacks.ts';
import { fullImageName } from '../../../proto/images/references.ts';
import { canonicalServiceSpec } from '../../../proto/objects/spec-normalization.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import type { Json } from '../docker-cli/case.ts';
import { RecordingEngine } from '../docker-cli/recording-engine.ts';
import { type Deployment, outside } from './generator/deployment.ts';
import { environment } from './generator/scalars.ts';
import { fileText } from './generator/yaml-text.ts';
import { Recordings } from './recordings.ts';

// deploy/newer-engine.sh unpacks this docker CLI.
const unpackedDocker = join(process.cwd(), 'deploy', 'engine', 'usr', 'bin', 'docker');
export const docker = process.env.SHOAL_COMPOSE_DOCKER ?? unpackedDocker;
const recordingsFolder = process.env.SHOAL_COMPOSE_RECORDINGS;

/** The objects that a client deploys, by kind and name, or the reason for its refusal. */
export type Outcome = { readonly objects: Readonly<Record<string, unknown>> } | { readonly refused: string };

/** The requests that the docker CLI sent, or its error output if it failed. */
type DockerOutput = Specs | { readonly stderr: string };

const stack = 'app';
/** Replaces the temporary folder in recordings, because the folder differs in each run. */
const folderMark = '<folder>';

/** Deploys with both clients. Deployments must not overlap, because the engine records the specs of only one deployment. */
export class Clients {
  readonly #folder: string;
  readonly #engine: RecordingEngine;
  readonly #recordings = recordingsFolder ? new Recordings(recordingsFolder, docker) : undefined;

  private constructor(folder: string, engine: RecordingEngine) {
    this.#folder = folder;
    this.#engine = engine;
  }

  static async start(): Promise<Clients> {
    const folder = mkdtempSync(join(tmpdir(), 'shoal-compose-'));
    mkdirSync(join(folder, 'files'));
    return new Clients(folder, await RecordingEngine.start(join(folder, 'engine.sock')));
  }

  async stop(): Promise<void> {
    await this.#engine.stop();
    rmSync(this.#folder, { recursive: true });
  }

  async deploy({ files, others }: Deployment): Promise<{ docker: Outcome; shoal: Outcome }> {
    const composeFiles = Object.fromEntries(files.map((file, index) => [`${index}.yml`, fileText(file)]));
    const texts = { ...others, ...composeFiles };
    const pathOf = (name: string) => join(this.#folder, 'files', name);
    for (const [name, text] of Object.entries(texts)) writeFile(pathOf(name), text);
    const paths = Object.keys(composeFiles).map(pathOf);
    const run = async () => JSON.stringify(await this.#runDocker(paths)).replaceAll(this.#folder, folderMark);
    const output = await (this.#recordings?.output({ texts, environment, outside, stack }, run) ?? run());
    return {
      docker: dockerOutcome(JSON.parse(output.replaceAll(folderMark, this.#folder))),
      shoal: this.#compile(paths),
    };
  }

  async #runDocker(paths: readonly string[]): Promise<DockerOutput> {
    const engine = this.#engine;
    engine.clear();
    for (const name of outside) {
      for (const kind of ['networks', 'secrets', 'configs'] as const) engine.put(kind, { Name: name });
    }
    const args = ['--config', this.#folder, '-H', `unix://${this.#folder}/engine.sock`, 'stack', 'deploy'];
    args.push('--resolve-image=never', ...paths.flatMap((path) => ['-c', path]), stack);
    const stderr = await new Promise<string | undefined>((resolve, reject) => {
      // Turns off garbage collection, which would take the docker CLI longer than its actual work.
      const options = { env: { ...environment, GOGC: 'off', GOMAXPROCS: '1' } };
      execFile(docker, args, options, (error, _, printed) => {
        if (error && typeof error.code !== 'number') reject(error);
        else resolve(error ? printed : undefined);
      });
    });
    if (stderr !== undefined) return { stderr };
    const own = (kind: 'networks' | 'secrets' | 'configs') =>
      engine.specs(kind).filter(({ Name }) => !outside.includes(Name));
    return {
      services: engine.specs('services'),
      networks: own('networks'),
      secrets: own('secrets'),
      configs: own('configs'),
    };
  }

  /** Compiles the files as `shoal stack deploy` does. */
  #compile(paths: readonly string[]): Outcome {
    return outcomeOf(() => {
      const files = paths.map((path) => ({ path, content: readTextFile(path, 'the compose file') }));
      const readFile = (path: string) => (existsSync(path) ? readFileSync(path) : undefined);
      const compiled = compileCompose({ files, environment, readFile }, stack);
      if (compiled.refusals.length > 0) throw new ShoalError('not-supported', compiled.refusals.join('\n'));
      const missing = missingObject(compiled);
      if (missing !== undefined) throw new ShoalError('not-found', `${missing} not found`);
      return JSON.parse(JSON.stringify(compiled)) as Specs;
    });
  }
}

/** Writes a new file instead of overwriting, because some file systems flush a truncated file to disk at once. */
function writeFile(path: string, content: string): void {
  rmSync(path, { force: true });
  writeFileSync(path, content);
}

function dockerOutcome(output: DockerOutput): Outcome {
  if ('stderr' in output) return { refused: faultOf(output.stderr) };
  return outcomeOf(() => ({ ...output, networks: output.networks.map(networkSpec) }));
}

/** Returns the last line, because warnings come before the error. */
function faultOf(stderr: string): string {
  return /^panic: .*/m.exec(stderr)?.[0] ?? stderr.trim().split('\n').at(-1)!;
}

type Specs = Readonly<Record<'services' | 'networks' | 'secrets' | 'configs', readonly Json[]>>;

/** Finds an object that a service uses but that exists neither in the files nor in the cluster. The managers do the same check. */
function missingObject({ services, networks, secrets, configs }: CompiledStack): string | undefined {
  const known = [...networks, ...secrets, ...configs].map(({ Name }) => Name);
  const isKnown = (name: string) => [...known, ...outside, 'host', 'none', 'bridge'].includes(name);
  const used = services.flatMap(({ TaskTemplate: { Networks = [], ContainerSpec } }) => [
    ...Networks.map(({ Target }) => Target),
    ...(ContainerSpec.Secrets ?? []).map(({ SecretName }) => SecretName),
    ...(ContainerSpec.Configs ?? []).map(({ ConfigName }) => ConfigName),
  ]);
  return used.find((name) => !isKnown(name));
}

/** Returns the objects as the managers would store them, or the reason why the managers would refuse them. */
function outcomeOf(specs: () => Specs): Outcome {
  try {
    const { services, networks, secrets, configs } = specs();
    const entries = [
      ...services.map((spec) => ['service', serviceOf(spec)] as const),
      ...networks.map((spec) => ['network', networkOf(spec)] as const),
      ...secrets.map((spec) => ['secret', checked(readSecretSpec(spec), checkSecret)] as const),
      ...configs.map((spec) => ['config', checked(readConfigSpec(spec), checkConfig)] as const),
    ];
    return {
      objects: Object.fromEntries(entries.map(([kind, spec]) => [`${kind} ${(spec as Json).Name}`, spec])),
    };
  } catch (error) {
    if (!isShoalError(error)) throw error;
    return { refused: error.message };
  }
}

function checked<T>(spec: T, check: (spec: T) => void): T {
  check(spec);
  return spec;
}

function serviceOf(body: Json): unknown {
  const container = body.TaskTemplate.ContainerSpec;
  // The docker CLI sends the ids of secrets and configs, while `shoal` leaves them to the managers.
  for (const use of container.Secrets ?? []) use.SecretID = use.SecretName;
  for (const use of container.Configs ?? []) use.ConfigID = use.ConfigName;
  container.Image = fullImageName(container.Image);
  const spec = readServiceSpec(body);
  checkServiceShape(spec);
  return canonicalServiceSpec(spec);
}

function networkOf(body: Json): unknown {
  const spec = checked(readNetworkSpec(body), checkNetwork);
  const { Internal = false, Attachable = false, IPAMOptions } = spec;
  // Normalises the network in the same way as a stack's plan does.
  return { ...spec, Internal, Attachable, IPAMOptions: IPAMOptions?.Configs ?? [] };
}

/** Converts a request that creates a network to the network's spec. */
function networkSpec({ Name, Labels, Driver, Options, Internal, Attachable, IPAM }: Json): Json {
  const configs = IPAM?.Config?.map(({ Subnet }: Json) => ({ Subnet }));
  const DriverConfiguration = { Name: Driver, ...(Options ? { Options } : {}) };
  const IPAMOptions = IPAM && { ...(IPAM.Driver ? { Driver: { Name: IPAM.Driver } } : {}), Configs: configs };
  return { Name, Labels, DriverConfiguration, Internal, Attachable, IPAMOptions };
}
