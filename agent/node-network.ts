/** Assembles the node's networking: a data plane with its DNS server, or a proxy for published ports, or nothing. */

import { join } from 'node:path';
import { within } from '../proto/runtime/runtime.ts';
import type { AgentOptions } from './agent-options.ts';
import { EntryAddress } from './entry-address/entry-address.ts';
import { AttachmentRequests, holdsContainers } from './network/bridge/container-attachments.ts';
import type { TaskNetworks } from './network/bridge/task-networks.ts';
import { DataPlane } from './network/data-plane.ts';
import { dnsProcessVersion } from './network/dns/dns-control-protocol.ts';
import { DnsServer } from './network/dns/dns-server.ts';
import { DnsSupervisor } from './network/dns/dns-supervisor.ts';
import { HostResolver } from './network/dns/host-resolver.ts';
import { TaskResolvers } from './network/dns/task-resolvers.ts';
import { requestAnnouncements } from './network/intruders/announcements.ts';
import { Intruders } from './network/intruders/intruders.ts';
import { ContainerNamespaces } from './network/kernel/container-namespaces.ts';
import { ProxyDataPlane } from './network/proxy-data-plane.ts';
import type { Remotes } from './remotes.ts';
import { RouteServer } from './routes/route-server.ts';

/** How long a shutdown waits for an unresponsive engine. */
const stopTimeoutMs = 2_000;

export interface NodeNetwork {
  readonly dataPlane?: DataPlane | ProxyDataPlane;
  readonly attachments?: AttachmentRequests;
  readonly intruders?: Intruders;
  readonly routes?: RouteServer | undefined;
  readonly entry?: EntryAddress | undefined;
}

interface AgentParts {
  readonly networks: TaskNetworks;
  readonly remotes: Remotes;
  readonly nodeId: () => string;
  readonly hasSession: () => boolean;
}

export function createNodeNetwork(
  options: AgentOptions,
  { networks, remotes, nodeId, hasSession }: AgentParts,
): NodeNetwork {
  const { dataPlane, proxy, clock, random, log, dataDir, runDir, engine, onProgrammed } = options;
  const folder = join(dataDir, 'agent');
  if (dataPlane === undefined) {
    return proxy ? { dataPlane: new ProxyDataPlane({ clock, log, folder, nodeId, onProgrammed }) } : {};
  }
  const addressesInUse = async () => (await engine.addressesInUse?.()) ?? new Set<string>();
  const attachments = new AttachmentRequests({
    ...options,
    ready: (id) => plane.network(id),
    onChange: () => plane.onReportChange(),
    addressesInUse,
    containersAt: async (addresses) => (await engine.containersAt?.(addresses)) ?? [],
    onContainers: (containers) => dns.setContainers('others', containers),
  });
  const { namesProgram: program } = dataPlane;
  const dns =
    program === undefined
      ? new DnsServer({ clock, log })
      : new DnsSupervisor({
          ...{ program, clock, log, folder: runDir, version: dnsProcessVersion },
          onLost: () => plane.onNamesLost(),
        });
  const { haproxy, keepalived, kernel } = dataPlane;
  const nodeKey = () => options.identity.current()?.identity.keyPem ?? '';
  const onSessions = (): void => plane.onReportChange();
  const routes =
    haproxy && new RouteServer({ haproxy, dataDir, runDir, nodeKey, onSessions, clock, random, log });
  const lacksRoutes = () => routes?.lacksRoutes === true;
  const entry =
    keepalived &&
    new EntryAddress({ ...keepalived, kernel, dataDir, runDir, lacksRoutes, hasSession, clock, log });
  const intruders = new Intruders({
    ...{ engine, folder, clock, log },
    assigned: () => attachments.addresses(),
    onDisconnected: (intruder, desired) =>
      void requestAnnouncements({ kernel, clock, log }, intruder, desired),
    onChange: () => plane.onReportChange(),
  });
  const plane: DataPlane = new DataPlane({
    ...dataPlane,
    ...{ networks, clock, log, folder, nodeId, attachments, onProgrammed, dns, routes, entry, engine },
    intruders,
    managers: () => remotes.list().map(({ address }) => address),
    hasContainers: async (desired) =>
      (await within(clock, stopTimeoutMs, holdsContainers(desired, addressesInUse))) ?? true,
  });
  const namespaces = new ContainerNamespaces(kernel, log);
  networks.useDataPlane(plane, new TaskResolvers(dns, new HostResolver(clock), namespaces), namespaces);
  return { dataPlane: plane, attachments, intruders, routes, entry };
}
