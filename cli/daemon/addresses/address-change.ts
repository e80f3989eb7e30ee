/** Decides which addresses a node has after a restart, when its host or its settings have changed. Pure. */
import type { SwarmInfo } from '../../../proto/api/docker.ts';
import type { NodeSettings } from '../directory/node-settings.ts';
import { hostOf, isWildcard, portOf, withPort } from '../host-addresses.ts';

export interface HostAtStart {
  /** The value of --advertise-addr as HOST or HOST:PORT, with an interface name resolved to its address. Empty without the flag. */
  readonly advertiseFlag: string;
  /** --listen-addr as host:port. */
  readonly listenFlag: string;
  /** Whether `host` is an IP address that no interface of this host has. */
  readonly isAbsent: (host: string) => boolean;
}

/**
 * Returns the stored addresses, or new addresses when --advertise-addr has changed since the last start. An unchanged flag is
 * ignored, because `swarm init` and `swarm join` may have overridden it.
 */
export function settingsAtStart(stored: NodeSettings, host: HostAtStart): NodeSettings {
  const { advertiseFlag, listenFlag, isAbsent } = host;
  const recorded = { ...stored, advertiseFlag };
  if (advertiseFlag === '') return recorded;
  const advertiseAddress = withPort(advertiseFlag, '--advertise-addr', portOf(stored.advertiseAddress));
  if (advertiseAddress === stored.advertiseAddress) return recorded;
  // Without a recorded flag, as in a file that the user has written, it is not known whether the flag has changed.
  if (stored.advertiseFlag === undefined || stored.advertiseFlag === advertiseFlag) return recorded;

  const listenHost = hostOf(stored.listenAddress);
  const listenerMoves =
    !isWildcard(listenHost) && (listenHost === hostOf(stored.advertiseAddress) || isAbsent(listenHost));
  const newHost = isAbsent(hostOf(advertiseAddress)) ? hostOf(listenFlag) : hostOf(advertiseAddress);
  // Different listening and advertised ports indicate port forwarding. Keep the listening port then, because the forwarding may be unchanged.
  const isForwarded = portOf(stored.listenAddress) !== portOf(stored.advertiseAddress);
  const listenPort = portOf(isForwarded ? stored.listenAddress : advertiseAddress);
  const listenAddress = `${listenerMoves ? newHost : listenHost}:${listenPort}`;
  return { ...recorded, advertiseAddress, listenAddress };
}

/** Returns a warning for the administrator if the advertised address is not on this host, and otherwise undefined. */
export function absentAddressWarning(
  { advertiseAddress, advertiseFlag = '' }: NodeSettings,
  isAbsent: HostAtStart['isAbsent'],
  settingsPath: string,
): SwarmInfo['AddressProblem'] {
  const host = hostOf(advertiseAddress);
  if (!isAbsent(host)) return undefined;
  const isFlagOverridden =
    advertiseFlag !== '' && hostOf(withPort(advertiseFlag, '--advertise-addr')) !== host;
  const setting = isFlagOverridden
    ? `write the new address into ${settingsPath}`
    : 'set "advertise-addr" in /etc/shoal/shoald.json (or --advertise-addr) to the new address';
  return {
    Cause: `this node advertises ${host}, which is not an address of this host`,
    Remedies: [
      `Unless that address is forwarded to this host, ${setting} and run \`systemctl restart shoald\``,
      'If this node is the only manager, also run `shoal swarm join-token worker`, and run the printed command on each worker',
    ],
  };
}
