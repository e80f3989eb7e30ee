/** Labels by which our agents describe themselves, in Engine.Labels of their node. */

export const engineIdLabel = 'shoal.engine.id';

/**
 * Label of our agents in Engine.Labels: `vxlan` when their networks reach other hosts, `proxy` when a proxy
 * answers published TCP ports instead. Without it neither.
 */
export const dataPlaneLabel = 'shoal.dataplane';

/** Label of our agents that can encrypt traffic between hosts: what encrypts it. */
export const encryptionLabel = 'shoal.dataplane.encryption';

/** Label of our agents with a data plane that can't encrypt: the reason. */
export const encryptionMissingLabel = 'shoal.dataplane.encryption.missing';

/** Label of our agents whose data plane lacks features or works differently: which, and why. */
export const dataPlaneLimitsLabel = 'shoal.dataplane.limits';

/** Label of our agents without networks between hosts: the reason. */
export const dataPlaneMissingLabel = 'shoal.dataplane.missing';

/** Why a node has no networks between hosts, or limited ones, or can't encrypt them. */
export type NetworkCause =
  | 'configured'
  | 'other-daemon'
  | 'not-root'
  | 'nftables'
  | 'iproute2'
  | 'vxlan'
  | 'br_netfilter'
  | 'ct-timeouts'
  | 'wireguard-tools'
  | 'wireguard';

export type NetworkCauses = Partial<Record<'dataPlane' | 'encryption', NetworkCause | undefined>>;

/** Labels with the NetworkCause of the reasons above, for programs. Agents up to 0.2.0 don't have them. */
export const dataPlaneCauseLabel = 'shoal.dataplane.cause';
export const encryptionCauseLabel = 'shoal.dataplane.encryption.cause';

/** Label of our agents in Engine.Labels while their engine does not answer: the reason. */
export const engineUnavailableLabel = 'shoal.engine.unavailable';

/** Label of our agents in Engine.Labels while a disk of their engine is filling up: names the directory and says how far. */
export const engineDiskLabel = 'shoal.engine.disk';

/** Label of our agents in Engine.Labels: the address of their data path, where it is not the node's own. */
export const dataPathLabel = 'shoal.data-path.address';

/** The version of the node's daemon; absent on stock engines and older daemons. */
export const daemonVersionLabel = 'shoal.version';

/** Label of our agents in Engine.Labels: the ports of their daemon that are not among usualHostPorts, separated by commas. */
export const daemonPortsLabel = 'shoal.daemon.ports';
