/** The client that commands use. It chooses among a context's managers, refuses other clusters, and tells the user which cluster a command acts on. */
import { homedir } from 'node:os';
import { join } from 'node:path';
import { isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { shellLine } from '../../proto/syntax/shell-line.ts';
import { realClock } from '../runtime.ts';
import { UsageError } from '../usage-error.ts';
import { ApiClient } from './api-client.ts';
import {
  type ClusterContext,
  contextOfCluster,
  currentContext,
  findContext,
  lastSwitch,
  listContexts,
  rememberSwitch,
  requireContext,
} from './contexts.ts';
import { ConnectionError, type Host, parseHost } from './hosts.ts';
import { chooseHost, savedHost, usualHost } from './saved-connection.ts';

/** The wait for a manager while there are others to try. It leaves time for their election within 10 s. */
const shortWaitMs = 4_000;
/** The wait for the last manager if no other has answered, because the network or a jump host may just be slow. */
const longWaitMs = 30_000;
/** After a longer pause, the manager is checked again: it may have been reinstalled, or have regained its quorum. */
const choiceLifetimeMs = 10_000;

export interface Target {
  /** Values as for -H. There are several only with a context. */
  readonly hosts: readonly string[];
  readonly context?: ClusterContext | undefined;
  /** The line that errors end with, if the user did not name the host. */
  readonly origin: string;
}

/** Flags come before variables, and those before the local socket and the saved connection. A host that is named with a context must belong to it. */
export function chooseTarget(flags: { host?: string; context?: string }): Target {
  const { SHOAL_HOST, SHOAL_CONTEXT } = process.env;
  const hasFlag = flags.host !== undefined || flags.context !== undefined;
  const named = hasFlag ? flags : { host: SHOAL_HOST || undefined, context: SHOAL_CONTEXT || undefined };
  if (named.context !== undefined) return targetOf(requireContext(named.context), named.host);
  const { text, origin } = chooseHost(named.host);
  const current = origin ? currentContext() : undefined;
  if (named.host === undefined) refuseDockerContext(current);
  return current ? targetOf(current) : { hosts: [text], origin };
}

/** The variable also selects the engine for builds, so it is not followed. But a user who sets it to a cluster means that cluster. */
function refuseDockerContext(current: ClusterContext | undefined): void {
  const meant = process.env.DOCKER_CONTEXT ? findContext(process.env.DOCKER_CONTEXT) : undefined;
  if (meant && meant.clusterId !== current?.clusterId)
    throw new ShoalError(
      'failed-precondition',
      `DOCKER_CONTEXT names cluster ${meant.name}, but only the docker CLI follows it: select a cluster with --context or SHOAL_CONTEXT`,
    );
}

function targetOf(context: ClusterContext, host?: string): Target {
  const form = context.certPath ? 'tcp://HOST:PORT' : 'ssh://USER@HOST';
  const origin = `\nIf the cluster has other managers, list them all with "shoal context create ${context.name} ${form}…".`;
  return host === undefined
    ? { hosts: context.managers, context, origin }
    : { hosts: [host], context, origin: '' };
}

export function defaultCertPath(): string {
  return process.env.SHOAL_CERT_PATH ?? join(homedir(), '.shoal');
}

function hostOf(url: string, certPath = defaultCertPath(), origin = ''): Host {
  const host = parseHost(url, certPath);
  if (host) return host;
  throw new UsageError(
    `"${url}" is not a host: write unix:///PATH, ssh://USER@HOST or tcp://HOST:PORT${origin}`,
  );
}

/** Returns a client for one daemon, which connects as all commands do. */
export function clientFor(url: string, certPath?: string, origin = ''): ApiClient {
  const notice = { clock: realClock, print: (line: string) => void process.stderr.write(`${line}\n`) };
  return new ApiClient(hostOf(url, certPath, origin), undefined, notice, { checksRelease: true, origin });
}

/** Only a manager with a quorum can answer. */
export async function clusterIdOf(client: ApiClient): Promise<string> {
  return (await client.get<{ ID: string }>('/swarm')).ID;
}

export interface Purpose {
  /** Whether the command shows a plan, which names its cluster although nothing changes. */
  readonly isPlan?: boolean;
  /** Set for a command that acts on the node itself: the states of a ping in which that node need not show the cluster's ID. */
  readonly nodeStates?: readonly string[] | undefined;
}

export interface Identity {
  readonly clusterId: string;
  /** The cluster's name on this machine, if it has one. */
  readonly name: string | undefined;
  /** The ID and all names. */
  readonly aliases: readonly string[];
}

interface Manager {
  readonly url: string;
  readonly client: ApiClient;
}

interface Choice extends Manager {
  /** False if the manager could not show the cluster's ID. */
  readonly isVerified: boolean;
  checkedAtMs: number;
}

export class ClusterClient extends ApiClient {
  readonly #target: Target;
  readonly #print: (line: string) => void;
  readonly #purpose: Purpose;
  readonly #managers: readonly Manager[];
  #choice: Promise<Choice> | undefined;
  /** The manager that was chosen last. */
  #url: string;
  #announcement: Promise<string | undefined> | undefined;
  /** The value of the project's x-shoal-context, until it has been checked. */
  #projectCluster: string | undefined;

  constructor(target: Target, print: (line: string) => void, purpose: Purpose = {}) {
    const { hosts, context, origin } = target;
    super(hostOf(hosts[0]!, undefined, origin));
    this.#target = target;
    this.#print = print;
    this.#purpose = purpose;
    this.#managers = (purpose.nodeStates ? hosts.slice(0, 1) : hosts).map((url) => ({
      url,
      client: clientFor(url, context?.certPath, context ? '' : origin),
    }));
    const last = context && lastSwitch(context.name)?.url;
    this.#url = this.#managers.find(({ url }) => url === last)?.url ?? hosts[0]!;
  }

  /** The manager in use, as a value for -H. */
  get url(): string {
    return this.#url;
  }

  /** The flags without which the user's next command would reach another daemon. */
  get flags(): string {
    const { context, hosts } = this.#target;
    const usual = usualHost();
    if (!context) return usual && usual !== hosts[0] ? shellLine(['-H', hosts[0]!]) : '';
    return usual === savedHost() && currentContext()?.name === context.name
      ? ''
      : `--context ${context.name}`;
  }

  /** Whether this command, or an earlier one, has recently had to take another manager. */
  hasSwitchedWithin(periodMs: number): boolean {
    const last = this.#target.context && lastSwitch(this.#target.context.name);
    return last !== undefined && realClock.now() - last.atMs < periodMs;
  }

  /** Makes all further requests fail unless they go to `cluster`, which is a context's name or a cluster's ID. */
  restrictTo(cluster: string | undefined): void {
    this.#projectCluster ??= cluster;
  }

  async identity(): Promise<Identity> {
    const { context } = this.#target;
    const clusterId = context?.clusterId ?? (await clusterIdOf(this.#managers[0]!.client));
    const names = listContexts().flatMap((one) => (one.clusterId === clusterId ? one.name : []));
    return {
      clusterId,
      name: (context ?? contextOfCluster(clusterId))?.name,
      aliases: [clusterId, ...names],
    };
  }

  /** If this machine knows other clusters, prints the name of this one once, and returns it. */
  announce(): Promise<string | undefined> {
    this.#announcement ??= this.#announce().catch((error) => {
      this.#announcement = undefined;
      throw error;
    });
    return this.#announcement;
  }

  async #announce(): Promise<string | undefined> {
    const contexts = listContexts();
    if (contexts.length === 0) return undefined;
    const { context } = this.#target;
    if (context) await this.#chosen(context);
    // A host without a cluster or a quorum can't show an ID, and must still take commands.
    const identity = await this.identity().catch((error) => {
      if (error instanceof ConnectionError) throw error;
      return undefined;
    });
    // A cluster that an earlier release set up has a saved connection, but no context.
    const saved = context && savedHost();
    const knowsOthers =
      contexts.some(({ clusterId }) => clusterId !== identity?.clusterId) ||
      (saved !== undefined && !contexts.some(({ managers }) => managers.includes(saved)));
    if (!knowsOthers) return undefined;
    const name = identity?.name ?? identity?.clusterId;
    this.#print(name ? `Cluster: ${name} (${this.#url})` : `Host: ${this.#url}`);
    return name ?? this.#url;
  }

  protected override async via<T>(isWrite: boolean, work: (client: ApiClient) => Promise<T>): Promise<T> {
    await this.#checkProject();
    if (isWrite || this.#purpose.isPlan) await this.announce();
    const { context } = this.#target;
    if (!context) return work(this.#managers[0]!.client);
    if (this.#purpose.nodeStates) return work((await this.#chosen(context)).client);
    if (!isWrite) return this.#read(context, ({ client }) => work(client));
    // A write is never repeated, so it goes to a manager that has shown the cluster's ID just before.
    const client = await this.#read(context, async (manager) => {
      await requireCluster(manager, context);
      return manager.client;
    });
    return work(client).catch((error) => {
      if (!(error instanceof ConnectionError)) throw error;
      const advice = 'The change may have been made, so it was not sent again. Check before you repeat it.';
      throw new ShoalError('unavailable', `${error.message}\n${advice}`, { cause: error });
    });
  }

  async #checkProject(): Promise<void> {
    const wanted = this.#projectCluster;
    if (wanted === undefined) return;
    const { clusterId, name, aliases } = await this.identity();
    if (!aliases.includes(wanted)) {
      const remedy = findContext(wanted)
        ? `If you mean ${wanted}, select it with "--context ${wanted}"`
        : `This machine has no context ${wanted}: add it with "shoal context create ${wanted} ssh://USER@HOST…"`;
      throw new ShoalError(
        'failed-precondition',
        `x-shoal-context ties the project to cluster ${wanted}, but this command would reach cluster ${name ?? clusterId} (${this.#url}).\nIf you mean ${name ?? clusterId}, set x-shoal-context to that, for example in an override file. ${remedy}`,
      );
    }
    this.#projectCluster = undefined;
  }

  /** Repeats a read at another manager if the chosen one no longer serves the cluster. */
  async #read<T>(context: ClusterContext, work: (manager: Manager) => Promise<T>): Promise<T> {
    const choice = await this.#chosen(context);
    try {
      const result = await work(choice);
      if (choice.isVerified) choice.checkedAtMs = realClock.monotonicMs();
      return result;
    } catch (error) {
      const isUnavailable = isShoalError(error) && error.httpStatus === 503;
      if (!isUnavailable || !choice.isVerified || this.#managers.length === 1) throw error;
      const next = await this.#chosen(context);
      if (next.url === choice.url) throw error;
      return work(next);
    }
  }

  /** Parallel requests share one choice. */
  async #chosen(context: ClusterContext): Promise<Choice> {
    const pending = this.#choice;
    const last = pending && (await pending);
    if (last && (this.#purpose.nodeStates || !isStale(last))) return last;
    if (this.#choice === pending) this.#choice = undefined;
    this.#choice ??= this.#choose(context).catch((error) => {
      this.#choice = undefined;
      throw error;
    });
    return this.#choice;
  }

  /** Tries the managers in turn, because parallel logins would ask for a password or a hardware key several times. */
  async #choose(context: ClusterContext): Promise<Choice> {
    const order = this.#managers.toSorted(
      (a, b) => Number(b.url === this.#url) - Number(a.url === this.#url),
    );
    const faults = new Map<Manager, string>();
    let unverified: Manager | undefined;
    let hasAnswer = false;
    for (const manager of order) {
      let state = '';
      try {
        state = await manager.client.ping(manager === order.at(-1) && !hasAnswer ? longWaitMs : shortWaitMs);
        hasAnswer = true;
        await requireCluster(manager, context);
        return await this.#take(context, manager, true, faults);
      } catch (error) {
        const isRefusal = error instanceof ConnectionError || isShoalError(error, 'failed-precondition');
        // A changed host key may be an attack, which the user must not overlook.
        if (error instanceof ConnectionError && error.hasChangedKey)
          throw new ShoalError('failed-precondition', `${error.message}${this.#target.origin}`);
        faults.set(manager, isRefusal ? messageOf(error) : `${manager.url}: ${messageOf(error)}`);
        // If no manager has a quorum, one that answers can still say why.
        const states = this.#purpose.nodeStates ?? ['active/manager', 'locked'];
        if (!isRefusal && states.includes(state)) unverified ??= manager;
      }
    }
    if (unverified) return this.#take(context, unverified, false, faults);
    const heading = this.#purpose.nodeStates
      ? `this command acts on one node, so it tries only ${this.#url}, which can't show that it belongs to cluster ${context.name}`
      : `no manager of cluster ${context.name} can be used`;
    const lines = [...faults.values()].map((fault) => `\n  ${fault}`).join('');
    throw new ShoalError('unavailable', `${heading}:${lines}${this.#target.origin}`);
  }

  async #take(
    { name, managers }: ClusterContext,
    manager: Manager,
    isVerified: boolean,
    faults: ReadonlyMap<Manager, string>,
  ): Promise<Choice> {
    if (manager.url !== this.#url) {
      for (const [other, fault] of faults) if (other !== manager) this.#print(`Warning: ${fault}`);
      this.#print(`Using ${manager.url}, another manager of cluster ${name}.`);
      const others = managers.filter((url) => url !== manager.url);
      if (this.#url === managers[0])
        this.#print(
          `The docker CLI uses only the first manager. To change that: shoal context create ${shellLine([name, manager.url, ...others])}`,
        );
      this.#url = manager.url;
      await rememberSwitch(name, manager.url, realClock.now());
    }
    return { ...manager, isVerified, checkedAtMs: realClock.monotonicMs() };
  }
}

function isStale({ client, isVerified, checkedAtMs }: Choice): boolean {
  return (isVerified && client.hasFailed) || realClock.monotonicMs() - checkedAtMs > choiceLifetimeMs;
}

async function requireCluster({ url, client }: Manager, { name, clusterId }: ClusterContext): Promise<void> {
  const found = await clusterIdOf(client);
  if (found === clusterId) return;
  throw new ShoalError(
    'failed-precondition',
    `${url} belongs to cluster ${contextOfCluster(found)?.name ?? found}, not to ${name}`,
  );
}
