/** Keeps a cluster's context and the saved connection on the user's machine current. In: the managers that a run of `shoal setup` names. */
import type { Info, ListedNode } from '../../proto/api/docker.ts';
import { nodeName } from '../../proto/objects/node.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import {
  currentContext,
  findContext,
  listContexts,
  nameRefusal,
  removeContext,
  saveContext,
  useContext,
} from '../client/contexts.ts';
import { chooseHost, savedContext, savedHost } from '../client/saved-connection.ts';
import { clientFor } from '../client/target.ts';
import type { ContextPlan, KnownClusters } from './context-plan.ts';

const namedWaitMs = 30_000;
/** A host that the command leaves out may be gone. */
const unnamedWaitMs = 10_000;

type Print = (line: string) => void;

export function knownClusters(): KnownClusters {
  return { contexts: listContexts(), current: currentContext()?.name, savedHost: savedHost(), nameRefusal };
}

export interface FinishedCluster {
  readonly id: string;
  readonly managers: readonly ListedNode[];
  /** The URLs of all named hosts. */
  readonly urls: readonly string[];
  /** The named managers whose users may open the socket. `pause` is called once before a failed login is repeated. */
  readonly usable: readonly { readonly url: string; readonly pause?: (() => Promise<void>) | undefined }[];
}

/** Logs in as later commands will, and returns the ID of the node that answers. */
async function nodeAt(url: string, waitMs: number): Promise<string> {
  const client = clientFor(url);
  await client.ping(waitMs);
  return (await client.get<Info>('/info')).Swarm.NodeID;
}

/** Returns one URL for each manager. The `earlier` ones keep their order, and stay only if they may lead to a manager that is not named. */
async function tryManagers(
  { managers, urls, usable }: FinishedCluster,
  earlier: readonly string[],
  print: Print,
) {
  const found = new Map<string, string>();
  const faults: string[] = [];
  const silent: string[] = [];
  const lacking = () => managers.filter(({ ID }) => !found.has(ID));
  for (const { url, pause } of usable) {
    print(`Trying ${url} as later commands will.`);
    const ask = () => nodeAt(url, namedWaitMs);
    const id = await (pause ? ask().catch(() => pause().then(ask)) : ask()).catch(
      (error) => void faults.push(messageOf(error)),
    );
    if (lacking().some(({ ID }) => ID === id)) found.set(id!, url);
    else if (id !== undefined) faults.push(`${url} leads to another daemon than the one that setup has used`);
  }
  for (const url of earlier) {
    if (urls.includes(url) || lacking().length === 0) continue;
    print(`Trying ${url}, which was saved earlier.`);
    const id = await nodeAt(url, unnamedWaitMs).catch(() => void silent.push(url));
    if (lacking().some(({ ID }) => ID === id)) found.set(id!, url);
  }
  const working = [...found.values()];
  const ordered = [...new Set([...earlier.filter((url) => working.includes(url)), ...working])];
  const failed = usable
    .map(({ url }) => url)
    .filter((url) => earlier.includes(url) && !working.includes(url));
  return {
    working: ordered,
    silent: lacking().length > 0 ? [...failed, ...silent] : [],
    lacking: lacking(),
    faults,
  };
}

/** Returns the faults of the managers that can't be used, and a sentence if later commands won't reach this cluster. */
export async function saveConnection(
  plan: ContextPlan,
  cluster: FinishedCluster,
  replaces: boolean,
  print: Print,
): Promise<{ faults: string[]; warning?: string }> {
  const { name, isReused, savedOther } = plan;
  const saved = savedHost();
  const listed = isReused ? [] : (findContext(name)?.managers ?? []);
  // A saved connection without a context does not say which cluster it leads to.
  const unknown = saved && !savedOther && !currentContext() ? [saved] : [];
  const earlier = [...new Set([...listed, ...unknown.filter((url) => url.startsWith('ssh://'))])];
  const { working, silent, lacking, faults } = await tryManagers(cluster, earlier, print);
  const managers = [...working, ...silent.filter((url) => listed.includes(url))];
  const warn = (warning: string) => ({ faults, warning });
  if (managers.length === 0) {
    const stays = saved ? `, and the saved connection stays ${savedOther ?? saved}` : '';
    return warn(`no manager can be used from this machine${stays}. Run "sudo shoal" on a manager.`);
  }
  const stranger = unknown.find((url) => ![...cluster.urls, ...listed, ...working].includes(url));
  const strangerId = stranger && (await nodeAt(stranger, unnamedWaitMs).catch(() => undefined));
  const isSameCluster = cluster.managers.some(({ ID }) => ID === strangerId);
  const other = savedOther ? `cluster ${savedOther}` : !isSameCluster && stranger;

  const wasSelected = savedContext()?.isSelected;
  if (isReused) await removeContext(name);
  await saveContext({ name, clusterId: cluster.id, managers });
  await forgetElsewhere(cluster);
  // A saved tcp:// host stays even in this cluster, because its user may have fewer rights on purpose.
  const isChosen = replaces || !(other || stranger?.startsWith('tcp://'));
  if (replaces || (isChosen && currentContext()?.name !== name))
    await useContext(name, { isSelected: replaces || wasSelected });
  print(`Context ${name} has the managers ${managers.join(', ')}.`);
  if (lacking.length > 0)
    print(
      `Note: no login to ${shortList(lacking.map(nodeName))} is known to work, so shoal may not be able to fail over there. To add a manager, name it in this command.`,
    );
  const flag = `put "--context ${name}" after "shoal"`;
  if (other && !replaces)
    return warn(
      `shoal still connects to ${other}. For this cluster, run "shoal context use ${name}", or ${flag}.`,
    );
  const { text, origin } = chooseHost(undefined);
  const first = process.env.SHOAL_CONTEXT || (origin ? name : text);
  if (![name, ...managers].includes(first))
    return warn(
      `shoal still connects to ${first}, because SHOAL_HOST, SHOAL_CONTEXT and a local daemon come first. For this cluster, ${flag}.`,
    );
  print(
    `shoal now connects to cluster ${name}. On other machines, run "shoal context create ${name} ${managers.join(' ')}".`,
  );
  return { faults };
}

/** The docker CLI does not check a cluster's ID, so a reinstalled manager must leave the contexts of its former cluster. */
async function forgetElsewhere({ id, urls }: FinishedCluster): Promise<void> {
  for (const context of listContexts()) {
    const managers = context.managers.filter((url) => !urls.includes(url));
    if (context.clusterId !== id && managers.length > 0 && managers.length < context.managers.length)
      await saveContext({ ...context, managers });
  }
}
