/** Compares the answers to the probes under Compose and under Shoal. Pure. */
import { strayAnswer } from '../../clients/exchange.ts';
import { allowed } from './allowed.ts';
import type { Pair } from './pairs.ts';
import type { Probe } from './probes.ts';

/** A probe, and all that it has found in any attempt. */
export interface Finding extends Probe {
  readonly servers: readonly string[];
  /** The client's addresses as the servers saw them. */
  readonly clients: readonly string[];
  readonly errors: readonly string[];
}

export interface Difference<Found extends Finding = Finding> {
  /** Only Shoal lets the probe through, only Compose does, or their servers see different clients. */
  readonly kind: 'leak' | 'blocked' | 'client';
  readonly server: string;
  readonly shoal: Found;
  /** What Shoal's finding was compared with. */
  readonly compose: readonly Found[];
  /** Why the difference is no fault. */
  readonly reason?: string | undefined;
}

const keyOf = ({ source, target }: Probe) => `${source.role} to ${target}`;
const hasArrived = ({ servers, errors }: Finding) => servers.length > 0 || errors.includes(strayAnswer);
const seesVisitor = ({ clients, request }: Finding) => clients.every((client) => client === request.from);

/** A probe without a counterpart needn't work. It may reach only servers that its source can reach in some way under Compose. */
export function differencesOf<Found extends Finding>(
  pair: Pair,
  underCompose: readonly Found[],
  underShoal: readonly Found[],
): Difference<Found>[] {
  const byKey = Map.groupBy(underCompose, keyOf);
  const byRole = Map.groupBy(underCompose, ({ source }) => source.role);
  const probed = new Set(underShoal.map(keyOf));
  // A node has gateways only for the networks that it uses.
  const lacking = underCompose.find(
    (one) => one.target && !one.targetHost && one.servers.length > 0 && !probed.has(keyOf(one)),
  );
  if (lacking) throw new Error(`Shoal has no address for the probe from ${keyOf(lacking)}`);
  return underShoal.flatMap((shoal) => {
    if (!shoal.target && !hasArrived(shoal)) return [];
    const compose = (shoal.target ? byKey.get(keyOf(shoal)) : byRole.get(shoal.source.role)) ?? [];
    const open = [...new Set(compose.flatMap(({ servers }) => servers))];
    const required = shoal.target ? open : [];
    const hasOtherClient =
      shoal.source.role === 'outside' && seesVisitor(shoal) !== compose.every(seesVisitor);
    const found = (kind: Difference['kind'], servers: readonly string[]) =>
      servers.map((server) => ({ kind, server, shoal, compose }));
    const excused = [
      ...found(
        'blocked',
        required.filter((server) => !shoal.servers.includes(server)),
      ),
      ...found('client', hasOtherClient ? required.filter((server) => shoal.servers.includes(server)) : []),
    ].map((one) => ({ ...one, reason: allowed.find(({ applies }) => applies(one, pair))?.reason }));
    const leaks = shoal.servers.filter((server) => !open.includes(server));
    if (leaks.length === 0 && hasArrived(shoal) && !compose.some(hasArrived)) leaks.push('an unknown server');
    return [...found('leak', leaks), ...excused];
  });
}

export function differenceText({ kind, server, shoal, compose }: Difference): string {
  const { source, target, request, clients, errors } = shoal;
  const outcome = {
    leak: `only Shoal reaches ${server}`,
    blocked: `only Compose reaches ${server} (${errors})`,
    client: `${server} sees ${clients} for ${request.from}, and under Compose ${compose[0]?.clients} for ${compose[0]?.request.from}`,
  }[kind];
  const what = target ?? `${request.protocol} ${request.port}`;
  return `${source.role} at ${source.host} to ${request.to} (${what}): ${outcome}`;
}
