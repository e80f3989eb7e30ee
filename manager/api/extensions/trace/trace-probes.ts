/**
 * Tests a trace with a real DNS query and real TCP connections. In: a trace built from the kernels' state. Out: the same trace with the results as extra
 * steps. Probes contact only addresses that the trace found in the cluster. They run only if the caller could reach those addresses from a task anyway.
 */

import type { NetworkTrace } from '../../../../proto/api/network-trace.ts';
import type { NetworkProbe } from '../../../../proto/generated/shoal/v1/NetworkProbe.ts';
import type { NetworkProbeResult } from '../../../../proto/generated/shoal/v1/NetworkProbeResult.ts';
import { dataPlaneOf } from '../../../../proto/networks/data-plane.ts';
import type { Caller } from '../../../../proto/objects/access.ts';
import { nodeName, runsShoald } from '../../../../proto/objects/node.ts';
import type { ClusterNode, Task } from '../../../../proto/objects/objects.ts';
import { isShoalError, messageOf } from '../../../../proto/runtime/errors.ts';
import { hostOf } from '../../../../proto/syntax/ip-address.ts';
import { needsRole, refusalOfExec } from '../../../model/access/change-rights.ts';
import type { View } from '../../../model/view.ts';
import type { DataPlanes } from '../../api-host.ts';
import { type Attempt, lookupStep, withAttempts, withNote } from './probe-steps.ts';
import { type Destination, tracedPort } from './traced-port.ts';

/** This timeout allows three SYN attempts. It is half of the query's time limit, so that a busy node has time to respond. */
const timeoutMs = 4_000;
const maxConnections = 256;
const udpNote = 'no datagram was sent, because UDP has no handshake to confirm that the path works';

export interface ProbeContext {
  readonly view: View;
  readonly dataPlanes: DataPlanes;
  readonly caller: Caller;
}

export async function probeFromTask(
  { view, dataPlanes, caller }: ProbeContext,
  trace: NetworkTrace,
  task: Task,
  { name, port, protocol, isIpv6 }: Destination & { readonly name: string },
): Promise<NetworkTrace> {
  const node = view.get('node', task.NodeID);
  if (node === undefined || trace.Outcome === 'broken') return trace;
  const untested = (reason: string) => withNote(trace, nodeName(node), `nothing was sent: ${reason}`);
  const refusal = refusalOfExec(view, caller, task, false);
  if (refusal !== undefined)
    return untested(`a probe needs the right to run commands in the task: ${refusal}`);
  const pid = task.Status.ContainerStatus?.PID ?? 0;
  if (pid === 0) return untested('the node has not reported the task’s process');
  // A virtual address with a broken path is not probed, because its connections fail at random and would prove nothing.
  const virtual = trace.Ways.filter(({ Ends }) => Ends.length > 0 && Ends.every(({ Reached }) => Reached));
  const addresses = [...new Set([...virtual.map(({ Address }) => Address), ...reachedAddresses(trace)])];
  const targets = protocol === 'tcp' ? addresses.slice(0, maxConnections) : [];
  const own_address = hostOf(task.NetworksAttachments?.[0]?.Addresses[0] ?? '');
  const result = await send(dataPlanes, node, { pid, own_address, name, ipv6: isIpv6 }, targets, port);
  if (result.error) return untested(result.error);
  const attempts = attemptsOf(node, 'from the task', targets, port, result);
  const Steps = [...trace.Steps, lookupStep(nodeName(node), name, trace, result)];
  const tested = withAttempts({ ...trace, Steps }, attempts, ({ Address, Ends }) =>
    Ends.some((end) => end.Address === Address) ? 'direct' : attempts.get(Address),
  );
  return protocol === 'udp' ? withNote(tested, nodeName(node), udpNote) : tested;
}

