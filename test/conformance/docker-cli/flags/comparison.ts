/** Runs `service create` and `service update` with both clients, and compares the specs that they send. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { ApiClient } from '../../../../cli/client/api-client.ts';
import { readServiceSpec } from '../../../../manager/api/validation/service-schema.ts';
import { checkServiceShape } from '../../../../manager/api/validation/spec-validation.ts';
import { fullImageName } from '../../../../proto/images/references.ts';
import { canonicalServiceSpec } from '../../../../proto/objects/spec-normalization.ts';
import { messageOf } from '../../../../proto/runtime/errors.ts';
import type { Json } from '../case.ts';
import { type ClientOutput, runDocker, runShoal } from '../clients.ts';
import { RecordingEngine } from '../recording-engine.ts';

export type Flags = readonly string[];
type Run = (socket: string, args: Flags) => Promise<ClientOutput>;

/** The spec that a client sent, as the managers parse it, or the reason why the service was refused. */
export interface Outcome {
  readonly spec?: unknown;
  readonly refusal?: string;
}

export interface Outcomes {
  readonly docker: Outcome;
  readonly shoal: Outcome;
}

export function isSame({ docker, shoal }: Outcomes): boolean {
  if (docker.refusal !== undefined || shoal.refusal !== undefined)
    return docker.refusal !== undefined && shoal.refusal !== undefined;
  return JSON.stringify(docker.spec) === JSON.stringify(shoal.spec);
}

export function describeOutcomes({ docker, shoal }: Outcomes): string {
  const text = ({ refusal, spec }: Outcome): string =>
    refusal === undefined ? JSON.stringify(spec) : `refused: ${refusal}`;
  return `  docker: ${text(docker)}\n  shoal:  ${text(shoal)}`;
}

/**
 * Lists that are compared as sets. In some, order and duplicates have no meaning. Docker reorders the others in every update (it builds some from maps),
 * which changes the service.
 */
const sets = new Set([
  ...['Env', 'Secrets', 'Configs', 'Mounts', 'Ulimits', 'Groups', 'GenericResources', 'Ports', 'Networks'],
  ...['Constraints', 'Nameservers', 'Search', 'Options'],
]);

/** Normalises a spec, so that equivalent services compare as equal. */
function comparable(value: Json, key = ''): Json {
  // The docker CLI adds the default tag only in an update.
  if (key === 'Image') return fullImageName(value);
  if (typeof value !== 'object' || value === null) return value;
  if (Array.isArray(value)) {
    const items = value.map((item) => comparable(item));
    return sets.has(key) ? [...new Set(items.map((item) => JSON.stringify(item)))].sort() : items;
  }
  const entries = Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1));
  return Object.fromEntries(entries.map(([name, item]) => [name, comparable(item, name)]));
}

/** Parses the spec with the managers' code, so that both clients' specs get the same checks and the same form. */
function outcomeOf({ status, stderr }: ClientOutput, sent: Json): Outcome {
  if (status !== 0 || sent === undefined) return { refusal: stderr.trim() };
  try {
    const spec = readServiceSpec(sent);
    checkServiceShape({ ...spec, Name: spec.Name || 'generated' });
    return { spec: comparable(canonicalServiceSpec(spec)) };
  } catch (error) {
    return { refusal: messageOf(error) };
  }
}

export class FlagComparison {
  /** The folder with the env files and the engine's socket. */
  readonly folder: string;
  readonly #engine: RecordingEngine;
  readonly #client: ApiClient;
  #number = 0;

  private constructor(folder: string, engine: RecordingEngine) {
    this.folder = folder;
    this.#engine = engine;
    this.#client = new ApiClient({ kind: 'unix', path: this.socket });
  }

  /** Sets up the objects, files and variables that the values in flag-values.ts refer to. */
  static async start(): Promise<FlagComparison> {
    const folder = mkdtempSync(join(tmpdir(), 'shoal-flags-'));
    const engine = await RecordingEngine.start(join(folder, 'engine.sock'));
    for (const Name of ['key', 'token']) engine.put('secrets', { Name });
    for (const Name of ['settings', 'rules']) engine.put('configs', { Name });
    for (const Name of ['front', 'back']) engine.put('networks', { Name, Driver: 'overlay' });
    writeFileSync(join(folder, 'one.env'), 'A=file\n# none\n\nD=4\nFROM_HERE\n');
    writeFileSync(join(folder, 'two.env'), 'D=5\nE=" quoted "\n');
    writeFileSync(join(folder, 'bad.env'), 'A B=1\n');
    process.env.FROM_HERE = 'here';
    return new FlagComparison(folder, engine);
  }

  async stop(): Promise<void> {
    delete process.env.FROM_HERE;
    await this.#engine.stop();
    rmSync(this.folder, { recursive: true });
  }

  get socket(): string {
    return join(this.folder, 'engine.sock');
  }

  async create(flags: Flags): Promise<Outcomes> {
    return { docker: await this.#create(runDocker, flags), shoal: await this.#create(runShoal, flags) };
  }

  /** Creates a service with the flags `first`, and updates it. Returns undefined when the creation is refused. */
  async update(first: Flags, flags: Flags): Promise<Outcomes | undefined> {
    const before = await this.#create(runShoal, first);
    if (before.refusal !== undefined) return undefined;
    // The docker CLI panics without this field. Services that the CLI creates itself always have it.
    before.sent.TaskTemplate.Placement ??= {};
    return {
      docker: await this.#update(runDocker, before.sent, flags),
      shoal: await this.#update(runShoal, before.sent, flags),
    };
  }

  async #create(run: Run, flags: Flags): Promise<Outcome & { readonly sent?: Json }> {
    const line = ['service', 'create', '--detach', '--no-resolve-image', ...flags, 'nginx:1'];
    const output = await run(this.socket, line);
    const sent = output.status === 0 ? await this.#take(output.stdout.trim()) : undefined;
    // Without the flag, docker turns the init process off, while our client leaves it to the engine's settings.
    if (!flags.some((flag) => flag.startsWith('--init'))) delete sent?.TaskTemplate.ContainerSpec.Init;
    return { ...outcomeOf(output, sent), sent };
  }

  async #update(run: Run, before: Json, flags: Flags): Promise<Outcome> {
    this.#number += 1;
    const id = this.#engine.put('services', structuredClone(before), `service${this.#number}`);
    const line = ['service', 'update', '--detach', '--no-resolve-image', ...flags, id];
    const output = await run(this.socket, line);
    return outcomeOf(output, await this.#take(id));
  }

  /** Returns a service's spec, and removes the service so that the engine's state doesn't grow. */
  async #take(id: string): Promise<Json> {
    const { Spec } = await this.#client.get<Json>(`/services/${id}`);
    await this.#client.delete(`/services/${id}`);
    return Spec;
  }
}
