/** The client that commands use. Before a request, it checks the project's cluster, tells the user which cluster a command acts on, and takes a manager. */
import { ShoalError } from '../../proto/runtime/errors.ts';
import { shellLine } from '../../proto/syntax/shell-line.ts';
import { realClock } from '../runtime.ts';
import { ApiClient } from './api-client.ts';
import { clusterIdOf, type Identity, requireProjectCluster } from './cluster-checks.ts';
import { clusterLine, knowsOtherClusters, switchLines } from './cluster-notices.ts';
import { contextOfCluster, currentContext, lastSwitch, listContexts } from './contexts.ts';
import { ConnectionError } from './hosts.ts';
import { ManagerChoice } from './manager-choice.ts';
import { passesLocalDaemon, savedHost, usualHost } from './saved-connection.ts';
import { clientFor, hostOf, type Target } from './target.ts';

export interface Purpose {
  /** Whether the command shows a plan, which names its cluster although nothing changes. */
  readonly isPlan?: boolean;
  /** Set for a command that acts on the node itself: the states of a ping in which that node need not show the cluster's ID. */
  readonly nodeStates?: readonly string[] | undefined;
}

export class ClusterClient extends ApiClient {
  readonly #target: Target;
  readonly #print: (line: string) => void;
  readonly #purpose: Purpose;
  /** The client for the first host. Without a context, there is no other. */
  readonly #firstClient: ApiClient;
  /** Undefined without a context. */
  readonly #choice: ManagerChoice | undefined;
  #announcement: Promise<string | undefined> | undefined;
  /** The value of the project's x-shoal-context, until it has been checked. */
  #projectCluster: string | undefined;

  constructor(target: Target, print: (line: string) => void, purpose: Purpose = {}) {
    const { hosts, context, origin } = target;
    super(hostOf(hosts[0]!, undefined, origin));
    this.#target = target;
    this.#print = print;
    this.#purpose = purpose;
    const { nodeStates } = purpose;
    const managers = (nodeStates ? hosts.slice(0, 1) : hosts).map((url) => ({
      url,
      client: clientFor(url, context?.certPath, context ? '' : origin),
    }));
    this.#firstClient = managers[0]!.client;
    if (!context) return;
    this.#choice = new ManagerChoice({
      context,
      managers,
      origin,
      nodeStates,
      onSwitch: (change) => {
        for (const line of switchLines(context, change)) print(line);
      },
    });
  }

  /** The manager in use, as a value for -H. */
  get url(): string {
    return this.#choice?.url ?? this.#target.hosts[0]!;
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
    const clusterId = context?.clusterId ?? (await clusterIdOf(this.#firstClient));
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
    await this.#choice?.chosen();
    // A host without a cluster or a quorum can't show an ID, and must still take commands.
    const identity = await this.identity().catch((error) => {
      if (error instanceof ConnectionError) throw error;
      return undefined;
    });
    const savedUrl = this.#target.context && savedHost();
    if (!passesLocalDaemon() && !knowsOtherClusters(contexts, identity?.clusterId, savedUrl))
      return undefined;
    const name = identity?.name ?? identity?.clusterId;
    this.#print(clusterLine(name, this.url));
    return name ?? this.url;
  }

  protected override async via<T>(isWrite: boolean, work: (client: ApiClient) => Promise<T>): Promise<T> {
    await this.#checkProject();
    if (isWrite || this.#purpose.isPlan) await this.announce();
    const choice = this.#choice;
    if (!choice) return work(this.#firstClient);
    if (this.#purpose.nodeStates) return work((await choice.chosen()).client);
    if (!isWrite) return choice.read(({ client }) => work(client));
    // A write is never repeated, so it goes to a manager that has shown the cluster's ID just before.
    const { client } = await choice.verified();
    return work(client).catch((error) => {
      if (!(error instanceof ConnectionError)) throw error;
      const advice = 'The change may have been made, so it was not sent again. Check before you repeat it.';
      throw new ShoalError('unavailable', `${error.message}\n${advice}`, { cause: error });
    });
  }

  async #checkProject(): Promise<void> {
    const wanted = this.#projectCluster;
    if (wanted === undefined) return;
    requireProjectCluster(wanted, await this.identity(), this.url);
    this.#projectCluster = undefined;
  }
}
