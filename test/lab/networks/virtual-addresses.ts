/** Sends requests to services by their virtual addresses and names, from every task that shares a network with them. */
import type { Service } from '../../../proto/objects/objects.ts';
import { clientOf, nodesSeenBy, runningTasks } from '../cluster.ts';
import type { Lab, LabHost } from '../lab.ts';

interface AttachedTask {
  readonly NodeID?: string;
  readonly Status: { readonly ContainerStatus?: { readonly ContainerID: string } };
  readonly NetworksAttachments?: readonly { readonly Network: { readonly ID: string } }[];
}

/** A request from a task to a service. */
export interface VirtualAddressRequest {
  readonly host: LabHost;
  readonly containerId: string;
  readonly service: string;
  /** An IPv4 or IPv6 address, without prefix length. */
  readonly address: string;
}

/** Returns one request from each running task to each running service that shares a network with it, including its own service. */
export async function virtualAddressRequests(
  lab: Lab,
  observer: LabHost,
  names: readonly string[],
): Promise<VirtualAddressRequest[]> {
  const client = clientOf(observer);
  const hostnames = new Map(
    (await nodesSeenBy(observer)).map(({ ID, Description }) => [String(ID), Description.Hostname]),
  );
  const known = await Promise.all(
    names.map(async (name) => ({
      name,
      service: await client.get<Service>(`/services/${name}`),
      tasks: (await runningTasks(observer, name)) as readonly AttachedTask[],
    })),
  );
  const questions: VirtualAddressRequest[] = [];
  for (const { name, service, tasks } of known.filter((one) => one.tasks.length > 0)) {
    const own = new Set(service.Spec.TaskTemplate.Networks?.map(({ Target }) => String(Target)));
    const addresses = (service.Endpoint.VirtualIPs ?? []).filter(({ NetworkID }) => own.has(NetworkID));
    if (addresses.length === 0 && tasks.length > 0) throw new Error(`${name} has no virtual address`);
    for (const { NetworkID, Addr } of addresses) {
      for (const task of known.flatMap((one) => one.tasks)) {
        if (!task.NetworksAttachments?.some(({ Network }) => Network.ID === NetworkID)) continue;
        const host = lab.hosts.find((one) => one.name === hostnames.get(task.NodeID ?? ''));
        const containerId = task.Status.ContainerStatus?.ContainerID;
        if (host === undefined || containerId === undefined)
          throw new Error(`a task of ${name} has no place`);
        questions.push({ host, containerId, service: name, address: Addr.replace(/\/\d+$/, '') });
      }
    }
  }
  return questions;
}

/**
 * Sends the request to the service's web server on port 80, and returns the answer. `to` is the service's virtual
 * address or name.
 */
export async function requestFrom(
  { host, containerId }: VirtualAddressRequest,
  to: string,
): Promise<string | undefined> {
  // Avoids wget, which does not work with the image's C library.
  const script = `a=${to}; case $a in *[.:]*) ;; *) a=$(nslookup $a. | sed -n 's/^Address: //p' | head -1);; esac; printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 5 $a 80`;
  const { stdout } = await host.engine('exec', containerId, 'sh', '-c', script);
  return stdout.trim().split('\n').at(-1)?.trim();
}

/** Collects diagnostics about the path of an unanswered request. Never rejects. */
export async function pathEvidence({ host, containerId, service }: VirtualAddressRequest): Promise<string> {
  const runInContainer = (script: string) => host.engine('exec', containerId, 'sh', '-c', script);
  const outside = (...command: string[]) => host.exec(...command);
  const looks = [
    () => runInContainer(`cat /etc/resolv.conf; nslookup ${service}. 2>&1`),
    () => runInContainer('ip -4 address; ip -6 address; ip -6 route; ip -6 neigh'),
    () => outside('ss', '-lnu', 'sport', '=', ':61053'),
    () => outside('ip', '-6', 'address'),
    () => outside('ip', '-6', 'route', 'show', 'table', 'all'),
    () => outside('ip', '-6', 'neigh'),
    () => outside('conntrack', '-L', '-p', 'udp', '--dport', '53'),
  ];
  const outcomes = await Promise.allSettled(looks.map((look) => look()));
  return outcomes
    .map((one) => (one.status === 'fulfilled' ? one.value.stdout : String(one.reason)).trim())
    .join('\n--\n');
}
