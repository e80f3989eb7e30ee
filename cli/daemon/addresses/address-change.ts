/** Decides which addresses a node has after a restart, when its host or its settings have changed. Pure. */
import type { NodeSettings } from '../directory/node-settings.ts';
import { hostOf, isWildcard, portOf, withPort } from '../host-addresses.ts';

export interface HostAtStart {
  /** --advertise-addr as HOST or HOST:PORT, with the address in place of an interface's name; empty without the flag. */
  readonly advertiseFlag: string;
  /** --listen-addr as host:port. */
  readonly listenFlag: string;
  /** Whether `host` is an IP address that no interface of this host has. */
  readonly isAbsent: (host: string) => boolean;
}

/**
 * The stored addresses, or new ones when --advertise-addr has changed since the last start. An unchanged flag does not
 * count, because `swarm init` and `swarm join` may have overridden it.
 */
export function settingsAtStart(stored: NodeSettings, host: HostAtStart): NodeSettings {
  const { advertiseFlag, listenFlag, isAbsent } = host;
  const recorded = { ...stored, advertiseFlag };
  if (advertiseFlag === '') return recorded;
  const advertiseAddress = withPort(advertiseFlag, '--advertise-addr', portOf(stored.advertiseAddress));
  if (advertiseAddress === stored.advertiseAddress) return recorded;
  // Version 0.2.0 did not record the flag, so it is not known whether the flag has changed.
  if (stored.advertiseFlag === undefined || stored.advertiseFlag === advertiseFlag) return recorded;

  const listenHost = hostOf(stored.listenAddress);
  const listenerMoves =
    !isWildcard(listenHost) && (listenHost === hostOf(stored.advertiseAddress) || isAbsent(listenHost));
  const newHost = isAbsent(hostOf(advertiseAddress)) ? hostOf(listenFlag) : hostOf(advertiseAddress);
  // A port that differs from the advertised one is behind a port forwarding, which has not necessarily changed.
  const isForwarded = portOf(stored.listenAddress) !== portOf(stored.advertiseAddress);
  const listenPort = portOf(isForwarded ? stored.listenAddress : advertiseAddress);
  const listenAddress = `${listenerMoves ? newHost : listenHost}:${listenPort}`;
  return { ...recorded, advertiseAddress, listenAddress };
}

/** What to tell the administrator when the advertised address is not on this host; undefined when it is. */
export function absentAddressWarning(
  { advertiseAddress, advertiseFlag = '' }: NodeSettings,
  isAbsent: HostAtStart['isAbsent'],
  settingsPath: string,
): string | undefined {
  const host = hostOf(advertiseAddress);
  if (!isAbsent(host)) return undefined;
  const isFlagOverridden =
    advertiseFlag !== '' && hostOf(withPort(advertiseFlag, '--advertise-addr')) !== host;
  const setting = isFlagOverridden
    ? `write the new address into ${settingsPath}`
    : 'set "advertise-addr" in /etc/shoal/shoald.json (or --advertise-addr) to the new address';
  return `this node advertises ${host}, which is not an address of this host. Unless that address is forwarded to this host, ${setting} and run \`systemctl restart shoald\`. If this node is the only manager, then run on each worker the command that \`shoal swarm join-token worker\` prints`;
}
