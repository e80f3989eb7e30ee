/**
 * Defines test cases, each of which tests one flag of one docker CLI command. A case runs the stock client against a daemon with a real engine, and
 * checks the object, the container or the output. A refusal is a valid result if it names the flag or the field.
 */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';

export interface Output {
  readonly status: number;
  readonly stdout: string;
  readonly stderr: string;
}

/** The result of testing a flag. */
export type Result =
  | { readonly kind: 'effect'; readonly words: string }
  /** The stock client accepts the flag but does not send it. Our own client sends it. */
  | { readonly kind: 'unsent'; readonly words: string }
  | { readonly kind: 'refused'; readonly words: string };

export interface FlagCase {
  /** The command under test, such as `docker service create`. */
  readonly command: string;
  /** The flag under test, such as `--cap-add`; empty to test the command itself. */
  readonly flag: string;
  readonly run: (world: World) => Promise<Result>;
  /** A pattern for the refusal message, for refusals that refer to the flag by another name. */
  readonly names?: RegExp;
}

/** A command that failed, with its output. */
export class Refusal extends Error {
  readonly output: Output;

  constructor(args: readonly string[], output: Output) {
    super(
      `docker ${args.join(' ')} ended with ${output.status}: ${output.stderr.trim() || output.stdout.trim()}`,
    );
    this.output = output;
  }
}

/** The environment of the cases: a manager with an engine, and a second daemon that is in no cluster. */
export interface World {
  /** The path of the client's program. */
  readonly client: string;
  /** The directory for the cases' files. It is also the client's configuration directory. */
  readonly folder: string;
  /** The API sockets of the manager, and of the second daemon that is used for init, join and leave. */
  readonly socket: string;
  readonly otherSocket: string;
  /** The engine's socket on the manager's host. */
  readonly engineSocket: string;
  /** The IP addresses of both hosts. */
  readonly address: string;
  readonly otherAddress: string;
  readonly image: string;
  /** The address (HOST:PORT) of a registry that requires credentials. The next field is its log file, with lines `PATH CREDENTIALS` (see registry.ts). */
  readonly registry: string;
  readonly registryLog: string;
  /** Runs a command on the other daemon's host, and returns its standard output. */
  readonly otherExec: (...command: string[]) => Promise<string>;
  /** Stops the other daemon and starts it again. */
  readonly restartOther: () => Promise<void>;
  /** Runs our own client with the cluster's manager. Rejects when it fails. */
  readonly shoal: (...args: string[]) => Promise<unknown>;
}

/** Runs the client, by default with the manager's socket. */
export function tryDocker(
  world: World,
  args: readonly string[],
  options: { readonly socket?: string; readonly input?: string; readonly boundMs?: number } = {},
): Promise<Output> {
  return new Promise((resolve) => {
    const child = execFile(
      world.client,
      ['-H', `unix://${options.socket ?? world.socket}`, ...args],
      {
        env: { ...process.env, DOCKER_CONFIG: world.folder },
        maxBuffer: 16 * 1024 * 1024,
        timeout: options.boundMs ?? 60_000,
      },
      (error, stdout, stderr) => {
        const status = error === null ? 0 : typeof error.code === 'number' ? error.code : -1;
        resolve({ status, stdout, stderr });
      },
    );
    child.stdin?.on('error', () => {});
    child.stdin?.end(options.input ?? '');
  });
}

/**
 * The maximum number of repeats of a command. Docker's client reads an object and sends it back, which fails without effect if the managers changed the
 * object in between. This is common for a node that has just joined.
 */
const mostRepeats = 5;

/** Like tryDocker, but throws a Refusal when the command fails. */
export async function docker(
  world: World,
  args: readonly string[],
  options: { readonly socket?: string; readonly input?: string; readonly boundMs?: number } = {},
): Promise<Output> {
  for (let left = mostRepeats; ; left -= 1) {
    const output = await tryDocker(world, args, options);
    if (output.status === 0) return output;
    if (left === 0 || !output.stderr.includes('update out of sequence')) throw new Refusal(args, output);
  }
}

// biome-ignore lint/suspicious/noExplicitAny: whatever the API answered
export type Json = any;

/** The object that `docker KIND inspect NAME` prints. */
export async function inspect(world: World, kind: string, name: string, socket?: string): Promise<Json> {
  const { stdout } = await docker(world, [...kind.split(' '), 'inspect', name], socket ? { socket } : {});
  return (JSON.parse(stdout) as Json[])[0];
}

/** The value at a path such as `TaskTemplate.Placement.Constraints.0`. */
export function at(object: Json, path: string): Json {
  return path.split('.').reduce((value: Json, key) => value?.[key], object);
}

/** Waits for the container of a service's task on the manager's engine. */
export async function containerOf(world: World, service: string): Promise<Json> {
  const filter = `label=com.docker.swarm.service.name=${service}`;
  const socket = world.engineSocket;
  const id = await waitFor(`a container of ${service}`, 40_000, async () => {
    const { stdout } = await docker(world, ['ps', '-q', '--no-trunc', '--filter', filter], { socket });
    return stdout.split('\n').filter(Boolean)[0];
  });
  return (JSON.parse((await docker(world, ['inspect', id], { socket })).stdout) as Json[])[0];
}

export async function waitFor<T>(
  what: string,
  boundMs: number,
  probe: () => Promise<T | undefined | false>,
): Promise<T> {
  const end = performance.now() + boundMs;
  for (;;) {
    const answer = await probe();
    if (answer !== undefined && answer !== false) return answer;
    if (performance.now() > end) throw new Error(`waited ${boundMs} ms for ${what}`);
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
}

export function effect(words: string): Result {
  return { kind: 'effect', words };
}

/**
 * Runs a case. A refusal is a valid result when it names the flag, or matches `names`. Any other failure is a failure
 * of the test.
 */
export async function outcomeOf(one: FlagCase, world: World): Promise<Result> {
  try {
    return await one.run(world);
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    const said = error.output.stderr.trim() || error.output.stdout.trim();
    const bare = one.flag.replace(/^--/, '').replace(/-(add|rm)$/, '');
    const words = bare.split('-').join('[-_ ]?');
    const isNamed = new RegExp(words, 'i').test(said) || one.names?.test(said) === true;
    // The usage text names every flag, so it doesn't count as a refusal of this flag.
    assert.ok(isNamed && !/unknown flag/.test(said), error.message);
    return { kind: 'refused', words: said.split('\n').filter(Boolean).join(' ') };
  }
}
