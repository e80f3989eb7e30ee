/**
 * /tasks/{id}/trace and /nodes/{id}/trace show each step of a connection from a task or from outside. In: the store, and diagnostic queries to the
 * source node and to the nodes of the possible target tasks. A real DNS query and real connections then test what the nodes report (trace-probes.ts).
 */

import type { Router } from 'express';
import {
  type NetworkTrace,
  outcomeOf,
  type TraceEnd,
  type TraceStep,
} from '../../../../proto/api/network-trace.ts';
import type { TraceStep as WireStep } from '../../../../proto/generated/shoal/v1/TraceStep.ts';
import type { TraceTarget } from '../../../../proto/generated/shoal/v1/TraceTarget.ts';
import type { TraceWay } from '../../../../proto/generated/shoal/v1/TraceWay.ts';
import { isLoopback } from '../../../../proto/networks/port-addresses.ts';
import { isIngressPort } from '../../../../proto/networks/published-ports.ts';
import type { NetworkId, NodeId, TaskId } from '../../../../proto/objects/ids.ts';
import { nodeName } from '../../../../proto/objects/node.ts';
import type { ClusterNode, Service, Task } from '../../../../proto/objects/objects.ts';
import { isShoalError, messageOf, ShoalError } from '../../../../proto/runtime/errors.ts';
import { hostOf } from '../../../../proto/syntax/ip-address.ts';
import { clusterAttachments } from '../../../model/networks/network-attachment.ts';
import { explainTask } from '../../../model/task-reason.ts';
import type { View } from '../../../model/view.ts';
import type { ApiHost } from '../../api-host.ts';
import { lookupNode, lookupTask } from '../../http/lookup.ts';
import {
  looseFlag,
  managedCluster,
  pathParameter,
  query,
  scopeOf,
  unrestrictedCluster,
} from '../../http/request.ts';
import { type ProbeContext, probeFromOutside, probeFromTask } from './trace-probes.ts';
import { type Destination, tracedPort } from './traced-port.ts';

/** The target of a connection, with the name as the task would look it up. */
interface TraceTo extends Destination {
  readonly name: string;
}

/** Reads `web:80` or `web:53/udp`. Throws 'invalid-argument'. */
export function readTraceTo(text: string, isIpv6: boolean): TraceTo {
  const [, name, port, protocol = 'tcp'] = /^([^:/\s]+):(\d{1,5})(?:\/(tcp|udp))?$/.exec(text) ?? [];
  const number = Number(port);
  if (name === undefined || number < 1 || number > 65_535) {
    throw new ShoalError(
      'invalid-argument',
      `"${text}" is not a service with a port: write web:80 or web:53/udp`,
    );
  }
  return { name, port: number, protocol: protocol === 'udp' ? 'udp' : 'tcp', isIpv6 };
}

export function addNetworkTraceHandlers(router: Router, host: ApiHost): void {
  router.get('/tasks/:id/trace', async (request, response) => {
    const { store, dataPlanes } = await managedCluster(host, request);
    const task = lookupTask(store, pathParameter(request, 'id'));
    const to = readTraceTo(query(request, 'to'), looseFlag(request, 'ipv6'));
    const context = { view: store, dataPlanes, caller: scopeOf(request).caller };
    const trace = await traceOf(context, task, to, host.clock.now());
    // The right to probe also depends on the task's secrets that the caller can't see.
    const { store: wholeStore } = await unrestrictedCluster(host);
    response.json(await probeFromTask({ ...context, view: wholeStore }, trace, task, to));
  });
  router.get('/nodes/:id/trace', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const node = lookupNode(cluster, pathParameter(request, 'id'));
    const to = readTracePort(query(request, 'port'), looseFlag(request, 'ipv6'));
    const context = { view: cluster.store, dataPlanes: cluster.dataPlanes, caller: scopeOf(request).caller };
    response.json(await probeFromOutside(context, await publishedTraceOf(context, node, to), node, to));
  });
}

/** Reads `8080` or `53/udp`. Throws 'invalid-argument'. */
export function readTracePort(text: string, isIpv6: boolean): Destination {
  const [, port, protocol = 'tcp'] = /^(\d{1,5})(?:\/(tcp|udp))?$/.exec(text) ?? [];
  const number = Number(port);
  if (port === undefined || number < 1 || number > 65_535) {
    throw new ShoalError('invalid-argument', `"${text}" is not a published port: write 8080 or 53/udp`);
  }
  return { port: number, protocol: protocol === 'udp' ? 'udp' : 'tcp', isIpv6 };
}

