/** Decides whether outside clients would still reach routes and published ports after the loss of a node. */
import type { Remedy } from '../../proto/api/problems.ts';
import type { Obstacle } from '../../proto/api/what-if.ts';
import { obstaclesOf, whyCannotHold } from '../../proto/networks/entry-address.ts';
import { withAddresses } from '../../proto/networks/port-addresses.ts';
import { isIngressPort } from '../../proto/networks/published-ports.ts';
import type { ClusterNode, Service } from '../../proto/objects/objects.ts';
import { readOnly } from '../../proto/problems/remedies.ts';
import { hasRoutes } from '../../proto/routes/route.ts';
import { entryAddressesOf, servesRoutesLabel } from '../../proto/routes/settings.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { type NamedNode, namedNodes, startRemedy } from '../model/named-nodes.ts';
import { entryCandidates } from '../model/routes/entry-candidates.ts';
import { chosenRouteServers, isRouteServer, whyCannotServeRoutes } from '../model/routes/route-servers.ts';
import type { View } from '../model/view.ts';
import type { HostProbes } from '../model/what-if-question.ts';

export interface Reachability {
  readonly obstacles: readonly Obstacle[];
  readonly notes: readonly string[];
}

const noEntryAddress = `clients that use the lost node's own address get no answer. Unless a load balancer checks the nodes, choose an unused address of their LAN: ${shoal} swarm update --entry-address ADDRESS`;

/** Returns a function that tests a service. `view` is the store before the loss. */
export async function reachabilityWithout(
  view: View,
  lost: ClusterNode,
  probes: HostProbes,
): Promise<(service: Service) => Reachability> {
  const others = namedNodes(view.list('node')).filter(({ node }) => node.ID !== lost.ID);
  const addresses = entryAddressesOf(view.cluster());
  const entries = await Promise.all(addresses.map((one) => entryWithout(view, others, one, probes)));
  const serves = (node: ClusterNode) =>
    isUp(node) && isRouteServer(view, node) && node.RouteServer?.IsServing !== false;
  const routes = others.some(({ node }) => serves(node)) ? [] : [routeObstacle(view, others)];
  const notes = addresses.length > 0 ? entries.flatMap((one) => one.notes) : [noEntryAddress];
  return ({ Spec }) => {
    const hasOpenPort = withAddresses(Spec).some((port) => isIngressPort(port) && !port.HostIP);
    if (!hasRoutes(Spec) && !hasOpenPort) return { obstacles: [], notes: [] };
    const obstacles = [...(hasRoutes(Spec) ? routes : []), ...entries.flatMap((one) => one.obstacles)];
    return { obstacles, notes: isUp(lost) ? notes : [] };
  };
}

function isUp({ Status }: ClusterNode): boolean {
  return Status.State !== 'down';
}

async function entryWithout(
  view: View,
  others: readonly NamedNode[],
  address: string,
  probes: HostProbes,
): Promise<Reachability> {
  const ids = entryCandidates(view, address).map(({ ID }) => ID);
  const candidates = others.filter(({ node }) => ids.includes(node.ID));
  const up = candidates.filter(({ node }) => isUp(node));
  const answers = await Promise.all(up.map(({ node }) => probes.hasKeepalived(node.ID)));
  if (answers.includes(true)) return { obstacles: [], notes: [] };
  if (answers.includes(undefined))
    return {
      obstacles: [],
      notes: [
        `the nodes that could take over ${address} have not said whether they have keepalived: ask again, or run "${shoal} doctor"`,
      ],
    };
  const install = ({ name }: NamedNode): Remedy => ({
    Text: 'to install keepalived',
    Command: 'apt-get install -y keepalived',
    Host: name,
  });
  const excluded = others.filter((one) => !candidates.includes(one)).map(({ node }) => node);
  const [best] = [
    ...up.map(install),
    ...candidates.map(({ node }) => startRemedy(node)),
    ...serverAdvice(
      view,
      others.filter(({ node }) => !whyCannotHold(node, address)),
    ),
  ];
  const Reason = `no other node can hold the entry address ${address}`;
  const Advice = best
    ? [best]
    : [
        ...obstaclesOf(excluded, address).map((Text) => ({ Text })),
        readOnly('to add a node on its LAN', `${shoal} swarm join-token worker`),
      ];
  return { obstacles: [{ Cause: 'entry-address', Reason, Advice }], notes: [] };
}

function routeObstacle(view: View, others: readonly NamedNode[]): Obstacle {
  const [best = readOnly('to see what the other nodes lack', `${shoal} doctor`)] = serverAdvice(view, others);
  return { Cause: 'routes', Reason: 'no other node serves routes', Advice: [best] };
}

/** Returns the commands that make one of these nodes serve routes. */
function serverAdvice(view: View, nodes: readonly NamedNode[]): Remedy[] {
  const chosen = new Set(chosenRouteServers(view).map(({ ID }) => ID));
  // Setting the label on one node would exclude the nodes without it.
  const isByLabel = view.find('node', 'servesRoutes', 'true').length > 0;
  const flag = isByLabel ? `--label-add ${servesRoutesLabel}=true` : `--label-rm ${servesRoutesLabel}`;
  return nodes
    .filter(({ node }) => isUp(node) && !chosen.has(node.ID) && !whyCannotServeRoutes(view, node))
    .map(({ name, reference }) => ({
      Text: `to let ${name} serve too`,
      Command: `${shoal} node update ${flag} ${reference}`,
    }));
}
