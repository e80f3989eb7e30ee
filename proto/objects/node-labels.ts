/** The labels in a node's Engine.Labels with which Shoal's agents describe themselves. */

export const engineIdLabel = 'shoal.engine.id';

/**
 * The agent label for the data plane: `vxlan` when the node's networks reach other hosts, or `proxy` when a proxy serves
 * published TCP ports instead. Absent when the node has neither.
 */
export const dataPlaneLabel = 'shoal.dataplane';

/** The agent label that names the mechanism which encrypts traffic between hosts. Absent when the node can't encrypt. */
export const encryptionLabel = 'shoal.dataplane.encryption';

/** The agent label with the reason why the node's data plane can't encrypt. */
export const encryptionMissingLabel = 'shoal.dataplane.encryption.missing';

/** The agent label that says which features the node's data plane lacks or handles differently, and why. */
export const dataPlaneLimitsLabel = 'shoal.dataplane.limits';

/** The agent label with the reason why the node has no overlay networks. */
export const dataPlaneMissingLabel = 'shoal.dataplane.missing';

/** Why a node's overlay networks are unavailable, limited or unencrypted. */
export type NetworkCause =
  | 'configured'
  | 'other-daemon'
  | 'not-root'
  | 'nftables'
  | 'iproute2'
  | 'vxlan'
  | 'br_netfilter'
  | 'ct-zones'
  | 'ct-timeouts'
  | 'socket-destroy'
  | 'wireguard-tools'
  | 'wireguard';

export type NetworkCauses = Partial<Record<'dataPlane' | 'encryption', NetworkCause | undefined>>;

/** The labels that give the same reasons as machine-readable NetworkCause values. */
export const dataPlaneCauseLabel = 'shoal.dataplane.cause';
export const encryptionCauseLabel = 'shoal.dataplane.encryption.cause';

/** The agent label with the reason why the engine doesn't answer. It is set only during the outage. */
export const engineUnavailableLabel = 'shoal.engine.unavailable';

/** The agent label that is set during such an outage if the engine has stopped the containers of all tasks, as it does in a shutdown. */
export const engineStoppedLabel = 'shoal.engine.stopped';

/** The agent label with the name of an engine that Shoal does not support, such as Podman. */
export const engineUnsupportedLabel = 'shoal.engine.unsupported';

/** The agent label that is set while the engine's disk is filling up. Its value names the directory and its disk usage. */
export const engineDiskLabel = 'shoal.engine.disk';

/** The agent label that is set while a disk of the engine has no room for new containers. */
export const engineDiskFullLabel = 'shoal.engine.disk-full';

/** A disk with less free space counts as full. It rarely stays at 0, because programs free a few blocks all the time. */
export const leastFreeBytes = 16 * 2 ** 20;

/** The agent label with the data path address, if that differs from the node's address. */
export const dataPathLabel = 'shoal.data-path.address';

/** The version of the node's daemon; absent on stock engines. */
export const daemonVersionLabel = 'shoal.version';

/** The agent label with the daemon's ports that are not among usualHostPorts, separated by commas. */
export const daemonPortsLabel = 'shoal.daemon.ports';

/** The agent label with the id of the host's current boot. Only a daemon that can reboot its host sets it. */
export const bootIdLabel = 'shoal.boot.id';