/** Traces a connection from outside to a port published on `node`. Rejects when the node can't be queried. */
async function publishedTraceOf(
  context: ProbeContext,
  node: ClusterNode,
  to: Destination,
): Promise<NetworkTrace> {
  const { port, protocol, isIpv6 } = to;
  const head = { From: 'outside', To: `${nodeName(node)}:${port}/${protocol}` };
  const found = tracedPort(context.view, node, to);
  if ('fault' in found)
    return { ...head, Steps: [{ Node: '', Text: found.fault, Breaks: true }], Ways: [], Outcome: 'broken' };
  const { service } = found;
  const { TargetPort, HostIP } = found.port;
  const trace = {
    published_port: port,
    protocol,
    ipv6: isIpv6,
    ...(HostIP && { published_address: HostIP }),
  };
  const answer = await context.dataPlanes.ask(node.ID, { trace });
  const Steps = [...problemSteps(node, service), ...stepsAt(node, answer.steps)];
  const inside = { name: service.Spec.Name, port: TargetPort, protocol, isIpv6 };
  const From = isLoopback(HostIP ?? '') ? 'the node itself' : head.From;
  return { ...head, From, ...(await pathsOf(context, node, inside, Steps, answer.ways ?? [])) };
}

/** Traces a connection from a task. Queries each node once. Rejects when the task's own node can't be queried. */
async function traceOf(context: ProbeContext, task: Task, to: TraceTo, now: number): Promise<NetworkTrace> {
  const { view, dataPlanes } = context;
  const node = view.get('node', task.NodeID);
  const head = { From: nameOfTask(view, task), To: `${to.name}:${to.port}/${to.protocol}` };
  const broken = (Text: string): NetworkTrace => {
    const Steps = [{ Node: node === undefined ? '' : nodeName(node), Text, Breaks: true }];
    return { ...head, Steps, Ways: [], Outcome: 'broken' };
  };
  if (node === undefined || task.Status.State !== 'running') {
    return broken(`the task is not running (it is ${task.Status.State}): ${explainTask(view, task, now)}`);
  }
  const addresses = (task.NetworksAttachments ?? []).map(
    ({ NetworkID, Addresses }) => [NetworkID, Addresses.map(hostOf).join(',')] as const,
  );
  if (addresses.length === 0) return broken('the task is not attached to a cluster network');
  const question = { addresses: Object.fromEntries(addresses), name: to.name, ipv6: to.isIpv6 };
  const answer = await dataPlanes.ask(node.ID, { trace: question });
  const found = answer.ways ?? [];
  const Steps = [...stepsAt(node, answer.steps), ...hintsOf(view, task, node, to, found.length === 0)];
  return { ...head, ...(await pathsOf(context, node, to, Steps, found)) };
}

/** Returns the paths that `node` reported, each extended to its target tasks. */
async function pathsOf(
  context: ProbeContext,
  node: ClusterNode,
  to: TraceTo,
  Steps: readonly TraceStep[],
  found: readonly TraceWay[],
): Promise<Pick<NetworkTrace, 'Steps' | 'Ways' | 'Outcome'>> {
  const arrivals = await arrivalsOf(context, node.ID, to, found);
  const Ways = found.map((way) => ({
    Address: way.address ?? '',
    Steps: stepsAt(node, way.steps),
    Ends: (way.targets ?? []).map((target) =>
      targetEnd(context.view, node, target, arrivals.get(target) ?? []),
    ),
  }));
  return { Steps, Ways, Outcome: outcomeOf(Ways) };
}

