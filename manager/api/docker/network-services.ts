/** Lists a network's services and tasks across the cluster, in the format of `docker network inspect --verbose`. */
import type { Network, PortConfig, Service, Task } from '../../../proto/objects/objects.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import { hostOf } from '../../../proto/syntax/ip-address.ts';
import { clusterAttachments } from '../../model/networks/network-attachment.ts';
import type { View } from '../../model/view.ts';

interface ServiceOnNetwork {
  VIP: string;
  Ports: string[];
  /** In Docker, this is the service's firewall mark on the local engine. The cluster doesn't know the mark, so it is always 0. */
  LocalLBIndex: number;
  Tasks: { Name: string; EndpointID: string; EndpointIP: string; Info: Record<string, string> }[];
}

/** Returns the network's services by name, each with its virtual address on the network and its unfinished tasks. */
export function servicesOnNetwork(view: View, network: Network): Record<string, ServiceOnNetwork> {
  const services = network.Spec.Ingress
    ? view.find('service', 'ingress', 'true')
    : view
        .list('service')
        .filter((service) => clusterAttachments(view, service.Spec).some((one) => one.network === network));
  const tasks = view.find('task', 'network', network.ID).filter((task) => !isTerminal(task.Status.State));
  const describe = ({ Spec }: Service, task: Task): ServiceOnNetwork['Tasks'] => {
    const address = task.NetworksAttachments?.find((one) => one.NetworkID === network.ID)?.Addresses[0];
    const node = view.get('node', task.NodeID);
    if (!address || !node) return [];
    const Name = `${Spec.Name}.${task.Slot ?? node.ID}.${task.ID}`;
    return [{ Name, EndpointID: '', EndpointIP: hostOf(address), Info: { 'Host IP': node.Status.Addr } }];
  };
  return Object.fromEntries(
    services.map((service) => [
      service.Spec.Name,
      {
        VIP: virtualAddress(service, network),
        Ports: (service.Endpoint.Ports ?? []).map(describePort),
        LocalLBIndex: 0,
        Tasks: tasks
          .filter((task) => task.ServiceID === service.ID)
          .flatMap((task) => describe(service, task)),
      },
    ]),
  );
}

function virtualAddress(service: Service, network: Network): string {
  const own = service.Endpoint.VirtualIPs?.find((one) => one.NetworkID === network.ID);
  return own ? hostOf(own.Addr) : '';
}

function describePort(port: PortConfig): string {
  return `Target: ${port.TargetPort}, Publish: ${port.PublishedPort ?? 0}`;
}
