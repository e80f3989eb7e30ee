/** Decides from probes whether a host is still up while its daemon is stopped. Pure. */

/** The results of a host's probes so far. */
export interface HostSigns {
  readonly hasAnswered: boolean;
  /** The number of unanswered probes since the last response. */
  readonly silentProbes: number;
}

export const noSigns: HostSigns = { hasAnswered: false, silentProbes: 0 };

/** How long a host has to respond to a probe. */
export const probeTimeoutMs = 600;
/** A host counts as lost only after several failed probes, because single packets can be dropped. */
const silentProbesOfLostHost = 4;

export function withProbe({ hasAnswered, silentProbes }: HostSigns, isAnswered: boolean): HostSigns {
  return isAnswered
    ? { hasAnswered: true, silentProbes: 0 }
    : { hasAnswered, silentProbes: silentProbes + 1 };
}

/**
 * Whether the host has lost power or network. A host that never responded may have a firewall that drops packets, so
 * its silence does not count.
 */
export function isHostLost({ hasAnswered, silentProbes }: HostSigns): boolean {
  return hasAnswered && silentProbes >= silentProbesOfLostHost;
}