/** Queries the nodes of the target tasks, and returns the steps for each target. A failed query is reported as a step. */
async function arrivalsOf(
  { view, dataPlanes }: ProbeContext,
  fromNodeId: NodeId,
  { port, protocol }: TraceTo,
  ways: readonly TraceWay[],
): Promise<Map<TraceTarget, TraceStep[]>> {
  type Arrived = readonly [TraceTarget, TraceStep[]];
  const unbroken = ways
    .flatMap(({ targets }) => targets ?? [])
    .filter(({ steps }) => !steps?.some(({ breaks }) => breaks));
  const byNode = Map.groupBy(unbroken, (target) => target.node_id ?? '');
  const answers = await Promise.all(
    [...byNode].map(async ([nodeId, targets]): Promise<Arrived[]> => {
      const node = view.get('node', nodeId as NodeId);
      const asked = targets.map(({ network_id, address, task_id }) => ({
        network_id,
        address,
        pid: view.get('task', task_id as TaskId)?.Status.ContainerStatus?.PID ?? 0,
      }));
      const arrival = { from_node_id: fromNodeId, port, protocol, targets: asked };
      try {
        if (node === undefined)
          throw new ShoalError('not-found', `node ${nodeId} is not in the cluster any more`);
        const { arrivals = [] } = await dataPlanes.ask(node.ID, { arrival });
        return targets.map((target, at) => [target, stepsAt(node, arrivals[at]?.steps)]);
      } catch (error) {
        if (!isShoalError(error)) throw error;
        const Breaks = node?.Status.State !== 'ready';
        const step = { Node: node === undefined ? '' : nodeName(node), Text: messageOf(error), Breaks };
        return targets.map((target) => [target, [step]]);
      }
    }),
  );
  return new Map(answers.flat());
}

function targetEnd(
  view: View,
  from: ClusterNode,
  target: TraceTarget,
  arrival: readonly TraceStep[],
): TraceEnd {
  const node = view.get('node', target.node_id as NodeId);
  const Steps = [...stepsAt(from, target.steps), ...arrival];
  return {
    Task: target.name ?? '',
    Node: node === undefined ? '' : nodeName(node),
    Address: target.address ?? '',
    Steps,
    Reached: !Steps.some(({ Breaks }) => Breaks),
    Probed: false,
  };
}

/** Returns hints from the store: networks that are not shared, published ports, and problems that the node reported. */
function hintsOf(view: View, task: Task, node: ClusterNode, to: TraceTo, isUnresolved: boolean): TraceStep[] {
  const hint = (Text: string): TraceStep => ({ Node: nodeName(node), Text, Breaks: false });
  const [service] = view.find('service', 'name', to.name);
  const problems = problemSteps(node);
  if (service === undefined) return problems;
  return [
    ...problems,
    ...(isUnresolved ? noSharedNetwork(view, task, service) : []).map(hint),
    ...publishedPortHints(service, to).map(hint),
  ];
}

function noSharedNetwork(view: View, task: Task, service: Service): string[] {
  const nameOfNetwork = (id: string) => view.get('network', id as NetworkId)?.Spec.Name ?? id;
  const taskNetworks = (task.NetworksAttachments ?? []).map(({ NetworkID }) => NetworkID as string);
  const serviceNetworks = clusterAttachments(view, service.Spec).map(({ network }) => network.ID as string);
  if (serviceNetworks.some((id) => taskNetworks.includes(id))) return [];
  const list = (ids: readonly string[]) => ids.map(nameOfNetwork).join(', ') || 'no network';
  return [
    `service ${service.Spec.Name} is on ${list(serviceNetworks)}, but the task is on ${list(taskNetworks)}: without a shared network the task can neither resolve the name nor reach the service`,
  ];
}

function publishedPortHints(service: Service, { port, protocol }: TraceTo): string[] {
  return (service.Endpoint.Ports ?? [])
    .filter(
      (one) =>
        isIngressPort(one) &&
        one.PublishedPort === port &&
        one.TargetPort !== port &&
        one.Protocol === protocol,
    )
    .map(
      ({ TargetPort }) =>
        `port ${port} is published on the nodes; on its networks service ${service.Spec.Name} listens on its target port ${TargetPort}`,
    );
}

function stepsAt(node: ClusterNode, steps: readonly WireStep[] | undefined): TraceStep[] {
  return (steps ?? []).map(({ text, breaks }) => ({
    Node: nodeName(node),
    Text: text ?? '',
    Breaks: breaks === true,
  }));
}

/** Returns the problems that the node reported for itself, or for `service`. */
function problemSteps(node: ClusterNode, service?: Service): TraceStep[] {
  return (node.Problems ?? [])
    .filter(({ ServiceID }) => ServiceID === undefined || ServiceID === service?.ID)
    .map(({ Message }) => ({
      Node: nodeName(node),
      Text: `the node has a problem: ${Message}`,
      Breaks: false,
    }));
}

function nameOfTask(view: View, task: Task): string {
  const service = view.get('service', task.ServiceID)?.Spec.Name ?? task.ServiceID;
  const node = view.get('node', task.NodeID);
  return `${service}.${task.Slot ?? (node === undefined ? task.ID : nodeName(node))}`;
}
