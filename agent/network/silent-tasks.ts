/** Decides which tasks a node tests by itself, and which of them get no new connections. Pure. */
import { isIpv6 } from '../../proto/syntax/ip-address.ts';
import { type DesiredDataPlane, type DesiredService, nameserversOf } from './desired-state.ts';

export interface TaskTarget {
  readonly taskId: string;
  readonly address: string;
  /** This node's address on the same network. A test from it fails at once while the bridge is missing, and can't take the default route. */
  readonly source: string;
}

/** Returns the serving tasks on this node's networks. A service's only task is left out, because no other could get its connections. */
export function taskTargets({ networks, services }: DesiredDataPlane): TaskTarget[] {
  const sources = new Map(networks.map((network) => [network.id, nameserversOf(network)[0]]));
  return services.flatMap((service) => {
    const serving = servingOf(service);
    return (serving.length < 2 ? [] : serving).flatMap(({ taskId, addresses }) => {
      const targets = Object.entries(addresses).flatMap(([networkId, own]) => {
        const [source, address] = [sources.get(networkId), own.find((one) => !isIpv6(one))];
        return source && address ? [{ taskId, address, source }] : [];
      });
      return targets.slice(0, 1);
    });
  });
}

/** Marks the `silent` tasks as draining. A service whose tasks are all silent keeps them, because the test may be what fails. */
export function withoutSilentTasks(desired: DesiredDataPlane, silent: ReadonlySet<string>): DesiredDataPlane {
  if (silent.size === 0) return desired;
  const services = desired.services.map((service) => {
    const isSilent = servingOf(service).map(({ taskId }) => silent.has(taskId));
    if (!isSilent.includes(true) || !isSilent.includes(false)) return service;
    const endpoints = service.endpoints.map((one) =>
      silent.has(one.taskId) && !one.isDraining
        ? { ...one, isDraining: true, isAvoided: true as const }
        : one,
    );
    return { ...service, endpoints };
  });
  return { ...desired, services };
}

function servingOf({ endpoints }: DesiredService) {
  return endpoints.filter(({ isDraining }) => !isDraining);
}
