/** Reads a host's kernel network state, either as differences from the desired state or as plain text. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { type KernelRules, probeKernelRules } from '../../../agent/network/capability-probe.ts';
import { type DesiredDataPlane, emptyDataPlane } from '../../../agent/network/desired-state.ts';
import { Kernel } from '../../../agent/network/kernel/kernel.ts';
import { readActual } from '../../../agent/network/plan-executor.ts';
import { describeOperation, planDataPlane } from '../../../agent/network/reconcile-plan.ts';
import type { Service } from '../../../proto/objects/objects.ts';
import { clientOf, nodesSeenBy } from '../cluster.ts';
import type { Lab, LabHost } from '../lab.ts';

interface ListedTask {
  readonly ID: string;
  readonly ServiceID: string;
  readonly DesiredState: string;
  readonly Status: { readonly State: string };
  readonly NetworksAttachments?: readonly { readonly Network: { readonly ID: string } }[];
}

/** These values change even without a cluster. */
const volatile = /nf_conntrack_count|\/neigh\/|stable_secret|\/random\/|fe80::[0-9a-f:]+ dev docker0/;

/**
 * The host's rules, interfaces, routes and settings and its engine's networks, as sorted lines: everything that a
 * cluster's networks could have changed. Counters and other changing values are left out.
 */
export async function hostState(host: LabHost): Promise<string[]> {
  const script = `
    nft -nn -s list ruleset | sed 's/^[[:space:]]*/rule: /'
    nft list tables
    ip -o link | sed -E 's/^[0-9]+: ([^:@]+)[:@].* mtu ([0-9]+) .*/link: \\1 mtu \\2/'
    ip -o link | sed -nE 's/^[0-9]+: ([^:@]+)[:@].* master ([^ ]+) .*/port: \\1 of \\2/p'
    for family in -4 -6; do ip $family route show table all; ip $family rule; done | sed -E 's/^/route: /; s/ (linkdown|expires [0-9]+sec)//g'
    find /proc/sys/net -type f -exec grep -sH . {} + | sed 's/^/setting: /'
    docker network ls --format 'network: {{.Name}} {{.Driver}}'`;
  const { stdout } = await host.exec('sh', '-c', script);
  const lines = stdout.split('\n').map((line) => line.trim());
  return lines.filter((line) => line !== '' && !volatile.test(line)).sort();
}

/** Caches each host's KernelRules, as the agent does. Detection changes the host's rules, and each change makes the agent reconcile. */
const rulesOf = new WeakMap<LabHost, Promise<KernelRules>>();

/** Returns the desired state that the agent on `host` last received and stored. */
export function desiredOn(host: LabHost): DesiredDataPlane {
  return readJson(join(host.dataDir, 'agent', 'network.json'), emptyDataPlane);
}

/** Returns the operations that the agent on `host` still has to apply. The list is empty when the kernel has the desired state. */
export async function planOn(lab: Lab, host: LabHost): Promise<string[]> {
  const kernel = new Kernel({
    prefix: ['env', `LAB_NAME=${lab.name}`, lab.scriptPath, 'exec', host.name],
  });
  const desired = desiredOn(host);
  const nodes = await nodesSeenBy(host).catch(() => nodesSeenBy(lab.host(1)));
  const nodeId = nodes.find(({ Description }) => Description.Hostname === host.name)?.ID ?? '';
  const prior = readJson<Record<string, string>>(join(host.dataDir, 'agent', 'settings-before.json'), {});
  const actual = await readActual(kernel, desired, new Map(Object.entries(prior)));
  const tunnels = [...actual.tunnels.values()].sort((one) => (one.isSentFrom ? -1 : 1));
  const keys = tunnels.map(({ name, publicKey: key }) => ({
    slot: name.endsWith('1') ? (1 as const) : (0 as const),
    key,
  }));
  const rules = rulesOf.get(host) ?? probeKernelRules(kernel);
  rulesOf.set(host, rules);
  return planDataPlane(desired, actual, { ...(await rules), nodeId, local: '', keys }).flatMap(
    describeOperation,
  );
}

/** Describes how the state of the agent on `host` differs from the objects that `observer` lists; undefined when they agree. */
export async function staleness(host: LabHost, observer: LabHost): Promise<string | undefined> {
  const client = clientOf(observer);
  const [services, tasks, networks] = await Promise.all([
    client.get<Service[]>('/services'),
    client.get<ListedTask[]>('/tasks'),
    client.get<{ Id: string; Name: string }[]>('/networks'),
  ]);
  const told = desiredOn(host);
  const known = new Set(networks.map(({ Id }) => Id));
  const gone = told.networks.filter(({ id }) => !known.has(id));
  if (gone.length > 0) return `${host.name} has the removed networks ${gone.map(({ name }) => name)}`;
  const own = new Set(told.networks.map(({ id }) => id));
  for (const service of services) {
    const endpoints = tasks.filter(
      (task) =>
        task.ServiceID === service.ID && task.DesiredState === 'running' && task.Status.State === 'running',
    );
    const isConcerned = endpoints.some(({ NetworksAttachments }) =>
      NetworksAttachments?.some(({ Network }) => own.has(Network.ID)),
    );
    const expected = endpoints
      .map(({ ID }) => ID)
      .sort()
      .join();
    const found = told.services.find(({ id }) => id === service.ID)?.endpoints ?? [];
    const ids = found
      .map(({ taskId }) => taskId)
      .sort()
      .join();
    if (ids !== expected && (isConcerned || ids !== '')) {
      return `${host.name} was told of ${service.Spec.Name}: ${ids || 'nothing'}, there is ${expected || 'nothing'}`;
    }
  }
  const serviceIds = new Set<string>(services.map(({ ID }) => ID));
  const strange = told.services.filter(({ id }) => !serviceIds.has(id));
  return strange.length === 0
    ? undefined
    : `${host.name} has the removed services ${strange.map(({ name }) => name)}`;
}

function readJson<T>(path: string, otherwise: T): T {
  try {
    return JSON.parse(readFileSync(path, 'utf8')) as T;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return otherwise;
    throw error;
  }
}