/** Connects from another node to the published port, which tests the firewall, and from the traced node to each task. */
export async function probeFromOutside(
  { view, dataPlanes, caller }: ProbeContext,
  trace: NetworkTrace,
  node: ClusterNode,
  { port, protocol, isIpv6 }: Destination,
): Promise<NetworkTrace> {
  if (trace.Outcome === 'broken') return trace;
  const note = (to: NetworkTrace, text: string) => withNote(to, nodeName(node), text);
  if (protocol === 'udp') return note(trace, udpNote);
  // Only admins may probe from the hosts themselves, because firewalls trust hosts more than tasks.
  if (caller.Role !== 'admin') {
    return note(trace, `nothing was sent: ${needsRole(caller, 'a connection from a host', 'admin')}`);
  }
  const found = tracedPort(view, node, { port, protocol, isIpv6 });
  const published = 'port' in found ? found.port : undefined;
  const targetPort = published?.TargetPort ?? port;
  const address = published?.HostIP ?? node.Status.Addr;
  // Tasks on nodes without a routing mesh are reached through a port of their host, which the trace does not name.
  const hostAddresses = new Set(view.list('node').map(({ Status }) => Status.Addr));
  const targets = reachedAddresses(trace)
    .filter((address) => !hostAddresses.has(address))
    .slice(0, maxConnections);
  // Use another node as the client only for the traced node's own address. Any other address could lead back to the client, or to a machine outside the
  // cluster.
  const others = address === node.Status.Addr ? view.list('node') : [];
  const client = others.find((other) => other.ID !== node.ID && isClientFor(other, address)) ?? node;
  const hasFamily = address.includes(':') === isIpv6;
  const [inside, outside] = await Promise.all([
    send(dataPlanes, node, {}, targets, targetPort),
    hasFamily && trace.Outcome === 'reached' ? send(dataPlanes, client, {}, [address], port) : undefined,
  ]);
  const origin = client === node ? 'from the node itself, which bypasses its firewall,' : 'from this host';
  const entry = outside && attemptsOf(client, origin, [address], port, outside).get(address);
  const tested = withAttempts(
    trace,
    attemptsOf(node, 'from this host', targets, targetPort, inside),
    () => entry,
  );
  const error = inside.error || outside?.error;
  if (error) return note(tested, `some test connections were not attempted: ${error}`);
  if (hasFamily) return tested;
  const family = isIpv6 ? 'IPv6' : 'IPv4';
  return note(
    tested,
    `the published port was not tested, because the cluster knows no ${family} address of the node`,
  );
}

function isClientFor(node: ClusterNode, address: string): boolean {
  const { State, Addr } = node.Status;
  return State === 'ready' && Addr.includes(':') === address.includes(':') && whyNoProbes(node) === undefined;
}

function whyNoProbes(node: ClusterNode): string | undefined {
  if (!runsShoald(node)) {
    return `node ${nodeName(node)} is a stock Docker Engine, which sends no probes`;
  }
  return dataPlaneOf(node).kind === 'vxlan' ? undefined : `node ${nodeName(node)} has no overlay networks`;
}

function reachedAddresses({ Ways }: NetworkTrace): string[] {
  return Ways.flatMap(({ Ends }) => Ends.filter(({ Reached }) => Reached).map(({ Address }) => Address));
}

async function send(
  dataPlanes: DataPlanes,
  node: ClusterNode,
  from: NetworkProbe,
  addresses: readonly string[],
  port: number,
): Promise<NetworkProbeResult> {
  const error = whyNoProbes(node);
  if (error !== undefined) return { error };
  const probe = { ...from, targets: addresses.map((address) => ({ address, port })), timeout_ms: timeoutMs };
  try {
    return (
      (await dataPlanes.ask(node.ID, { probe })).probe ?? {
        error: 'the leader runs a version that doesn’t support probes',
      }
    );
  } catch (failure) {
    if (!isShoalError(failure)) throw failure;
    return { error: messageOf(failure) };
  }
}

function attemptsOf(
  node: ClusterNode,
  origin: string,
  addresses: readonly string[],
  port: number,
  { connections = [] }: NetworkProbeResult,
): Map<string, Attempt> {
  return new Map(
    connections.map((outcome, at) => {
      const address = addresses[at] ?? '';
      return [address, { node: nodeName(node), origin, address, port, outcome }];
    }),
  );
}
