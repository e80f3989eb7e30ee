/** Decides which context a run of `shoal setup` writes. In: the contexts of the user's machine, and the named hosts. Pure. */
import type { ClusterContext } from '../client/contexts.ts';

export interface KnownClusters {
  readonly contexts: readonly ClusterContext[];
  /** The name of the current context. */
  readonly current: string | undefined;
  readonly savedHost: string | undefined;
  readonly nameRefusal: (name: string, clusterId: string | undefined) => string | undefined;
}

export interface ContextPlan {
  readonly name: string;
  readonly faults: readonly string[];
  /** Whether the name is taken over from a former cluster, all of whose managers are among the hosts. */
  readonly isReused: boolean;
  /** The other clusters that this machine is known to reach, and the one of them that is the saved connection. */
  readonly others: readonly string[];
  readonly savedOther: string | undefined;
}

/** `urls` are those of all named hosts. `clusterId` is undefined for a cluster that does not exist yet. */
export function planContext(
  known: KnownClusters,
  urls: readonly string[],
  clusterId: string | undefined,
  wished?: string,
): ContextPlan {
  const { current, savedHost } = known;
  const contexts = known.contexts.toSorted((a, b) => Number(b.name === current) - Number(a.name === current));
  // A context with a user's certificate has fewer rights than ssh, and must stay as it is.
  const own = contexts.find((one) => one.clusterId === clusterId && !one.certPath);
  const isFormer = ({ name, managers }: ClusterContext) =>
    name === (wished ?? name) && managers.every((url) => urls.includes(url));
  const former = own ? undefined : contexts.find(isFormer);
  const name = wished ?? (own ?? former)?.name ?? freeName(known);
  const others = contexts
    .filter((one) => one.clusterId !== clusterId && one !== former)
    .map((one) => one.name);
  // A host that was saved without a context is known to be another cluster's only while this cluster doesn't exist.
  const unnamedOther = clusterId || urls.includes(savedHost ?? '') ? undefined : savedHost;
  const savedOther = current ? others.find((one) => one === current) : unnamedOther;
  const refusal = former ? undefined : known.nameRefusal(name, clusterId);
  const advice =
    !clusterId && others.includes(name)
      ? `to add hosts to cluster ${name}, also name one of its managers. Otherwise, `
      : '';
  return {
    name,
    faults: refusal ? [`--context: ${advice}${refusal}`] : [],
    isReused: former !== undefined,
    others: [...new Set([...others, savedOther ?? []].flat())],
    savedOther,
  };
}

function freeName(known: KnownClusters, number = 1): string {
  const name = number === 1 ? 'shoal' : `shoal-${number}`;
  return known.nameRefusal(name, undefined) ? freeName(known, number + 1) : name;
}
